package sink

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/connector/postgres"
)

// offsetRange is a range of offsets, whose end is exclusive.
type offsetRange struct{ start, end int64 }

// checkGaps stops the sink if a tombstone may have expired in a gap before one of the records.
//
// Compaction leaves gaps, and so do the records of aborted transactions, which the client omits.
// Markers leave none, because they are among the records. Aborted records that compaction has
// removed as well cannot be told from tombstones.
//
// It may wait for the brokers, so it must not run inside a database transaction.
func (s *session) checkGaps(ctx context.Context, f *feed, records []*kgo.Record) error {
	if len(f.suspectGaps(records)) == 0 {
		return nil
	}
	// Another copy may have applied the records, or an operator may have accepted the gaps.
	if err := s.reloadPositions(ctx, f); err != nil {
		return err
	}
	for partition, gaps := range f.suspectGaps(records) {
		isComplete, err := s.runner.HasEveryOffset(ctx, f.Topic, partition, gaps.start, gaps.end)
		if err != nil {
			return fmt.Errorf("examine the gaps in the offsets of %s-%d: %w", f.Topic, partition, err)
		}
		if !isComplete {
			return postgres.Findings{s.expiredTombstones(f, f.positions[partition])}.Err()
		}
	}
	return nil
}

// suspectGaps returns the range from the first gap to the last one, for each partition that has
// gaps and may miss tombstones.
func (f *feed) suspectGaps(records []*kgo.Record) map[int32]offsetRange {
	next := map[int32]int64{}
	for partition, p := range f.positions {
		if f.mayMissTombstones(p) {
			next[partition] = p.next
		}
	}
	ranges := map[int32]offsetRange{}
	for _, r := range records {
		expected, isSuspect := next[r.Partition]
		if !isSuspect {
			continue
		}
		next[r.Partition] = r.Offset + 1
		if r.Offset == expected {
			continue
		}
		gaps, hasEarlierGap := ranges[r.Partition]
		if !hasEarlierGap {
			gaps.start = expected
		}
		gaps.end = r.Offset
		ranges[r.Partition] = gaps
	}
	return ranges
}

// mayMissTombstones reports whether compaction may have removed a tombstone that the sink has not
// applied. Such a tombstone was written after the sink last caught up.
func (f *feed) mayMissTombstones(p position) bool {
	lifetime := f.topicInfo.TombstoneLifetime // delete.retention.ms, or 0 without compaction
	return f.table.hasKey() && lifetime > 0 && time.Since(p.caughtUp) > lifetime
}
