package admin

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"
)

// TimeRange selects records by their timestamps, in Unix milliseconds. Those need not grow with the offsets, so
// a range of offsets is not enough.
type TimeRange struct{ Start, End int64 }

// NewTimeRange returns a range that contains every record unless a position is a time. until may be nil.
func NewTimeRange(from Position, until *Position) TimeRange {
	r := TimeRange{Start: math.MinInt64, End: math.MaxInt64}
	if from.Kind == PositionTime {
		r.Start = from.N
	}
	if until != nil && until.Kind == PositionTime {
		r.End = until.N
	}
	return r
}

// Contains reports whether a record with the timestamp is selected.
func (r TimeRange) Contains(millis int64) bool {
	return r.Start <= millis && (millis < r.End || r.End == math.MaxInt64)
}

// No record of a TimeRange precedes the offset that a lookup of its start returns, but one may follow any later
// record. A partition is therefore read until RangeEndRecords in a row are RangeMargin past the range.
const (
	RangeMargin     = 10 * time.Minute
	RangeEndRecords = 1000
)

// ResolveStart is ResolvePosition for a reader, for which a distance from the end counts only visible records.
// Transaction markers, aborted records and compaction leave offsets without one.
func (cl *Client) ResolveStart(
	ctx context.Context, from Position, partitions map[string][]int32, b OffsetBounds, isolation int8,
) (Offsets, error) {
	starts, err := cl.ResolvePosition(ctx, from, partitions, b)
	if err != nil || from.Kind != PositionEnd || from.N == 0 || len(starts) == 0 {
		return starts, err
	}
	metadata, err := cl.TopicDetails(ctx, slices.Collect(maps.Keys(starts))...)
	if err != nil {
		return nil, err
	}
	list := starts.ToSortedList("" /* group */)
	err = ReadConcurrently(len(list), func(i int) (err error) {
		s := &list[i]
		q := fetchQuery{topic: s.Topic, partition: s.Partition, isolation: isolation, metadata: metadata}
		all := OffsetRange{b.Start[s.Topic][s.Partition], b.End[s.Topic][s.Partition]}
		s.Offset, err = cl.findLastRecords(ctx, q, all, from.N)
		return err
	})
	for _, s := range list {
		starts.Set(s.Topic, s.Partition, s.Offset)
	}
	return starts, err
}

// findLastRecords returns the offset from which a range has n visible records, or its start.
func (cl *Client) findLastRecords(ctx context.Context, q fetchQuery, r OffsetRange, n int64) (int64, error) {
	// A window of n offsets cannot have too many records. Longer ones get past sparse parts of the log.
	for size := n; n > 0 && n < r.End-r.Start; {
		window := OffsetRange{max(r.End-size, r.Start), r.End}
		var count int64
		var offsets []int64 // only of a longer window, which windowMax limits
		err := cl.readRange(ctx, q, &window, BoundedRecords, func(found Record) bool {
			count++
			if size > n {
				offsets = append(offsets, int64(found.Offset))
			}
			return true
		})
		if err != nil {
			return 0, err
		}
		if count > n {
			return offsets[count-n], nil
		}
		n -= count
		r.End = max(r.End-size, r.Start)
		size = max(n, min(4*size, windowMax))
	}
	if n == 0 {
		return r.End, nil
	}
	return r.Start, nil
}

// ResolveEnd returns the offsets at which a reader that goes backwards from until begins. After a time, that is as far
// as a forward reader would look for late records. In a busy partition, it is the first of a few samples without one.
func (cl *Client) ResolveEnd(
	ctx context.Context, until Position, topic string, partitions []int32, b OffsetBounds,
) (map[int32]int64, error) {
	if until.Kind != PositionTime {
		ends, err := cl.ResolvePosition(ctx, until, map[string][]int32{topic: partitions}, b)
		return ends[topic], err
	}
	found, err := cl.findOffsetsAt(ctx, topic, partitions, b, []int64{until.N, until.N + RangeMargin.Milliseconds()})
	if err != nil {
		return nil, err
	}
	offsets := ReadEach(partitions, func(p int32) int64 {
		later := OffsetRange{found[0][p], min(found[1][p]+RangeEndRecords, b.End[topic][p])}
		return cl.findEndOfLateRecords(ctx, topic, p, later, until.N)
	})
	ends := map[int32]int64{}
	for i, p := range partitions {
		ends[p] = offsets[i]
	}
	return ends, nil
}

// findEndOfLateRecords returns an offset in r after which a sample has no record before a time, or the end of r.
func (cl *Client) findEndOfLateRecords(
	ctx context.Context, topic string, partition int32, r OffsetRange, millis int64,
) int64 {
	for distance := int64(10 * RangeEndRecords); r.Start+distance+RangeEndRecords < r.End; distance *= 2 {
		sample := OffsetRange{r.Start + distance, r.Start + distance + RangeEndRecords}
		hasLate := false
		err := cl.ReadRange(ctx, topic, partition, &sample, BoundedRecords, func(found Record) bool {
			hasLate = int64(found.Timestamp) < millis
			return !hasLate
		})
		if err == nil && !hasLate {
			return r.Start + distance
		}
	}
	return r.End
}
