package streams

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/serde"
)

// TimeWindowedSerde writes keys in windows of a size, as Kafka Streams does: the key, then the start in eight bytes. The size is not written;
// whoever reads has to know it. (S-90a)
func TimeWindowedSerde[K any](keys serde.Serde[K], size time.Duration) serde.Serde[Windowed[K]] {
	return timeWindowedSerde[K]{keys, milliseconds(size)}
}

type timeWindowedSerde[K any] struct {
	keys serde.Serde[K]
	size moldau.Timestamp
}

func (s timeWindowedSerde[K]) Append(dst []byte, w Windowed[K]) ([]byte, error) {
	dst, err := s.keys.Append(dst, w.Key)
	return binary.BigEndian.AppendUint64(dst, uint64(w.Start)), err
}

func (s timeWindowedSerde[K]) Decode(b []byte) (w Windowed[K], err error) {
	inner := len(b) - 8
	if inner < 0 {
		return w, fmt.Errorf("key in a window of %d bytes, which is too short for a time", len(b))
	}
	w.Start = moldau.Timestamp(binary.BigEndian.Uint64(b[inner:]))
	w.End = w.Start + s.size
	w.Key, err = s.keys.Decode(b[:inner])
	return w, err
}

// partitionKey: a key's windows are in its partition. (S-90d)
func (s timeWindowedSerde[K]) partitionKey(b []byte) []byte { return b[:len(b)-8] }

// SessionWindowedSerde writes keys in sessions, as Kafka Streams does: the key, the end and the start, in eight bytes each. (S-90a)
func SessionWindowedSerde[K any](keys serde.Serde[K]) serde.Serde[Windowed[K]] {
	return sessionWindowedSerde[K]{keys}
}

type sessionWindowedSerde[K any] struct{ keys serde.Serde[K] }

func (s sessionWindowedSerde[K]) Append(dst []byte, w Windowed[K]) ([]byte, error) {
	dst, err := s.keys.Append(dst, w.Key)
	return appendSessionSuffix(dst, w.Start, w.End), err
}

func (s sessionWindowedSerde[K]) Decode(b []byte) (w Windowed[K], err error) {
	inner := len(b) - 16
	if inner < 0 {
		return w, fmt.Errorf("key in a session of %d bytes, which is too short for two times", len(b))
	}
	w.End = moldau.Timestamp(binary.BigEndian.Uint64(b[inner:]))
	w.Start = moldau.Timestamp(binary.BigEndian.Uint64(b[inner+8:]))
	w.Key, err = s.keys.Decode(b[:inner])
	return w, err
}

func (s sessionWindowedSerde[K]) partitionKey(b []byte) []byte { return b[:len(b)-16] }

func (timeWindowedSerde[K]) isSession() bool    { return false }
func (sessionWindowedSerde[K]) isSession() bool { return true }

// isSessionSerde tells whether keys are those of sessions, or of windows; none where they are others.
func isSessionSerde[K any](keys serde.Serde[K]) Opt[bool] {
	if keys, ok := keys.(interface{ isSession() bool }); ok {
		return Some(keys.isSession())
	}
	return None[bool]()
}

// appendSessionSuffix adds what stands behind a key in a session's.
func appendSessionSuffix(dst []byte, start, end moldau.Timestamp) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(dst, uint64(end)), uint64(start))
}
