package store

import (
	"github.com/moldau/moldau"
)

// Spec describes a state store.
type Spec struct {
	Name      string
	Changelog bool
	// Auxiliary stores are valid when empty, but not when they have missed updates. If the task has
	// committed their input without them, it calls Discard instead of Restore.
	Auxiliary bool
	// Timestamped stores prefix each value in the engine with its timestamp. In the changelog it is
	// the record timestamp (section 1.9 of docs/internals/streams-contract.md).
	Timestamped bool
	// TimeSuffixLen is the number of bytes at the end of each key that encode its time. The engine
	// key has them first, so that entries sort by time and expire with one range deletion.
	TimeSuffixLen int
	// SegmentInterval is the length of a Segment in milliseconds, or 0 if the store is not
	// segmented.
	SegmentInterval moldau.Timestamp
	// AppendExpiryKey, if set, appends an entry's key in the expiry index to dst. The index key is
	// written with the entry, and is not removed when the entry is updated or deleted.
	AppendExpiryKey func(dst, key, value []byte) []byte
	// IndexesTimestamps gives each entry of a Timestamped store a key in the expiry index: its
	// timestamp, or 0 if that is negative, and then its key. An update or a deletion removes the old
	// index key, unless the previous write is in the same batch.
	IndexesTimestamps bool
	// Headers are added to each changelog record that is not a tombstone.
	Headers []moldau.Header
	Format  Format
}

func (s *Spec) hasExpiryIndex() bool { return s.AppendExpiryKey != nil || s.IndexesTimestamps }

// ID identifies a partition of a store.
type ID struct {
	Name      string
	Partition int32
}
