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
// The engine (the local key-value database) holds only committed rows, together with the offset and
// hash of the last changelog record that they include. A task commits the same with its input
// offsets, as a checkpoint. If the two agree, the rows are the state that belongs to those offsets,
// whatever has happened to the changelog.
//
// That holds only if the rows have not missed earlier records. So neither a restore nor a standby
// starts to read a changelog that lacks records which the checkpoint assumes.

// refill is the work that Restore leaves for Refill.
type refill struct {
	cause string // how the changelog has lost records, for the log
	// discards is set if the refill empties the store instead, because it has missed updates while
	// the topology did not have it. Store.Discard has deleted the rows, so the refill writes only a
	// tombstone for each key of the changelog.
	discards bool
	// obsolete has the keys that the changelog has and the store has not, with their timestamps.
	obsolete map[string]moldau.Timestamp
	now      moldau.Timestamp
}

// refillCommitBytes limits a transaction of a refill, which must not exceed the transaction timeout.
const refillCommitBytes = 4 << 20

// recordOverheadBytes estimates what a record takes in a batch besides its key and value.
const recordOverheadBytes = 16

// hasRowsOf reports whether the local rows end with the last record of c, in the same topic.
func (s *Store) hasRowsOf(c checkpoint) bool {
	hasLastRecord := c.last.isKnown() && c.last == s.last
	return hasLastRecord && !areDifferentTopics(c.topicHash, hashTopicID(s.changelogID))
}

// canRefill reports whether the local rows may replace a changelog that has lost records. If the
// same topic merely ends too early, a deposed leader may have responded. An administrator must then
// first confirm the loss with `moldau streams accept`.
func (s *Store) canRefill(c checkpoint, bounds cluster.Bounds, current ident.TopicID) bool {
	// The layouts differ if a setting such as the window size has changed since the rows were
	// written.
	isIntact := s.hasRowsOf(c) && s.storedLayout == s.layout
	mayBeDeposed := bounds.HighWatermark < c.last.end && current == s.changelogID
	return isIntact && (c.isAccepted || !mayBeDeposed)
}

// prepareRefill reads what is left of the changelog. It does not change the engine, so an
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
	// recent holds the last record that was seen. Its method take returns that offset and hash.
	if s.recent.isSet {
		s.last = s.recent.take(s.last.end)
	}
	// The store now counts as up to date with what is left of the changelog.
	s.position = bounds.HighWatermark
	s.start = bounds.LogStart  // the first offset that the store needs
	s.purged = bounds.LogStart // the records below it need no DeleteRecords
	// endWhenEmpty is where the changelog ended when the store was last empty. A replay may ignore
	// what compaction has removed below that offset, because a missed tombstone had no row to
	// delete. This store keeps its rows, so a missed tombstone matters at any offset.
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

// Refill writes all rows of an open store to its changelog. It calls commit at the start, at
// intervals and at the end. commit must flush the producer, and commit its records with the task's
// old offsets and checkpoint. The changelog thus counts as incomplete until the task commits a new
// checkpoint.
//
// streamTime is the task's committed stream time, or NoTimestamp.
func (s *Store) Refill(streamTime moldau.Timestamp, commit func() error) error {
	r := s.refill
	logger := s.manager.config.Logger.With("store", s.spec.Name, "changelog", s.Changelog())
	// The group rejects this commit if the task has moved. Without transactions, nothing else keeps
	// a former owner from writing old rows.
	if err := commit(); err != nil {
		return err
	}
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

// defaultTime returns the timestamp with which a refill writes rows that have none. It is the stream
// time, because a time to live that is added later counts from there. The wall clock is the
// substitute, and is also used for windows, whose changelog may be subject to retention. It is
// also the limit, because brokers reject records from the future.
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
