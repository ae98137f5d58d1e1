package offsetmeta

import (
	"encoding/binary"
	"hash/crc32"
	"math"
	"strings"

	"github.com/moldau/moldau/internal/proto/ident"
)

// The metadata of a streams application's committed offset has entries, each a name and a 64-bit
// value. Those that tie the offset to the application's state are its checkpoint. With the
// following ones, it notices that a topic was deleted and created again.
const (
	// InputTopicEntry holds HashInputTopic of the topic that the offset belongs to.
	InputTopicEntry = CheckpointPrefix + "t"
	// ChangelogTopicPrefix starts the name of a state store's entry. The lower 32 bits of the value
	// hold HashChangelogTopic, and the upper ones the generation of the store's checkpoint.
	ChangelogTopicPrefix = CheckpointPrefix + "@"
	// GlobalTopicPrefix starts the name of the entry that holds HashInputTopic of a global table's topic.
	GlobalTopicPrefix = CheckpointPrefix + "g"
	// CommittedTopicPrefix starts the name of an entry which says that tasks have committed all
	// partitions of a topic. The lower 32 bits of the value hold their number. The upper ones hold
	// HashInputTopic if a pattern matches the topic, and otherwise 0.
	CommittedTopicPrefix = CheckpointPrefix + ">"
)

// HashInputTopic returns 0 only for the zero ID, which is unknown.
func HashInputTopic(id ident.TopicID) int64 {
	if id.IsZero() {
		return 0
	}
	return int64(crc32.ChecksumIEEE(id[:])) + 1
}

// HashChangelogTopic returns 0 only for the zero ID, which is unknown.
func HashChangelogTopic(id ident.TopicID) uint32 {
	if id.IsZero() {
		return 0
	}
	return max(crc32.ChecksumIEEE(id[:]), 1)
}

// Translation makes checkpoints refer to copies of their topics, which have the same records at the same
// offsets under other IDs.
type Translation struct {
	inputs     map[int64]int64
	changelogs map[uint32]uint32
}

// NewTranslation takes the ID of each copy, by that of its original.
func NewTranslation(copies map[ident.TopicID]ident.TopicID) Translation {
	t := Translation{inputs: map[int64]int64{}, changelogs: map[uint32]uint32{}}
	for original, copied := range copies { // order does not matter: the results are maps
		t.inputs[HashInputTopic(original)] = HashInputTopic(copied)
		t.changelogs[HashChangelogTopic(original)] = HashChangelogTopic(copied)
	}
	return t
}

// Apply returns metadata with the IDs of the copies. It leaves other IDs, so that an application still
// notices a topic that was recreated before it was copied. Metadata of another format is unchanged.
func (t Translation) Apply(metadata string) string { return replaceValues(metadata, t.translate) }

// AcceptGlobalTopics returns metadata in which the IDs of the topics of global tables are unknown, so
// that the application loads the topics that it finds. Unlike Accept, it leaves all other checks.
func AcceptGlobalTopics(metadata string) string {
	return replaceValues(metadata, func(name string, value uint64) uint64 {
		if strings.HasPrefix(name, GlobalTopicPrefix) {
			return 0
		}
		return value
	})
}

// replaceValues returns metadata with the values that replace returns for its entries.
func replaceValues(metadata string, replace func(name string, value uint64) uint64) string {
	b := Decode(metadata)
	hasChanged := false
	for rest := b[min(len(b), headerBytes+countBytes):]; ; {
		name, size, ok := firstEntry(rest)
		if !ok {
			break
		}
		field := rest[size-valueBytes : size]
		value := binary.BigEndian.Uint64(field)
		replaced := replace(name, value)
		if replaced != value {
			binary.BigEndian.PutUint64(field, replaced)
			hasChanged = true
		}
		rest = rest[size:]
	}
	if !hasChanged {
		return metadata
	}
	return Encode(b)
}

func (t Translation) translate(name string, value uint64) uint64 {
	// `moldau streams accept` renames the entries of a checkpoint. They are translated all the
	// same.
	name, _ = BeforeAccept(name)
	isInput := name == InputTopicEntry || strings.HasPrefix(name, GlobalTopicPrefix)
	if hash, ok := t.inputs[int64(value)]; ok && isInput {
		return uint64(hash)
	}
	if hash, ok := t.inputs[int64(value>>32)]; ok && strings.HasPrefix(name, CommittedTopicPrefix) {
		return uint64(hash)<<32 | value&math.MaxUint32
	}
	if hash, ok := t.changelogs[uint32(value)]; ok && strings.HasPrefix(name, ChangelogTopicPrefix) {
		return value&^math.MaxUint32 | uint64(hash)
	}
	return value
}
