package taskrunner

import (
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// progressSnapshot is the result of one poll of the group's committed offsets and of the end
// offsets of its inputs. A lane is the sequence of records that one upstream task has put into a
// repartition partition, and a feeder is a source whose records reach such a partition. A watermark
// is the lowest timestamp that is still expected. A bounded run stops at the end of the input that
// existed when it started.
//
// A snapshot is immutable once it is published.
type progressSnapshot struct {
	at              time.Time
	futureThreshold moldau.Timestamp // later timestamps are in the future; normally the same as at
	// noOutageSince is the start of the period in which this instance has seen all partitions
	// without an interruption.
	noOutageSince  time.Time
	hasWriteOutage bool            // an input partition can be read, but not written
	sources        []trackedSource // in rank order: feeders precede the topics that they feed
	partitions     map[moldau.TopicPartition]partitionProgress
	// sourceGroups has, by Flow.Group, the common watermark of the input topics whose records reach
	// the same operator or output topic.
	sourceGroups     map[int]groupProgress
	sourceWatermarks map[*Flow]inputWatermark    // each source's watermark, or the lowest one upstream
	sinks            map[*Sink]sinkProgress      // the watermarks that the writing tasks have committed
	upstream         map[string]upstreamProgress // of other applications that write our input
	writers          map[string][]upstreamSink   // the applications that write each input topic
	highestEntries   func() map[int]entries      // by sub-topology, the maximum of each metadata entry
	sorts            map[int]sortProgress        // by Flow.Group
	cuts             []cutProgress               // newest first
	// sortedBounds is nil unless the input is sorted. Unlike those of a cut, its bounds hold for all records.
	sortedBounds *cutProgress
	// idleLimits has the idleLimit of each source's group, or NoTimestamp if records for the source
	// are left in a repartition topic.
	idleLimits map[*Flow]moldau.Timestamp
	// laneFloors has, for each lane of a repartition topic, the lowest timestamp that its writer
	// may still send.
	laneFloors      map[*Flow][]moldau.Timestamp
	run             int64           // the number of the bounded run, or 0
	topologyVersion topologyVersion // identifies this instance's sources and sinks
	// tableTopics has the latest descriptions of the topics with Source.FeedsStoredTable, once there are any.
	tableTopics map[string]cluster.Description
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
	inputProgress // what the task has told of its unprocessed records and of a bounded run
	offset        moldau.Offset
	time          moldau.Timestamp
	entries       entries // the named values in the offset metadata

	// For a partition of an input topic:
	quietSince time.Time        // since when it has been seen unchanged
	advancedTo moldau.Timestamp // the watermark that Config.AdvanceWhenIdle had reached by then
	quiet      time.Duration    // how long it has had no records, including before a bounded run
	idle       bool             // it has ended or timed out, and does not hold back the watermark
	missed     clockJump        // the event time that the watermark passed during its last idleness that has ended
	// hasTimedOut is set if it is idle, or would be without the applications that write it.
	hasTimedOut bool
	// upstreamLimit bounds the watermark even while the partition is idle: an application that writes it has
	// got only that far. It is maxTimestamp if there is no such bound.
	upstreamLimit moldau.Timestamp
}

// hasEnd reports whether the partition's leader has responded to the poll. If it has not, the
// poller sets the high watermark to maxOffset.
func (p partitionProgress) hasEnd() bool { return p.HighWatermark != maxOffset }

func newProgressSnapshot(now time.Time, sources []trackedSource, offsets []committedOffset,
	bounds []cluster.Bounds) *progressSnapshot {
	s := &progressSnapshot{
		at:         now,
		sources:    sources,
		partitions: make(map[moldau.TopicPartition]partitionProgress, len(bounds)),
	}
	s.highestEntries = sync.OnceValue(s.findHighestEntries) // most topologies never ask
	for _, b := range bounds {
		s.partitions[b.TopicPartition] = partitionProgress{
			Bounds:        b,
			inputProgress: noProgress(),
			offset:        b.LogStart,
			time:          moldau.NoTimestamp,
		}
	}
	for _, o := range offsets {
		p, ok := s.partitions[o.TopicPartition]
		if !ok {
			continue
		}
		p.offset = max(o.Offset, p.LogStart) // deleted records are not waited for
		p.time = o.time
		p.entries = o.entries
		p.inputProgress = o.progress
		s.partitions[o.TopicPartition] = p
	}
	return s
}

func (s *progressSnapshot) findHighestEntries() map[int]entries {
	bySub := make(map[int]entries)
	for _, source := range s.sources {
		if bySub[source.sub] == nil {
			bySub[source.sub] = make(entries)
		}
		highest := bySub[source.sub]
		for _, p := range source.partitions {
			for name, at := range s.partitions[p].entries {
				highest[name] = max(highest.get(name), at)
			}
		}
	}
	return bySub
}

// hasSameProgress reports whether no task has committed anything new between two snapshots.
func (s *progressSnapshot) hasSameProgress(other *progressSnapshot) bool {
	return maps.EqualFunc(s.partitions, other.partitions, func(a, b partitionProgress) bool {
		return a.offset == b.offset && a.inputProgress.equal(b.inputProgress) && maps.Equal(a.entries, b.entries)
	})
}

// hasAllEnds reports whether the leaders of all partitions have responded.
func (s *progressSnapshot) hasAllEnds() bool {
	for _, p := range s.partitions {
		if !p.hasEnd() {
			return false
		}
	}
	return true
}

// hasOutage reports whether a partition cannot be read, or an input partition cannot be written.
func (s *progressSnapshot) hasOutage() bool { return s.hasWriteOutage || !s.hasAllEnds() }

// publishesProgress reports whether other tasks depend on the progress that the source's tasks
// commit. They do if it feeds a repartition topic that is read in timestamp order, or is sorted.
func (s Source) publishesProgress() bool {
	return s.Flow.Sort != nil || s.Flow.FeedsOrdered
}

// partitionsOf yields the partitions of the given sources.
func (s *progressSnapshot) partitionsOf(flows []*Flow) iter.Seq[moldau.TopicPartition] {
	return func(yield func(moldau.TopicPartition) bool) {
		for _, source := range s.sources {
			if !slices.Contains(flows, source.Flow) {
				continue
			}
			for _, p := range source.partitions {
				if !yield(p) {
					return
				}
			}
		}
	}
}

// hasUnreadRecords reports whether a partition of the sources has records beyond its committed offset.
func (s *progressSnapshot) hasUnreadRecords(sources []*Flow) bool {
	for id := range s.partitionsOf(sources) {
		if p := s.partitions[id]; p.offset < p.LastStable {
			return true
		}
	}
	return false
}

// A cut is the input of the application that existed at one moment. A partition is exhausted when
// it has no more records that result from this input. An exhausted partition does not delay the
// records of the cut, even if it has since received more: those were appended later, and are taken
// to be later in event time too. So neither an idle partition, nor one that keeps receiving old
// timestamps, stops the others.
//
// The poller keeps cuts of several ages, because a busy partition is never exhausted for the newest
// one. There are cutLevels of them, and the one at level n is replaced after 4^n polls.
type cut struct {
	sequence int64 // higher for a newer cut
	at       time.Time
	offsets  map[moldau.TopicPartition]moldau.Offset // records below these offsets belong to the cut
}

const cutLevels = 8

// cutProgress is the progress of a cut in one snapshot.
type cutProgress struct {
	*cut
	// inputEnds has the offset at which each partition of an input topic is exhausted. It is nil
	// until Config.MaxTaskIdle has passed.
	inputEnds map[moldau.TopicPartition]moldau.Offset
	sorts     map[int]sortProgress // of the snapshot that has set inputEnds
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
	polls        int // since inputEnds was set
	inputEnds    map[moldau.TopicPartition]moldau.Offset
	sorts        map[int]sortProgress
	wasEvaluated bool
	// repartitionEnds has the offset at which a repartition partition is exhausted. It is set once
	// all the topic's feeders are.
	repartitionEnds map[moldau.TopicPartition]moldau.Offset
}

func newCutTracker(s *progressSnapshot, sequence int64) *cutTracker {
	c := &cut{sequence: sequence, at: s.at, offsets: make(map[moldau.TopicPartition]moldau.Offset, len(s.partitions))}
	for id, p := range s.partitions {
		if p.hasEnd() {
			c.offsets[id] = p.HighWatermark
		}
	}
	return &cutTracker{cut: c, repartitionEnds: make(map[moldau.TopicPartition]moldau.Offset)}
}

// evaluate computes the progress of the cut.
func (c *cutTracker) evaluate(s *progressSnapshot, maxTaskIdle time.Duration) cutProgress {
	// A poll fetches the release times before the high watermarks, so only those of the next one cover the cut.
	awaitsReleaseTimes := len(s.sorts) > 0 && !c.wasEvaluated
	c.wasEvaluated = true
	if c.inputEnds == nil && s.at.Sub(c.at) >= maxTaskIdle && !awaitsReleaseTimes {
		c.sorts = s.sorts
		// The ends are last stable offsets, so that an open transaction of another application does
		// not make the tasks wait. They were fetched after the high watermarks in c.offsets. So
		// they cover each committed record that was appended before a record of the cut.
		c.inputEnds = make(map[moldau.TopicPartition]moldau.Offset, len(s.partitions))
		for p, at := range s.partitions {
			c.inputEnds[p] = at.LastStable
		}
	}
	if c.inputEnds != nil {
		c.polls++
	}
	return cutProgress{cut: c.cut, inputEnds: c.inputEnds, sorts: c.sorts, bounds: c.laneBounds(s, s.run)}
}

// laneBounds returns cutProgress.bounds. It visits the sources by rank, so feeders come first.
func (c *cutTracker) laneBounds(s *progressSnapshot, run int64) map[*Flow][]moldau.Timestamp {
	bounds := make(map[*Flow][]moldau.Timestamp)
	// pending has the lowest timestamp that each partition may still deliver to its task.
	pending := make(map[moldau.TopicPartition]moldau.Timestamp, len(s.partitions))
	for _, source := range s.sources {
		// If no result depends on the order of its records, a source is not waited for.
		if !source.Flow.Ordered {
			continue
		}
		var lanes []moldau.Timestamp
		upstream := maxTimestamp
		for p := range s.partitionsOf(source.Flow.Feeders) {
			lane := int(p.Partition)
			for len(lanes) <= lane {
				lanes = append(lanes, maxTimestamp)
			}
			lanes[lane] = min(lanes[lane], pending[p])
			upstream = min(upstream, pending[p])
		}
		bounds[source.Flow] = lanes
		for _, p := range source.partitions {
			switch {
			case source.Internal:
				pending[p] = c.pendingRepartitioned(s.partitions[p], upstream)
			case source.Flow.Sort != nil:
				pending[p] = c.pendingSorted(s.partitions[p], source.Flow, run)
			default:
				pending[p] = c.pendingInput(s.partitions[p], run)
			}
		}
	}
	return bounds
}

// deriveLaneFloors sets s.laneFloors. They are the bounds of a cut whose input never ends.
func (s *progressSnapshot) deriveLaneFloors() {
	endless := cutTracker{repartitionEnds: make(map[moldau.TopicPartition]moldau.Offset)}
	s.laneFloors = endless.laneBounds(s, 0 /* run */)
}

// pendingInput returns the lowest timestamp that a partition of an input topic may still deliver to
// its task, or maxTimestamp if it is exhausted.
func (c *cutTracker) pendingInput(p partitionProgress, run int64) moldau.Timestamp {
	end, known := c.inputEnds[p.TopicPartition]
	// If the log was truncated after the cut, end may never be reached.
	isExhausted := known && p.offset >= min(end, p.HighWatermark)
	isAtRunEnd := run != 0 && p.run.number == run && p.offset >= p.run.end
	switch {
	case isExhausted || isAtRunEnd:
		return maxTimestamp
	case p.head != maxTimestamp:
		return p.head // the oldest record that the task has decoded
	}
	return p.floor // the time from which the task expects further records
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
	case p.offset >= p.HighWatermark: // all that exists is processed
		return upstream
	case p.scanned >= p.HighWatermark: // the task had seen the next record of every lane
		return min(upstream, p.head)
	}
	return min(upstream, p.head, p.floor)
}
