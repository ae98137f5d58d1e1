package admin

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
)

// A broker's lookup by time returns the first record with such a timestamp. One record from a wrong clock thus hides
// all that follow it, for as long as its clock is ahead. That looks like a gap, so the records after a gap are read.
const (
	gapsCheckedMax = 64
	neighbors      = 3 // the records whose latest timestamp shows whether their predecessor's is wrong
)

// timeGap is a run of times for which lookups have returned the same offset.
type timeGap struct {
	partition  int32
	first, end int // indexes of the times
}

// findOffsetsAt returns for each of the ascending times, in Unix milliseconds, the offset at which each partition has
// reached it. Without READ on the topic, that is the result of a plain lookup.
func (cl *Client) findOffsetsAt(
	ctx context.Context, topic string, partitions []int32, b OffsetBounds, times []int64,
) ([]map[int32]int64, error) {
	found := make([]map[int32]int64, len(times))
	err := ReadConcurrently(len(times), func(i int) error {
		at := Position{Kind: PositionTime, N: max(times[i], 0)}
		offsets, err := cl.ResolvePosition(ctx, at, map[string][]int32{topic: partitions}, b)
		found[i] = offsets[topic]
		return err
	})
	if err != nil {
		return nil, err
	}
	gaps := findGaps(found, partitions, b.End[topic])
	if len(gaps) == 0 {
		return found, nil
	}
	metadata, _ := cl.TopicDetails(ctx, topic) // after an error, each fetch asks again
	corrections := ReadEach(gaps, func(g timeGap) []int64 {
		rest := OffsetRange{found[g.first][g.partition] + 1, b.End[topic][g.partition]}
		return cl.bisectTimes(ctx, metadata, topic, g.partition, rest, times[g.first:g.end])
	})
	for i, g := range gaps {
		for j, offset := range corrections[i] {
			found[g.first+j][g.partition] = max(found[g.first+j][g.partition], offset)
		}
	}
	return found, nil
}

// findGaps returns the longest gaps that records follow.
func findGaps(found []map[int32]int64, partitions []int32, ends map[int32]int64) (gaps []timeGap) {
	for _, p := range partitions {
		for first, end := 0, 0; first < len(found); first = end {
			for end < len(found) && found[end][p] == found[first][p] {
				end++
			}
			if end-first > 1 && found[first][p]+1 < ends[p] {
				gaps = append(gaps, timeGap{partition: p, first: first, end: end})
			}
		}
	}
	slices.SortStableFunc(gaps, func(a, b timeGap) int { return cmp.Compare(b.end-b.first, a.end-a.first) })
	return gaps[:min(len(gaps), gapsCheckedMax)]
}

// bisectTimes returns the offset in r at which each time is reached, or 0 if it is at the start of r. After an error,
// it returns those that it has found.
func (cl *Client) bisectTimes(
	ctx context.Context, metadata kadm.TopicDetails, topic string, partition int32, r OffsetRange, times []int64,
) (offsets []int64) {
	const probeBytes = 4 << 10
	q := fetchQuery{topic: topic, partition: partition, bytesMax: probeBytes, metadata: metadata}
	// read returns the timestamps of the next records, of which there may be none.
	read := func(offset int64) (timestamps []int64, err error) {
		q.offset = offset
		_, err = cl.visitRecords(ctx, q, func(found Record) bool {
			timestamps = append(timestamps, int64(found.Timestamp))
			return len(timestamps) < neighbors
		})
		return timestamps, err
	}
	following, err := read(r.Start)
	if err != nil || following == nil {
		return nil
	}
	for _, at := range times {
		if slices.Max(following) >= at {
			offsets = append(offsets, 0)
			continue
		}
		for end := r.End; r.Start < end; {
			middle := r.Start + (end-r.Start)/2
			timestamps, err := read(middle)
			switch {
			case err != nil:
				return offsets
			case timestamps == nil || slices.Min(timestamps) >= at:
				end = middle
			default:
				r.Start = middle + 1
			}
		}
		offsets = append(offsets, r.Start)
	}
	return offsets
}
