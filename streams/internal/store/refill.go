package store

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// A refill repairs a changelog that has lost records, by writing the local rows to it again.
//
// The local database holds only committed rows. It also records the offset and hash of the last
// changelog record that it has applied. A task commits that offset and hash with its input offsets,
// as a checkpoint. If the database matches the checkpoint, its rows are the right state for those
// input offsets, even if the changelog is damaged.
//
// This assumes that the database has applied all earlier records too. Restores and standbys
// therefore refuse to read a changelog that has lost records before the checkpoint.

// refill is the work that Restore leaves for Refill.
type refill struct {
	cause string // how the changelog has lost records, for the log
	// discards is set if the store is stale, because the application has run without it.
	// Store.Discard has deleted its rows, so the refill writes only tombstones.
	discards bool
	// obsolete has the timestamp of each key that is in the changelog but not in the store.
	obsolete map[string]moldau.Timestamp
	now      moldau.Timestamp
}

// refillCommitBytes keeps each transaction of a refill small enough to end before its timeout.
const refillCommitBytes = 4 << 20

// recordOverheadBytes estimates what a record takes in a batch besides its key and value.
const recordOverheadBytes = 16

// hasRowsOf reports whether the local rows match c: they have the same topic and last record.
func (s *Store) hasRowsOf(c checkpoint) bool {
	hasLastRecord := c.last.isKnown() && c.last == s.last
	return hasLastRecord && !areDifferentTopics(c.topicHash, hashTopicID(s.changelogID))
}

// canRefill reports whether the local rows may replace a changelog that has lost records. A
// changelog can also seem too short because a deposed leader has responded. If that is possible, an
// administrator must first confirm the loss with `moldau streams accept`.
func (s *Store) canRefill(c checkpoint, bounds cluster.Bounds, current ident.TopicID) bool {
	// The layouts differ if a setting such as the window size has changed since the rows were
	// written.
	isIntact := s.hasRowsOf(c) && s.storedLayout == s.layout
	mayBeDeposed := bounds.HighWatermark < c.last.end && current == s.changelogID
	return isIntact && (c.isAccepted || !mayBeDeposed)
}

// prepareRefill reads what is left of the changelog. It does not change the local rows, so an
// interrupted refill starts again.
func (s *Store) prepareRefill(ctx context.Context, bounds cluster.Bounds, r *refill) error {
	r.obsolete = make(map[string]moldau.Timestamp)
	s.last = anchor{} // the offset and hash of the changelog's last record, which is found below
	var reader batchReader
	note := func(found *record.Record) error { return s.noteRemaining(r, found) }
	for at := bounds.LogStart; at < bounds.HighWatermark; {
		got := <-s.fetchAsync(ctx, cluster.At(bounds.TopicPartition, at))
		batches, next, err := got.batches(at)
		if err == nil && next == at { // a transaction is still open, or the fetch must be retried
			err = s.manager.retrier.Backoff(ctx)
		}
		if err != nil {
			return err
		}
		for _, b := range batches {
			if err := reader.read(b, at, note); err != nil {
				return err
			}
		}
		at = next
	}
	if s.recent.isSet {
		s.last = s.recent.take(s.last.end)
	}
	// The store now counts as up to date with what is left of the changelog.
	s.position = bounds.HighWatermark
	s.start = bounds.LogStart  // the first offset that the store needs
	s.purged = bounds.LogStart // the records below it need no DeleteRecords
	// A restore may miss compacted tombstones below endWhenEmpty, because the store had no rows to
	// delete then. A refilled store keeps its rows, so it must not miss any tombstone.
	s.endWhenEmpty = 0
	s.caughtUpAt = r.now
	s.refill = r
	return s.loadLatestTimestamp() // of the rows; it decides when the changelog may be purged
}

// noteRemaining handles a record that the changelog still has: its key needs a tombstone if the
// store has no such row.
func (s *Store) noteRemaining(r *refill, found *record.Record) error {
	s.recent.set(found.Key, found.Value)
	s.last.end = found.Offset + 1
	// A key that lacks the time suffix of a window store cannot belong to any row.
	if found.Key == nil || len(found.Key) < s.spec.TimeSuffixLen {
		return nil
	}
	if found.Value == nil {
		delete(r.obsolete, string(found.Key))
		return nil
	}
	_, _, exists, err := s.Get(found.Key, nil /* dst */)
	if !exists {
		r.obsolete[string(found.Key)] = found.Timestamp
	}
	return err
}

// NeedsRefill reports whether the task must call Refill before it uses the restored store.
func (s *Store) NeedsRefill() bool { return s.refill != nil }

// HasLostRecords is like NeedsRefill, but is false if the refill only empties the store.
func (s *Store) HasLostRecords() bool { return s.refill != nil && !s.refill.discards }

// Refill writes all rows of an open store to its changelog. It calls commit at
// intervals and at the end. commit must flush the producer, and commit its records with the task's
// old offsets and checkpoint. The changelog thus counts as incomplete until the task commits a new
// checkpoint.
//
// streamTime is the task's committed stream time, or NoTimestamp.
func (s *Store) Refill(streamTime moldau.Timestamp, commit func() error) error {
	r := s.refill
	logger := s.manager.config.Logger.With("store", s.spec.Name, "changelog", s.Changelog())
	if r.discards {
		logger.Info("emptying a store that has missed updates while the topology did not have it")
	} else {
		logger.Warn("refilling a changelog that has lost records from the local rows", "cause", r.cause)
	}
	rows := 0
	uncommittedBytes := 0
	write := func(out *record.Record) error {
		uncommittedBytes += s.addToChangelog(out)
		if uncommittedBytes < refillCommitBytes {
			return nil
		}
		uncommittedBytes = 0
		return commit()
	}
	for _, key := range slices.Sorted(maps.Keys(r.obsolete)) {
		if err := write(&record.Record{Key: notNull([]byte(key)), Timestamp: r.obsolete[key]}); err != nil {
			return err
		}
	}
	err := s.Each(nil /* low */, nil /* high */, func(key, value []byte, at moldau.Timestamp) (bool, error) {
		rows++
		row := s.rowRecord(key, value, at, s.defaultTime(streamTime, r.now))
		return true, write(&row)
	})
	if err == nil {
		err = commit()
	}
	if err != nil {
		return err
	}
	if s.recent.isSet {
		s.last = s.recent.take(s.changelog.End())
	}
	s.setPosition(s.changelog.End())
	s.refill = nil
	logger.Info("refilled the changelog", "rows", rows)
	return nil
}

// defaultTime returns the timestamp that a refill gives to rows without one.
//
// It prefers the stream time, because a time to live that is added later counts from this timestamp.
// Windows get the wall-clock time, so that the topic's retention does not delete them early. The
// result is never in the future, because brokers reject such records.
func (s *Store) defaultTime(streamTime, now moldau.Timestamp) moldau.Timestamp {
	if streamTime == moldau.NoTimestamp || s.spec.TimeSuffixLen > 0 {
		return now
	}
	return min(streamTime, now)
}

// rowRecord returns the changelog record of a local row.
func (s *Store) rowRecord(key, value []byte, at, defaultTime moldau.Timestamp) record.Record {
	if !s.spec.Timestamped {
		at = defaultTime
	}
	return record.Record{Key: notNull(key), Value: notNull(value), Timestamp: at, Headers: s.spec.Headers}
}

// addToChangelog writes a record of a refill, and returns its estimated size in bytes.
func (s *Store) addToChangelog(r *record.Record) int {
	s.changelog.Add(r)
	s.recent.set(r.Key, r.Value)
	return len(r.Key) + len(r.Value) + recordOverheadBytes
}

// IsLostState reports whether err says that a changelog has lost records.
func IsLostState(err error) bool {
	var mismatch *MismatchError
	return errors.As(err, &mismatch) && mismatch.isLostState
}
