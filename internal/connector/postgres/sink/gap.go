package sink

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/postgres"
)

// offsetRange is a range of offsets, whose end is exclusive.
type offsetRange struct{ start, end int64 }

// checkGaps stops the sink if a tombstone has expired in a gap before one of the records.
//
// Compaction leaves gaps, and so do the records of aborted transactions, which the client omits.
// Markers leave none, because they are among the records.
//
// It may wait for the brokers, so it must not run inside a database transaction.
func (s *session) checkGaps(ctx context.Context, f *feed, records []*kgo.Record) error {
	loss, err := s.findMissedDeletion(ctx, f, records)
	if loss == nil || err != nil {
		return err
	}
	// Another copy may have applied the records, or an operator may have accepted the gaps.
	if err := s.reloadPositions(ctx, f); err != nil {
		return err
	}
	if loss, err = s.findMissedDeletion(ctx, f, records); loss == nil || err != nil {
		return err
	}
	return postgres.Findings{s.expiredTombstones(f, *loss)}.Err()
}

// findMissedDeletion returns the position in a partition that has lost a tombstone, or nil.
func (s *session) findMissedDeletion(ctx context.Context, f *feed, records []*kgo.Record) (*position, error) {
	lifetime := f.topicInfo.TombstoneLifetime // delete.retention.ms, or 0 without compaction
	if !f.table.hasKey() || lifetime == 0 {
		return nil, nil
	}
	for partition, gaps := range f.suspectGaps(records) {
		p := f.positions[partition]
		if p.next == 0 { // the table has nothing from this partition yet
			continue
		}
		isMissed, err := s.runner.HasMissedDeletion(ctx, s.kafka, connector.Unread{
			Topic:     f.Topic,
			Partition: partition,
			Start:     gaps.start,
			End:       gaps.end,
			Since:     p.caughtUp,
			IsOverdue: time.Since(p.caughtUp) > lifetime,
		})
		if isMissed || err != nil {
			return &p, err
		}
	}
	return nil, nil
}

// suspectGaps returns the range from the first gap to the last one, for each partition that has gaps.
func (f *feed) suspectGaps(records []*kgo.Record) map[int32]offsetRange {
	next := map[int32]int64{}
	for partition, p := range f.positions {
		next[partition] = p.next
	}
	ranges := map[int32]offsetRange{}
	for _, r := range records {
		expected, isKnown := next[r.Partition]
		if !isKnown {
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
