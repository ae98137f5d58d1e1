package store

import (
	"bytes"
	"encoding/binary"
	"iter"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/state"
)

// Snapshot is the committed state of a task's stores at one moment. It is not safe for concurrent
// use, and supports one iteration at a time.
type Snapshot struct {
	Stale bool // another instance may have newer state

	manager   *Manager
	specOf    func(store string) Spec
	onClose   func()
	partition int32
	rows      state.Rows // of all stores
}

// Snapshot returns a snapshot of one partition of all stores. specOf describes a store by its name.
// Closing the snapshot calls onClose.
func (m *Manager) Snapshot(partition int32, specOf func(store string) Spec, onClose func()) *Snapshot {
	return &Snapshot{
		manager:   m,
		specOf:    specOf,
		onClose:   onClose,
		partition: partition,
		// The keys of all entries start with the byte rowSpace.
		rows: m.config.Engine.Scan([]byte{rowSpace}, []byte{rowSpace + 1}, false /* backward */),
	}
}

// Close releases the snapshot.
func (s *Snapshot) Close() error {
	defer s.onClose()
	return s.rows.Close()
}

// Selection selects entries of a store. In a store of windows or sessions, each key ends in a time
// suffix, which has the bounds. A position is a key as the engine stores it, with the time or its
// time slice first.
type Selection struct {
	// Key, if not nil, selects the entries of one serialized key, without its time suffix.
	Key []byte
	// Start and End limit the entries to those whose Position is in [Start, End). A nil End means
	// no limit.
	Start, End []byte
	// First and Last are inclusive limits for the first timestamp in the time suffix. They apply
	// only to stores that have one.
	First, Last moldau.Timestamp
	// Backward reverses the order. It must not be set for a store with a time suffix.
	Backward bool
}

// Entry is an entry of a store. Its slices are valid until the iteration continues.
type Entry struct {
	// Position is the entry's place in the store's order. Without a time suffix it equals Key.
	Position           []byte
	Key, Suffix, Value []byte
	Timestamp          moldau.Timestamp // 0 unless the store is timestamped
}

// Scan iterates over the selected entries of a store of the snapshot's task, ordered by Position.
// It stops after the first error.
func (s *Snapshot) Scan(store string, selection Selection) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		spec := s.specOf(store)
		scan := &snapshotScan{
			store:     s.manager.Store(spec, s.partition),
			Selection: selection,
			rows:      s.rows,
			yield:     yield,
		}
		switch {
		case spec.TimeSuffixLen > 0:
			scan.scanBuckets()
		case selection.Key != nil:
			scan.scanRange(selection.Key, successor(selection.Key))
		default:
			scan.scanRange(nil /* start */, nil /* end */)
		}
	}
}

// successor returns the first key after key.
func successor(key []byte) []byte { return append(slices.Clip(key), 0) }

// snapshotScan is an iteration of Snapshot.Scan.
type snapshotScan struct {
	store *Store
	Selection
	rows  state.Rows
	yield func(Entry, error) bool
}

// bucketBytes is the size of a bucket, the number that follows the store's prefix in an engine key
// if the store has a time suffix.
const bucketBytes = 8

// bucketOf returns the bucket for time at: the number of its segment (a time slice of the store),
// or the time itself if the store is not segmented.
func (s *Store) bucketOf(at moldau.Timestamp) uint64 {
	if s.spec.SegmentInterval > 0 {
		return uint64(s.Segment(at)) // 0 for a negative time
	}
	return uint64(max(0, at)) // a negative time would sort last
}

// scanBuckets scans a store with a time suffix. It visits only the buckets that have entries, and
// seeks the key in each.
func (s *snapshotScan) scanBuckets() {
	bucket := s.store.bucketOf(s.First)
	last := s.store.bucketOf(s.Last)
	if len(s.Start) >= bucketBytes {
		bucket = max(bucket, binary.BigEndian.Uint64(s.Start))
	}
	for ; bucket <= last; bucket++ {
		s.rows.Seek(binary.BigEndian.AppendUint64(slices.Clone(s.store.prefix), bucket))
		position, ok := s.next()
		if !ok {
			s.checkError()
			return
		}
		bucket = binary.BigEndian.Uint64(position)
		if bucket > last {
			return
		}
		if !s.scanRange(s.rangeIn(bucket)) {
			return
		}
	}
}

// rangeIn returns the positions in a bucket that may be selected.
func (s *snapshotScan) rangeIn(bucket uint64) (start, end []byte) {
	start = binary.BigEndian.AppendUint64(nil, bucket)
	switch {
	case s.Key == nil:
		return start, binary.BigEndian.AppendUint64(nil, bucket+1)
	// Without segments, a position is the time suffix and then the key. The suffix has the time,
	// which is the bucket, and a sequence number that tells duplicates of a key apart. Only window
	// aggregations have no segments, and their sequence number is always 0.
	case s.store.spec.SegmentInterval == 0:
		start = slices.Concat(start, make([]byte, s.store.spec.TimeSuffixLen-bucketBytes), s.Key)
		return start, successor(start)
	}
	// With segments, a position is the bucket, the key and then the time suffix.
	key := slices.Clip(append(start, s.Key...))
	segmentEnd := (bucket + 1) * uint64(s.store.spec.SegmentInterval)
	return binary.BigEndian.AppendUint64(key, uint64(max(0, s.First))), binary.BigEndian.AppendUint64(key, segmentEnd)
}

// scanRange yields the selected entries with positions in [start, end), and reports whether to
// continue. A nil end means no limit.
func (s *snapshotScan) scanRange(start, end []byte) (more bool) {
	if bytes.Compare(s.Start, start) > 0 {
		start = s.Start
	}
	if end == nil || (s.End != nil && bytes.Compare(s.End, end) < 0) {
		end = s.End
	}
	switch {
	case !s.Backward:
		s.rows.Seek(slices.Concat(s.store.prefix, start))
	case end == nil:
		s.rows.SeekBackward(prefixEnd(s.store.prefix))
	default:
		s.rows.SeekBackward(slices.Concat(s.store.prefix, end))
	}
	for {
		position, ok := s.next()
		isBeforeEnd := end == nil || bytes.Compare(position, end) < 0
		if !ok || !isBeforeEnd || bytes.Compare(position, start) < 0 {
			return s.checkError()
		}
		e := Entry{Position: position}
		e.Key, e.Suffix = s.store.splitRowKey(position)
		if !s.selects(e) {
			continue
		}
		var err error
		e.Value, e.Timestamp, err = s.store.splitTimestamp(s.rows.Value())
		if !s.yield(e, err) || err != nil {
			return false
		}
	}
}

// next advances to the store's next entry and returns its position.
func (s *snapshotScan) next() (position []byte, ok bool) {
	if !s.rows.Next() {
		return nil, false
	}
	return bytes.CutPrefix(s.rows.Key(), s.store.prefix)
}

// checkError yields the error of the engine, if there is one, and reports whether there is none.
func (s *snapshotScan) checkError() bool {
	err := s.rows.Err()
	if err != nil {
		s.yield(Entry{}, err)
	}
	return err == nil
}

func (s *snapshotScan) selects(e Entry) bool {
	if s.Key != nil && !bytes.Equal(e.Key, s.Key) {
		return false
	}
	if len(e.Suffix) == 0 {
		return true
	}
	at := s.store.timeOf(e.Suffix)
	return s.First <= at && at <= s.Last
}

// splitRowKey returns the key and the time suffix in an engine key without its prefix.
func (s *Store) splitRowKey(position []byte) (key, suffix []byte) {
	n := s.spec.TimeSuffixLen
	if s.spec.SegmentInterval > 0 {
		return position[bucketBytes : len(position)-n], position[len(position)-n:]
	}
	return position[n:], position[:n]
}
