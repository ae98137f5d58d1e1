package store

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/state"
)

// The engine is the local key-value database. It holds a store's rows and its position, the offset
// up to which they reflect the changelog. A store is stale if it cannot resume from its position,
// for example because it may have missed a tombstone.

// Restore replays the rest of the store's changelog into the engine. entries has the metadata of
// the task's committed offsets, which includes a checkpoint: the offset and hash of the changelog's
// last record at that commit. Restore returns a MismatchError unless the result is the state of
// that checkpoint. bounds must have been fetched after the offsets, and no earlier than the
// wall-clock time now.
//
// If the changelog has lost records but the local rows are still that state, Restore keeps the
// rows. NeedsRefill is then true, and the task must write the rows to the changelog again (a
// refill). If only records that the local rows include are deleted, Restore resumes as usual, and the
// running task repairs the changelog with ContinueRefill.
func (s *Store) Restore(
	ctx context.Context, entries [][]CommittedEntry, bounds cluster.Bounds, now moldau.Timestamp,
) error {
	if !s.spec.Changelog {
		return s.loadPosition()
	}
	m := s.manager
	committed := s.findCheckpoint(entries)
	for lookups := 0; ; {
		err := s.restoreOnce(ctx, committed, bounds, now)
		s.prefetched = fetchResult{} // another attempt has other bounds
		isShort := bounds.HighWatermark < committed.last.end
		switch {
		case err == nil:
			return nil
		case isShort && lookups < maxLeaderLookups: // a deposed leader may have responded
			lookups++
			if err := m.findLeaders(ctx, bounds.Topic); err != nil {
				return err
			}
		case errors.Is(err, errCompacted): // the store was cleared, and the replay starts again
		case cluster.CodeOf(err) == errcode.OffsetOutOfRange: // the bounds have changed meanwhile
		default:
			return err
		}
		current, err := m.fetchBounds(ctx, bounds.TopicPartition)
		if err != nil {
			return err
		}
		bounds = current[0]
	}
}

// restoreOnce makes one attempt to restore the store, with the given bounds of its changelog.
func (s *Store) restoreOnce(
	ctx context.Context, committed checkpoint, bounds cluster.Bounds, now moldau.Timestamp,
) error {
	s.batch = &state.Batch{}
	// Forget which record was last confirmed to be in the changelog, which may have been truncated
	// since.
	s.verified = anchor{}
	if err := s.loadPosition(); err != nil {
		return err
	}
	if err := s.checkFormat(committed); err != nil {
		return err
	}
	log, err := s.manager.Describe(ctx, bounds.Topic)
	if err != nil {
		return err
	}
	err = s.checkChangelog(ctx, committed, bounds, log.ID)
	hasLostRecords := IsLostState(err)

	// A checkpoint with a higher generation is newer, even if its changelog ends at a lower offset.
	// So the next checkpoints get a new generation whenever the end may have moved back.
	s.generation = committed.generation
	switch {
	// The local rows are still the committed state, so they can replace the lost records.
	case hasLostRecords && s.canRefill(committed, bounds, log.ID):
		return s.restoreFromRows(ctx, committed, bounds, log.ID, now, err)
	case committed.isAccepted && (err == nil || hasLostRecords):
		// The operator has run `moldau streams accept`, so the changelog counts as it is.
		s.generation = committed.nextGeneration(now)
		s.lacksRows = hasLostRecords
		return s.replayAccepted(ctx, committed, bounds, now)
	case hasLostRecords && bounds.LogStart > committed.start:
		return s.resumeTrimmed(ctx, committed, bounds, now, err)
	case err != nil:
		return err
	case !committed.exists():
		s.generation = committed.nextGeneration(now)
	}
	return s.replayAndCheck(ctx, committed, bounds, now)
}

// MayLackRows reports whether Restore has continued with a changelog whose loss of records was accepted.
func (s *Store) MayLackRows() bool { return s.lacksRows }

// replayAccepted replays the changelog without checks. It warns if that is ahead of the accepted checkpoint,
// because the offsets may have been saved after they were accepted, and restored later.
func (s *Store) replayAccepted(
	ctx context.Context, accepted checkpoint, bounds cluster.Bounds, now moldau.Timestamp,
) error {
	if err := s.replayAndCheck(ctx, checkpoint{}, bounds, now); err != nil {
		return err
	}
	if s.isAheadOf(accepted) {
		s.manager.config.Logger.Warn("the accepted offsets are older than the store, which may count records twice",
			"store", s.spec.Name, "changelog", s.Changelog())
	}
	return nil
}

// restoreFromRows keeps local rows that are the committed state of a changelog with the loss that lost
// describes. It prefers ContinueRefill to Refill, because the task keeps processing, and a standby that
// follows those commits can take over.
func (s *Store) restoreFromRows(
	ctx context.Context, committed checkpoint, bounds cluster.Bounds, current ident.TopicID,
	now moldau.Timestamp, lost error,
) error {
	err := s.checkRest(ctx, committed, bounds, now, lost)
	if err != nil && !IsLostState(err) {
		return err
	}
	isOnlyTrimmed := err == nil && !committed.isAccepted
	s.changelogID = current
	mismatch, _ := errors.AsType[*MismatchError](lost)
	// Unlike a replay, this cannot change the rows, which may be the only copy.
	if err := s.prepareRefill(ctx, bounds, &refill{cause: mismatch.cause, now: now}); err != nil {
		return err
	}
	// Records after the checkpoint may need tombstones, which only Refill writes.
	if !isOnlyTrimmed || s.last.end > committed.last.end {
		s.generation = committed.nextGeneration(now)
		return nil
	}
	s.refill = nil
	s.last = committed.last
	s.markTrimmed(committed, bounds)
	return nil
}

// replayAndCheck replays the changelog, and returns an error if it has updates that the committed
// checkpoint does not include.
func (s *Store) replayAndCheck(
	ctx context.Context, committed checkpoint, bounds cluster.Bounds, now moldau.Timestamp,
) error {
	if err := s.replayChangelog(ctx, bounds, now); err != nil {
		return err
	}
	s.start = max(committed.start, bounds.LogStart) // the first offset that the store needs
	s.purged = bounds.LogStart                      // the records below it need no DeleteRecords
	if err := s.checkRestored(committed); err != nil {
		return err
	}
	// If the last record was purged or compacted, the replay has not seen it. Take it from the
	// checkpoint, so that all instances agree on it.
	if committed.last.isKnown() && committed.last.end > s.last.end {
		s.last = committed.last
	}
	s.prefixes = committed.prefixes
	return s.loadLatestTimestamp() // of the rows; it decides when the changelog may be purged
}

// maxLeaderLookups is how often a restore looks for a newer leader before it reports that a
// changelog has lost records. Successive lookups go to different brokers.
const maxLeaderLookups = 5

// progressLogInterval is how often a long restore logs its progress.
const progressLogInterval = 5 * time.Second

func (m *Manager) findLeaders(ctx context.Context, topic string) error {
	return m.retrier.Retry(ctx, func() error {
		_, err := m.config.Cluster.Partitions(ctx, []string{topic})
		return err
	})
}

func (m *Manager) fetchBounds(ctx context.Context, of ...moldau.TopicPartition) (bounds []cluster.Bounds, err error) {
	err = m.retrier.Retry(ctx, func() (err error) {
		bounds, err = m.config.Cluster.Bounds(ctx, of)
		return err
	})
	return bounds, err
}

// prepareReplay clears the store if it cannot resume from its position.
func (s *Store) prepareReplay(ctx context.Context, bounds cluster.Bounds, now moldau.Timestamp) error {
	changelog := bounds.TopicPartition
	log, err := s.manager.Describe(ctx, changelog.Topic)
	if err != nil {
		return err
	}
	reason, losesRows, err := s.findStaleReason(ctx, bounds, log, now)
	if err != nil {
		return err
	}
	if losesRows {
		s.manager.config.Logger.Warn("discarding local rows, because their changelog was deleted or truncated, "+
			"as by a reset; the store keeps only what the changelog has now",
			"store", s.spec.Name, "changelog", changelog)
	}
	if reason != "" {
		if err := s.rebuild(ctx, reason); err != nil {
			return err
		}
	}
	s.changelogID = log.ID
	if s.position == 0 {
		// An empty store counts as up to date, so that an interrupted replay can resume. Any
		// tombstone that it will need is retained for at least delete.retention.ms from now.
		s.caughtUpAt = now
		// The store is empty, so it misses nothing that compaction removes below the current end.
		s.endWhenEmpty = bounds.HighWatermark
	}
	return nil
}

// replayChangelog reads the changelog up to its high watermark. It starts at the store's position,
// or clears a stale store and starts from the beginning.
func (s *Store) replayChangelog(ctx context.Context, bounds cluster.Bounds, now moldau.Timestamp) error {
	if err := s.prepareReplay(ctx, bounds, now); err != nil {
		return err
	}
	m := s.manager
	changelog := bounds.TopicPartition
	ctx, cancel := context.WithCancel(ctx)
	var pending <-chan fetchResult
	defer func() {
		cancel()
		if pending != nil {
			<-pending
		}
	}()
	var reader batchReader
	lastLogged := m.now()
	defer m.setRemaining(changelog, 0)
	for at := max(s.position, bounds.LogStart); at < bounds.HighWatermark; {
		m.setRemaining(changelog, bounds.HighWatermark-at)
		if m.now().Sub(lastLogged) > progressLogInterval {
			lastLogged = m.now()
			m.config.Logger.Info("restoring store", "store", s.spec.Name, "changelog", changelog,
				"remaining", bounds.HighWatermark-at, "end", bounds.HighWatermark)
		}
		if pending == nil {
			pending = s.fetchAsync(ctx, cluster.At(changelog, at))
		}
		got := <-pending
		pending = nil
		batches, next, err := got.batches(at)
		if err != nil {
			return err
		}
		if next == at { // a transaction is still open, or the fetch must be retried
			if err := m.retrier.Backoff(ctx); err != nil {
				return err
			}
			continue
		}
		// A record that compaction has removed may have been the tombstone of a local row.
		if s.missedCompacted(&got.fetched[0], at, next) {
			s.batch.Reset()
			return cmp.Or(s.rebuild(ctx, errCompacted.Error()), errCompacted)
		}
		if next < bounds.HighWatermark {
			pending = s.fetchAsync(ctx, cluster.At(changelog, next))
		}
		for _, b := range batches {
			if err := reader.read(b, at, s.restoreRecord); err != nil {
				return err
			}
			m.RestoredRecords.Add(int64(b.Count()))
		}
		at = next
		if at >= bounds.HighWatermark {
			s.caughtUpAt = now
		} else if s.batch.Size() < restoreBatchBytes {
			continue
		}
		s.setPosition(at)
		if err := s.flush(ctx); err != nil {
			return err
		}
	}
	return nil
}

// restoreBatchBytes is the amount of changelog data per engine write. It is large enough for the
// disk engine to ingest the batch as a file (ST-P12).
const restoreBatchBytes = 8 << 20

// fetchResult is the outcome of fetching one changelog partition.
type fetchResult struct {
	from    moldau.Offset
	fetched []cluster.Fetched
	err     error
}

// fetchAsync starts a fetch, which overlaps with applying the previous one. The caller must receive
// the result. The fetch does not long-poll, because the records already exist.
func (s *Store) fetchAsync(ctx context.Context, from cluster.Position) <-chan fetchResult {
	c := make(chan fetchResult, 1)
	if s.prefetched.covers(from.Offset) {
		c <- s.prefetched
		return c
	}
	go func() { // exits with the response or with ctx
		fetched, err := s.manager.config.Cluster.Fetch(ctx, []cluster.Position{from}, 0 /* wait */)
		c <- fetchResult{from: from.Offset, fetched: fetched, err: err}
	}()
	return c
}

// batches returns the committed data batches from the one that has the offset at, which must not
// precede r.from, and the next fetch offset. After a retriable error, next equals at.
func (r fetchResult) batches(at moldau.Offset) (batches []record.Batch, next moldau.Offset, err error) {
	err = r.err
	if err == nil && len(r.fetched) > 0 {
		f := &r.fetched[0]
		err = cluster.ErrorFor(f.Code, "read %v", f.TopicPartition)
		if err == nil {
			// The markers below at must be read too, because they end the aborted transactions.
			batches, next, err := f.CommittedBatches(cluster.At(f.TopicPartition, r.from))
			batches = slices.DeleteFunc(batches, func(b record.Batch) bool { return b.LastOffset() < at })
			return batches, max(next.Offset, at), err
		}
	}
	if cluster.IsRetriable(err) {
		return nil, at, nil
	}
	return nil, at, err
}

// flush applies the store's pending batch to the engine.
func (s *Store) flush(ctx context.Context) error { return s.manager.applyBatch(ctx, s.batch) }

// batchReader decodes batches and reuses its buffers.
type batchReader struct {
	cursor record.Cursor
	codecs record.Codecs
}

// read calls f for each record of b at or after offset from.
func (br *batchReader) read(b record.Batch, from moldau.Offset, f func(*record.Record) error) error {
	if err := br.cursor.Open(&br.codecs, b); err != nil {
		return err
	}
	var r record.Record
	for {
		more, err := br.cursor.Next(&r)
		if err != nil {
			return err
		}
		if !more {
			return nil
		}
		if r.Offset >= from {
			if err := f(&r); err != nil {
				return err
			}
		}
	}
}

// WithRecords returns the changelogs in which one fetch finds a committed record. It omits those
// whose fetch fails, so the result suits only an early check that is repeated after the restore.
func (m *Manager) WithRecords(ctx context.Context, changelogs []cluster.Bounds) (with []moldau.TopicPartition) {
	for _, b := range changelogs {
		if b.LastStable <= b.LogStart {
			continue
		}
		from := []cluster.Position{cluster.At(b.TopicPartition, b.LogStart)}
		got := fetchResult{from: b.LogStart}
		got.fetched, got.err = m.config.Cluster.Fetch(ctx, from, 0 /* wait */)
		if batches, _, err := got.batches(b.LogStart); err == nil && len(batches) > 0 {
			with = append(with, b.TopicPartition)
		}
	}
	return with
}
