package taskrunner

import (
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// Consecutive outliers confirm each other. In live input, the other partitions then still hold the
// watermark. In a backlog they do not: they may be far ahead, and the task does not even wait for them.
// The time of a partition therefore also has to fit the timestamps around it, until the backlog is read.

const (
	// minBacklog is the number of unread offsets from which a partition has a large backlog.
	minBacklog = 1000
	// sampleRecords is the number of consecutive records whose timestamps are compared. Fewer than
	// a quarter of them have no effect, however far ahead they are.
	sampleRecords = 64
	// fenceFactor is the distance of the fence from the median, in interquartile ranges. Evenly
	// spaced timestamps stay below it until the next sample is complete.
	fenceFactor = 4
)

// backlogTime limits the time of the ordinary producers of a partition during a large backlog. It uses
// an upper fence, as in Tukey's test for outliers. After a real gap, it catches up within two samples.
type backlogTime struct {
	isLarge bool          // at least minBacklog offsets are unread
	end     moldau.Offset // of the last large backlog; maxOffset until a restored one is measured

	sample  [sampleRecords]moldau.Timestamp
	sampled int
	spread  moldau.Timestamp // the interquartile range of the last complete sample
	fence   moldau.Timestamp // later timestamps do not fit the last complete sample
	reached moldau.Timestamp // the highest time that has fitted
}

// restoreBacklogTime continues the backlog of a commit that has a limit, however little is left of it.
func restoreBacklogTime(committed entries) backlogTime {
	b := backlogTime{
		spread:  maxWatermark / fenceFactor,
		fence:   moldau.NoTimestamp,
		reached: committed.get(unreadLimitEntry),
	}
	if committed.unreadLimit() != maxTimestamp {
		b.end = maxOffset
	}
	return b
}

// measure is called for each batch, with its first unread offset and the end of the partition.
func (b *backlogTime) measure(next, end moldau.Offset) {
	b.isLarge = end-next >= minBacklog
	if b.isLarge || b.end == maxOffset {
		b.end = end
	}
}

// confirm is called with a time that two consecutive records have reached.
func (b *backlogTime) confirm(at moldau.Timestamp) {
	if at <= b.fence {
		b.reached = max(b.reached, at)
	}
}

// add is called with the timestamp of each processed record.
func (b *backlogTime) add(at moldau.Timestamp) {
	b.sample[b.sampled] = at
	b.sampled++
	if b.sampled < sampleRecords {
		return
	}
	b.sampled = 0
	slices.Sort(b.sample[:])
	median := b.sample[sampleRecords/2]
	spread := b.sample[sampleRecords*3/4] - b.sample[sampleRecords/4]
	// A gap in the input widens only one sample.
	b.fence = saturate.Add(median, fenceFactor*min(spread, b.spread))
	b.spread = min(spread, maxWatermark/fenceFactor)
	b.reached = max(b.reached, median)
}

// backlogLimit returns the highest time that p may have, or maxTimestamp. A sort has its own limit.
func (p *inputPartition) backlogLimit() moldau.Timestamp {
	isInBacklog := p.position < p.clock.backlog.end
	if !isInBacklog || p.sorter != nil || !p.clock.hasOnlyOrdinaryProducers() {
		return maxTimestamp
	}
	return p.clock.backlog.reached
}
