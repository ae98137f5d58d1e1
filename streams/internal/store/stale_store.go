package store

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/state"
)

// staleReason returns why the store must be rebuilt, or "" if it can resume from its position.
// Resuming is only safe if the rest of the changelog still has every later update. If a tombstone
// has been removed, for example, the deleted entry would stay in the store forever (ST-P14).
func (s *Store) staleReason(log cluster.Bounds, topic cluster.Description, now moldau.Timestamp) string {
	const marker = 1 // a transaction marker follows the last record
	age := saturate.Millis(now - s.caughtUpAt)
	switch {
	case s.position == 0:
		return ""
	case s.storedLayout != s.layout: // hashes of the settings that determine the local format
		return "its windows, grace period, retention or time to live have changed"
	case s.changelogID != topic.ID:
		return "the topic was deleted and recreated"
	case s.position > log.HighWatermark:
		return fmt.Sprintf("the store is at offset %d, but the changelog ends at %d", s.position, log.HighWatermark)
	case s.position+marker >= log.HighWatermark:
		return "" // the store is up to date
	case s.position < log.LogStart:
		return fmt.Sprintf("the store is at offset %d, but the changelog now starts at %d", s.position, log.LogStart)
	case age > topic.TombstoneRetention-topic.TombstoneRetention/10: // a tenth is left for the restore
		return fmt.Sprintf("the store was last up to date %v ago, and tombstones are only retained for %v",
			age.Round(time.Second), topic.TombstoneRetention)
	}
	return ""
}

// findStaleReason is like staleReason, but also checks that the changelog still has the last record
// that the store has read. losesRows reports whether the store has rows that the changelog has lost.
func (s *Store) findStaleReason(
	ctx context.Context, bounds cluster.Bounds, topic cluster.Description, now moldau.Timestamp,
) (reason string, losesRows bool, err error) {
	if reason := s.staleReason(bounds, topic, now); reason != "" {
		return reason, s.changelogID != topic.ID || s.position > bounds.HighWatermark, nil
	}
	// s.last is an anchor: the offset and hash of the last record that the store has read. A
	// changelog that was truncated and has grown again has another record at that offset.
	found, err := s.find(ctx, s.last, bounds)
	if err != nil || found == anchorIntact {
		return "", false, err
	}
	// If compaction has removed the record, it is unknown whether it had been replaced. The store is
	// rebuilt in that case too.
	return "the changelog no longer has the last record that the store has read", found == anchorReplaced, nil
}

// canResume reports whether the store has read a part of its changelog, and can read all the rest.
// It then does not depend on the records below its position.
func (s *Store) canResume(ctx context.Context, bounds cluster.Bounds, now moldau.Timestamp) (bool, error) {
	if s.position == 0 || s.position < bounds.LogStart {
		return false, nil
	}
	topic, err := s.manager.Describe(ctx, bounds.Topic)
	if err != nil {
		return false, err
	}
	reason, _, err := s.findStaleReason(ctx, bounds, topic, now)
	return err == nil && reason == "", err
}

// LacksCheckpoint reports whether some inputs have been committed, and none with the store's
// checkpoint: the entries in the offset metadata that describe its changelog. The task has then run
// without the store.
func (s *Store) LacksCheckpoint(byInput [][]CommittedEntry) bool {
	return len(byInput) > 0 && !s.findCheckpoint(byInput).exists()
}

// Discard is like Restore, but leaves the store empty. It is for a store that has missed updates
// while the topology did not have it. It deletes the local rows, and notes the keys that the
// changelog has. Store.Refill then writes a tombstone for each of them. The task commits the
// store's checkpoint only after that, so an interrupted attempt is repeated.
func (s *Store) Discard(
	ctx context.Context, entries [][]CommittedEntry, bounds cluster.Bounds, now moldau.Timestamp,
) error {
	defer func() { s.prefetched = fetchResult{} }()
	log, err := s.manager.Describe(ctx, bounds.Topic)
	if err != nil {
		return err
	}
	s.batch = &state.Batch{}
	s.changelogID = log.ID
	// The generation orders checkpoints where their changelog offsets cannot, as after a refill.
	s.generation = s.findCheckpoint(entries).nextGeneration(now)
	s.clear()
	if err := s.flush(ctx); err != nil {
		return err
	}
	return s.prepareRefill(ctx, bounds, &refill{discards: true, now: now})
}

// missedCompacted reports whether compaction has removed records of f, which was fetched for the
// offsets [start, end), that the store has not read. They may have been tombstones, whatever the
// clocks and delete.retention.ms say now. s.endWhenEmpty is where the changelog ended when the
// store was last empty. Records below it do not matter, because a replay from the start may skip
// what compaction removes.
func (s *Store) missedCompacted(f *cluster.Fetched, start, end moldau.Offset) bool {
	return f.IsCompacted(max(start, s.endWhenEmpty), end)
}

// errCompacted ends a replay after missedCompacted, once the store has been cleared.
var errCompacted = errors.New("compaction has removed records that the store has not read")

// rebuild clears a stale store.
func (s *Store) rebuild(ctx context.Context, reason string) error {
	s.manager.config.Logger.Info("rebuilding store from its changelog",
		"store", s.spec.Name, "changelog", s.Changelog(), "reason", reason)
	s.clear()
	return s.flush(ctx)
}

// Describe returns a topic's description, which is cached for the lifetime of the instance. The ID
// of a changelog stays valid, because the instance stops when it notices that an internal topic was
// recreated.
func (m *Manager) Describe(ctx context.Context, topic string) (cluster.Description, error) {
	m.mu.Lock()
	d, ok := m.mu.described[topic]
	m.mu.Unlock()
	if ok {
		return d, nil
	}
	err := m.retrier.Retry(ctx, func() (err error) {
		d, err = m.config.Cluster.Describe(ctx, topic)
		return err
	})
	if err != nil {
		return d, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.described[topic] = d
	return d, nil
}

// LocalPosition returns the offset up to which the local rows reflect the changelog. If the
// changelog was recreated, it returns 0, unless the rows are the committed state and can be written
// to it again.
func (s *Store) LocalPosition(ctx context.Context) (moldau.Offset, error) {
	if s.loadPosition() != nil {
		return 0, nil // a restore reports the error
	}
	if s.position == 0 {
		return 0, nil
	}
	topic, err := s.manager.Describe(ctx, s.ChangelogTopic())
	if err != nil {
		return 0, err
	}
	if topic.ID != s.changelogID {
		committed, err := s.manager.config.FetchCommitted(ctx)
		if err != nil {
			return 0, err
		}
		if !s.hasRowsOf(s.findCheckpoint(committed(s.ID()))) {
			return 0, nil
		}
	}
	return s.position, nil
}
