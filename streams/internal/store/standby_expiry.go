package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"math"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

const maxTimestamp = moldau.Timestamp(math.MaxInt64)

// standbyExpiry deletes from a standby store what the active task deletes without tombstones:
// expired windows, and outdated keys of the expiry index, which orders the entries by time.
//
// A standby does not know the active task's event time. It therefore deletes only what a restore
// from an empty store would not have either, which cannot change any result.
type standbyExpiry struct {
	spans         []changelogSpan // cover the changelog from coveredFrom to the store's position
	coveredFrom   moldau.Offset
	deletedBefore moldau.Timestamp
	written       int // entries written since the expiry index was last trimmed
	live          int // entries in the store at that time
}

// changelogSpan is a part of a windowed store's changelog. It extends to the start of the next one.
type changelogSpan struct {
	start    moldau.Offset
	earliest moldau.Timestamp // the lowest key timestamp in it
}

// maxSpans limits the memory of standbyExpiry.spans.
const maxSpans = 64

// observe accounts for a changelog record that was added to s.
func (e *standbyExpiry) observe(s *Store, r *record.Record) {
	if r.Key == nil || r.Value == nil {
		return
	}
	e.written++
	if s.spec.TimeSuffixLen > 0 { // a windowed store, whose keys end in a time
		last := &e.spans[len(e.spans)-1]
		last.earliest = min(last.earliest, s.timeOf(r.Key))
	}
}

// deleteExpired applies the deletions to the local database, and starts the span that observe
// extends. A standby calls it before its first fetch, after errors and at intervals, each time
// after it has reloaded the store's changelog position. The records below neededFrom must have
// expired or been written again.
func (e *standbyExpiry) deleteExpired(ctx context.Context, s *Store, neededFrom moldau.Offset) error {
	if s.spec.TimeSuffixLen > 0 {
		e.deleteWindows(s, neededFrom)
	}
	// The scan reads the whole store, so it waits until there have been as many writes.
	if s.spec.hasExpiryIndex() && e.written > e.live {
		if err := e.trimIndex(s); err != nil {
			return err
		}
	}
	if s.batch.Len() == 0 {
		return nil
	}
	return s.flush(ctx)
}

// deleteWindows deletes the windows that are older than every record from neededFrom on. The active
// task advances that offset as windows expire.
func (e *standbyExpiry) deleteWindows(s *Store, neededFrom moldau.Offset) {
	if n := len(e.spans); n == 0 || s.position < e.spans[n-1].start { // the store is new or was cleared
		e.spans = nil
		e.coveredFrom = s.position
		e.deletedBefore = 0
	}
	if n := len(e.spans); n == 0 || s.position > e.spans[n-1].start {
		e.spans = append(e.spans, changelogSpan{s.position, maxTimestamp})
	}
	for len(e.spans) > 1 && e.spans[1].start <= neededFrom {
		e.spans = e.spans[1:]
	}
	if len(e.spans) > maxSpans { // merge the two neighbors that are shortest together
		at := 1
		for n := 2; n < len(e.spans)-1; n++ {
			if e.spans[n+1].start-e.spans[n-1].start < e.spans[at+1].start-e.spans[at-1].start {
				at = n
			}
		}
		e.spans[at-1].earliest = min(e.spans[at-1].earliest, e.spans[at].earliest)
		e.spans = slices.Delete(e.spans, at, at+1)
	}
	earliest := maxTimestamp
	for _, span := range e.spans {
		earliest = min(earliest, span.earliest)
	}
	// The times of the records below coveredFrom are unknown, so nothing is deleted while any
	// remain.
	if neededFrom < e.coveredFrom || earliest == maxTimestamp || earliest == e.deletedBefore {
		return
	}
	e.deletedBefore = earliest // it moves back if the changelog had only rows of the future
	// After the store's prefix, each key has its bucket: its time, or the time slice that contains
	// it.
	s.batch.DeleteRange(s.prefix, binary.BigEndian.AppendUint64(slices.Clone(s.prefix), s.bucketOf(earliest)))
}

// trimIndex deletes the expiry keys that sort before those of all entries.
func (e *standbyExpiry) trimIndex(s *Store) error {
	var first, key []byte
	e.written, e.live = 0, 0
	err := s.Each(nil /* low */, nil /* high */, func(k, v []byte, at moldau.Timestamp) (bool, error) {
		// The index orders entries either by their timestamps, as for a time to live, or by a time
		// that the operator derives, such as the end of a session.
		if s.spec.IndexesTimestamps {
			key = append(key[:0], s.timestampIndexKey(k, at)[len(s.expiryPrefix):]...)
		} else {
			key = s.spec.AppendExpiryKey(key[:0], k, v)
		}
		if e.live == 0 || bytes.Compare(key, first) < 0 {
			first = append(first[:0], key...)
		}
		e.live++
		return true, nil
	})
	switch {
	case err != nil:
	case e.live == 0:
		s.batch.DeleteRange(s.expiryPrefix, prefixEnd(s.expiryPrefix))
	default:
		s.TrimExpiryIndex(first)
	}
	return err
}
