package taskrunner

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/moldau/moldau/internal/proto/record"
)

// sentDeadLetters counts the dead letters that a worker has sent since its last flush, by content.
// Neither the topic nor the headers of a rejected record show that it is one of them, because a
// topology may read dead letters and write its output to the same topic.
type sentDeadLetters struct{ counts map[letterDigest]int }

type letterDigest [sha256.Size]byte

func (s *sentDeadLetters) add(topic string, letter *record.Record) {
	if s.counts == nil {
		s.counts = make(map[letterDigest]int)
	}
	s.counts[digestLetter(topic, letter)]++
}

// remove forgets one dead letter that equals r, and reports whether there was one.
func (s *sentDeadLetters) remove(topic string, r *record.Record) bool {
	digest := digestLetter(topic, r)
	if s.counts[digest] == 0 {
		return false
	}
	s.counts[digest]--
	return true
}

func (s *sentDeadLetters) clear() { s.counts = nil }

func digestLetter(topic string, r *record.Record) letterDigest {
	parts := [][]byte{[]byte(topic), r.Key, r.Value}
	for _, h := range r.Headers {
		parts = append(parts, h.Key, h.Value)
	}
	hash := sha256.New()
	for _, part := range parts {
		hash.Write(binary.AppendUvarint(nil, uint64(len(part))))
		hash.Write(part)
	}
	return letterDigest(hash.Sum(nil))
}
