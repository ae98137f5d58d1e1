package taskrunner

import (
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// progressSnapshot is the result of one poll. It is immutable once it is published.
type progressSnapshot struct {
	at         time.Time
	changedAt  time.Time // of the last snapshot whose offsets differed from its predecessor's
	sources    []trackedSource
	partitions map[moldau.TopicPartition]partitionProgress
	cuts       []cutProgress            // newest first
	run        int64                    // the number of the bounded run, or 0
	feeders    map[*Flow]feederActivity // of the lagging flows, if Config.IdleTimeout is set
}

// trackedSource is a source with its partitions.
type trackedSource struct {
	Source
	sub        int
	partitions []moldau.TopicPartition
}

// partitionProgress is what a task last committed for one input partition, and the partition's
// bounds at a later time.
type partitionProgress struct {
	cluster.Bounds
	inputProgress
	offset  moldau.Offset
	time    moldau.Timestamp
	entries map[string]moldau.Timestamp
	older   bool // the metadata has a partition time, but no inputProgress
}

// hasEnd reports whether the partition's leader has responded; see progressPoller.fetchBounds.
func (p partitionProgress) hasEnd() bool { return p.HighWatermark != maxOffset }

func newProgressSnapshot(now time.Time, sources []trackedSource, offsets []cluster.Offset, bounds []cluster.Bounds) *progressSnapshot {
	s := &progressSnapshot{at: now, changedAt: now, sources: sources, partitions: make(map[moldau.TopicPartition]partitionProgress, len(bounds))}
	for _, b := range bounds {
		s.partitions[b.TopicPartition] = partitionProgress{Bounds: b, inputProgress: noProgress(), offset: b.LogStart, time: moldau.NoTimestamp}
	}
	for _, o := range offsets {
		p, ok := s.partitions[o.TopicPartition]
		if !ok || o.Offset < 0 {
			continue
		}
		p.offset, p.entries = max(o.Offset, p.LogStart), make(map[string]moldau.Timestamp)
		p.time = decodeMetadata(o.Metadata, func(name string, at moldau.Timestamp) { p.entries[name] = at })
		p.inputProgress, ok = decodeProgress(o.Metadata)
		p.older = !ok && p.time != moldau.NoTimestamp
		s.partitions[o.TopicPartition] = p
	}
	return s
}

func (s *progressSnapshot) hasSameOffsets(other *progressSnapshot) bool {
	return maps.EqualFunc(s.partitions, other.partitions, func(a, b partitionProgress) bool { return a.offset == b.offset })
}

// hasOlderWriter reports whether an instance that knows nothing of lanes may be in the group. If it
// took over a partition whose lanes are at different offsets, it would process records twice.
func (s *progressSnapshot) hasOlderWriter() bool {
	return slices.ContainsFunc(s.sources, func(source trackedSource) bool {
		return source.publishesProgress() && slices.ContainsFunc(source.partitions, func(p moldau.TopicPartition) bool { return s.partitions[p].older })
	})
}

// publishesProgress reports whether other tasks depend on the inputProgress of the source.
func (s Source) publishesProgress() bool { return s.Flow.FeedsOrdered || s.Flow.Ordered && s.Internal }

// feederPartitions yields the partitions whose records reach the topic of f.
func (s *progressSnapshot) feederPartitions(f *Flow) func(yield func(moldau.TopicPartition) bool) {
	return func(yield func(moldau.TopicPartition) bool) {
		for _, source := range s.sources {
			if slices.Contains(f.Feeders, source.Flow) && slices.ContainsFunc(source.partitions, func(p moldau.TopicPartition) bool { return !yield(p) }) {
				return
			}
		}
	}
}

// holdOf returns the lowest timestamp that the writers of a lane may send after the snapshot, as
// far as that is not guaranteed by the merge.
func (s *progressSnapshot) holdOf(f *Flow, lane int) moldau.Timestamp {
	hold := maxTimestamp
	if !f.WriterHolds.IsEmpty() {
		name := holdEntry(f)
		for p := range s.feederPartitions(f) {
			if writerLane(p.Partition) != lane {
				continue
			}
			committed, ok := s.partitions[p].entries[name]
			if !ok {
				return moldau.NoTimestamp
			}
			hold = min(hold, committed)
		}
	}
	if f.Lagging {
		bound := moldau.NoTimestamp
		for _, c := range s.cuts {
			bound = max(bound, min(c.boundOf(f, lane), saturate.Add(c.inputTimes[f], s.feeders[f].idle)))
		}
		hold = min(hold, bound)
	}
	return hold
}

// feederActivity tells for how long the feeders of a lagging flow have been idle. The flow's hold is
// their time, so it must advance with the wall clock as the operators' clocks do.
type feederActivity struct {
	high     moldau.Timestamp // the highest partition time
	raisedAt time.Time
	idle     moldau.Timestamp // the time since raisedAt, or 0 until that reaches the timeout
}

// trackIdleFeeders sets s.feeders. Only time for which all input has been processed counts as idle.
// previous may be nil.
func (s *progressSnapshot) trackIdleFeeders(previous *progressSnapshot, timeout time.Duration) {
	s.feeders = make(map[*Flow]feederActivity)
	for _, source := range s.sources {
		f := source.Flow
		if !f.Lagging {
			continue
		}
		a := feederActivity{high: s.feederTime(f), raisedAt: s.at}
		if previous != nil && a.high != moldau.NoTimestamp && previous.feeders[f].high == a.high && !previous.feeders[f].raisedAt.IsZero() {
			a.raisedAt = previous.feeders[f].raisedAt
		}
		for _, c := range s.cuts {
			exhausted := !slices.ContainsFunc(c.bounds[f], func(bound moldau.Timestamp) bool { return bound != maxTimestamp })
			if d := c.at.Sub(a.raisedAt); exhausted && d >= timeout {
				a.idle = max(a.idle, moldau.Timestamp(d.Milliseconds()))
			}
		}
		s.feeders[f] = a
	}
}

// feederTime returns the highest partition time among the feeders of f.
func (s *progressSnapshot) feederTime(f *Flow) moldau.Timestamp {
	high := moldau.NoTimestamp
	for p := range s.feederPartitions(f) {
		high = max(high, s.partitions[p].time)
	}
	return high
}

// A cut is the input of the application that existed at one moment. A partition is exhausted when
// it has no more records that result from this input. An exhausted partition does not delay the
// records of the cut, even if it has since received more: those were appended later, and are taken
// to be later in event time too. So neither an idle partition, nor one that keeps receiving old
// timestamps, stops the others.
//
// The poller keeps cuts of several ages, because a busy partition is never exhausted for the newest
// one. The cut at level n is replaced after 4^n polls.
type cut struct {
	sequence int64
	at       time.Time
	offsets  map[moldau.TopicPartition]moldau.Offset // records below these offsets belong to the cut
	// clocks has the highest committed value of each metadata entry, by sub-topology.
	clocks map[int]map[string]moldau.Timestamp
	// inputTimes has, for each repartition topic, the highest partition time upstream.
	inputTimes map[*Flow]moldau.Timestamp
}

const cutLevels = 6

// cutProgress is the progress of a cut in one snapshot.
type cutProgress struct {
	*cut
	// inputEnds has the offset at which each partition of an input topic is exhausted. It is nil
	// until Config.MaxTaskIdle has passed.
	inputEnds map[moldau.TopicPartition]moldau.Offset
	// bounds has, for each lane of a repartition topic, the lowest timestamp of the cut's records
	// that are appended after the snapshot.
	bounds map[*Flow][]moldau.Timestamp
}

func (c *cutProgress) boundOf(f *Flow, lane int) moldau.Timestamp {
	if lanes := c.bounds[f]; lane < len(lanes) {
		return lanes[lane]
	}
	return maxTimestamp // the writer no longer exists
}

// cutTracker is the poller's state for a cut.
type cutTracker struct {
	*cut
	polls     int // since inputEnds was set
	inputEnds map[moldau.TopicPartition]moldau.Offset
	// repartitionEnds has the offset at which a repartition partition is exhausted. It is set once
	// all the topic's feeders are.
	repartitionEnds map[moldau.TopicPartition]moldau.Offset
}

func newCutTracker(s *progressSnapshot, sequence int64) *cutTracker {
	c := &cut{sequence: sequence, at: s.at, offsets: make(map[moldau.TopicPartition]moldau.Offset, len(s.partitions)),
		clocks: make(map[int]map[string]moldau.Timestamp), inputTimes: make(map[*Flow]moldau.Timestamp)}
	for _, source := range s.sources {
		if c.clocks[source.sub] == nil {
			c.clocks[source.sub] = make(map[string]moldau.Timestamp)
		}
		for _, p := range source.partitions {
			if s.partitions[p].hasEnd() {
				c.offsets[p] = s.partitions[p].HighWatermark
			}
			for name, at := range s.partitions[p].entries {
				if other, ok := c.clocks[source.sub][name]; !ok || at > other {
					c.clocks[source.sub][name] = at
				}
			}
		}
		c.inputTimes[source.Flow] = s.feederTime(source.Flow)
	}
	return &cutTracker{cut: c, repartitionEnds: make(map[moldau.TopicPartition]moldau.Offset)}
}

// evaluate computes the progress of the cut. It visits the sources by rank, so feeders come first.
func (c *cutTracker) evaluate(s *progressSnapshot, maxTaskIdle time.Duration) cutProgress {
	if c.inputEnds == nil && s.at.Sub(c.at) >= maxTaskIdle {
		// An open transaction of another application does not make the tasks wait. Bounds reads the
		// last stable offsets after the high watermarks, so a record that was appended before one
		// of the cut is below them.
		c.inputEnds = make(map[moldau.TopicPartition]moldau.Offset, len(s.partitions))
		for p, at := range s.partitions {
			c.inputEnds[p] = at.LastStable
		}
	}
	if c.inputEnds != nil {
		c.polls++
	}
	result := cutProgress{cut: c.cut, inputEnds: c.inputEnds, bounds: make(map[*Flow][]moldau.Timestamp)}
	pending := make(map[moldau.TopicPartition]moldau.Timestamp, len(s.partitions))
	for _, source := range s.sources {
		var lanes []moldau.Timestamp
		upstream := maxTimestamp
		for p := range s.feederPartitions(source.Flow) {
			lane := writerLane(p.Partition)
			for len(lanes) <= lane {
				lanes = append(lanes, maxTimestamp)
			}
			lanes[lane], upstream = min(lanes[lane], pending[p]), min(upstream, pending[p])
		}
		result.bounds[source.Flow] = lanes
		for _, p := range source.partitions {
			if source.Internal {
				pending[p] = c.pendingRepartitioned(s.partitions[p], upstream)
			} else {
				pending[p] = c.pendingInput(s.partitions[p], s.run)
			}
		}
	}
	return result
}

// pendingInput returns the lowest timestamp that a partition of an input topic may still deliver to
// its task, or maxTimestamp if it is exhausted.
func (c *cutTracker) pendingInput(p partitionProgress, run int64) moldau.Timestamp {
	end, known := c.inputEnds[p.TopicPartition]
	switch {
	case known && p.offset >= min(end, p.HighWatermark), run != 0 && p.run.number == run && p.offset >= p.run.end:
		return maxTimestamp
	case p.head != maxTimestamp:
		return p.head
	}
	return p.floor
}

// pendingRepartitioned is like pendingInput for a repartition topic. upstream is the lowest
// timestamp that its writers may still send.
func (c *cutTracker) pendingRepartitioned(p partitionProgress, upstream moldau.Timestamp) moldau.Timestamp {
	end, known := c.repartitionEnds[p.TopicPartition]
	if !known && upstream == maxTimestamp {
		end, known = p.HighWatermark, true
		c.repartitionEnds[p.TopicPartition] = end
	}
	switch {
	case known && p.offset >= min(end, p.HighWatermark):
		return maxTimestamp
	case p.offset >= p.HighWatermark:
		return upstream
	case p.scanned >= p.HighWatermark: // the task had seen the next record of every lane
		return min(upstream, p.head)
	}
	return min(upstream, p.head, p.floor)
}
