package taskrunner

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// progressPollInterval is the minimum time between polls while a task waits for other instances.
const progressPollInterval = 250 * time.Millisecond

// maxIdleHold is roughly how long an input that is caught up can hold back the watermark. Such an
// input gets few records, or only records with old timestamps.
const maxIdleHold = time.Second

// progressPoller derives the event-time progress of all tasks of the application from the group's
// committed offsets. Instances exchange no messages for this.
type progressPoller struct {
	instance *Instance
	wake     chan struct{} // a task needs a new snapshot
	latest   atomic.Pointer[progressSnapshot]
	past     *progressSnapshot // at least maxIdleHold old; nil at first
	next     *progressSnapshot // becomes past when it is old enough
}

// progressSnapshot is the result of one poll. Records that are appended to a repartition topic
// after the snapshot are no older than the progress of the topic's writers.
type progressSnapshot struct {
	at             time.Time
	soleOwnerSince int32 // copied from the instance before the poll
	partitions     map[moldau.TopicPartition]partitionProgress
	topics         map[string]progress
	high           moldau.Timestamp // the highest partition time
}

// partitionProgress is a task's committed position in one input partition.
type partitionProgress struct {
	cluster.Bounds
	offset    moldau.Offset    // -1 if none is committed
	time      moldau.Timestamp // partition time at offset
	watermark moldau.Timestamp // of the task; maxTimestamp if it holds no clock back
}

// progress is the event-time range of the tasks that write a topic.
type progress struct {
	low  moldau.Timestamp // time of the slowest writer with pending input, or maxTimestamp
	high moldau.Timestamp // time of the fastest writer
}

// run polls on demand until ctx is done.
func (s *progressPoller) run(ctx context.Context) error {
	logged := false
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.wake:
		}
		err := s.poll(ctx, time.Now())
		if err != nil && !cluster.IsRetriable(err) && ctx.Err() == nil && !logged {
			logged = true
			s.instance.log("cannot determine the progress of other instances; windows stay open until it is known", err)
		}
		if sleep(ctx, progressPollInterval) != nil {
			return nil
		}
	}
}

// poll takes a snapshot. It fetches the offsets before the partition bounds, so that the bounds
// cover all output of the commits that it saw.
func (s *progressPoller) poll(ctx context.Context, now time.Time) error {
	i := s.instance
	snapshot := &progressSnapshot{at: now, soleOwnerSince: i.soleOwnerSince.Load(), partitions: make(map[moldau.TopicPartition]partitionProgress), topics: make(map[string]progress), high: moldau.NoTimestamp}
	offsets, err := i.cluster.AllOffsets(ctx, i.config.Application)
	if err != nil {
		return err
	}
	bounds, err := i.cluster.Bounds(ctx, i.inputs(i.allTasks()))
	if err != nil {
		return err
	}
	for _, b := range bounds {
		snapshot.partitions[b.TopicPartition] = partitionProgress{Bounds: b, offset: -1, time: moldau.NoTimestamp, watermark: maxTimestamp}
	}
	for _, o := range offsets {
		at, ok := snapshot.partitions[o.TopicPartition]
		if !ok {
			continue
		}
		at.offset = o.Offset
		at.time = decodeMetadata(o.Metadata, func(name string, value moldau.Timestamp) {
			if name == watermarkEntry {
				at.watermark = value
			}
		})
		snapshot.partitions[o.TopicPartition], snapshot.high = at, max(snapshot.high, at.time)
	}
	if s.next != nil && now.Sub(s.next.at) >= maxIdleHold {
		s.past, s.next = s.next, nil
	}
	if s.next == nil {
		s.next = snapshot
	}
	snapshot.computeTopicProgress(i, s.past)
	s.latest.Store(snapshot)
	return nil
}

// subProgress is the progress of the tasks of one sub-topology.
type subProgress struct {
	progress
	lowWithoutWatermarks moldau.Timestamp // low, ignoring these tasks' own watermarks
}

// computeTopicProgress fills in s.topics. A writer has pending input if it or any upstream task has
// unprocessed records.
func (s *progressSnapshot) computeTopicProgress(i *Instance, past *progressSnapshot) {
	stages := make([]subProgress, len(i.plan.Subs))
	for n := range stages {
		stages[n] = subProgress{progress{maxTimestamp, moldau.NoTimestamp}, maxTimestamp}
	}
	for _, t := range i.allTasks() {
		at := &stages[t.Sub]
		for _, source := range i.plan.Subs[t.Sub].Sources {
			for _, topic := range i.topicsOf(source) {
				if p, ok := s.partitions[moldau.TopicPartition{Topic: topic, Partition: t.Partition}]; ok {
					pending := p.pendingTime(source, past)
					at.high, at.lowWithoutWatermarks, at.low = max(at.high, p.time), min(at.lowWithoutWatermarks, pending), min(at.low, pending, p.watermark)
				}
			}
		}
	}
	for range i.plan.Subs { // one pass per sub-topology covers the longest path
		for _, reader := range i.plan.Subs {
			for _, source := range reader.Sources {
				if !source.Internal {
					continue
				}
				s.topics[source.Topic] = s.writerProgress(i.plan, source, stages)
			}
		}
	}
}

// pendingTime returns the time from which the partition may still deliver records to its task, or
// maxTimestamp if it has been consumed completely.
func (at partitionProgress) pendingTime(source Source, past *progressSnapshot) moldau.Timestamp {
	offset := at.offset
	if offset < 0 {
		if source.Latest {
			return maxTimestamp
		}
		offset = at.LogStart
	}
	switch {
	case offset >= at.HighWatermark: // the high watermark, because open transactions may still commit
		return maxTimestamp
	case !source.Internal && past != nil && offset >= past.partitions[at.TopicPartition].LastStable:
		return max(at.time, past.high)
	}
	return at.time
}

// writerProgress returns the progress of the sub-topologies that write source. It uses the upstream
// results so far, which later passes refine.
func (s *progressSnapshot) writerProgress(plan *Plan, source Source, stages []subProgress) progress {
	p := progress{maxTimestamp, moldau.NoTimestamp}
	for n := range plan.Subs {
		writer := &plan.Subs[n]
		if !writer.WritesTo(source) {
			continue
		}
		low := stages[n].low
		if plan.reaches(source, n) { // in a cycle, the tasks would wait for their own watermark
			low = stages[n].lowWithoutWatermarks
		}
		for _, upstream := range writer.Sources {
			if known, ok := s.topics[upstream.Topic]; ok && upstream.Internal {
				low = min(low, known.low)
			}
		}
		if low != maxTimestamp {
			p.low = min(p.low, low-writer.RepartitionSinks[source.Topic])
		}
		p.high = max(p.high, stages[n].high)
	}
	return p
}

// upstreamProgress returns the combined progress of the writers of t's repartition inputs. high is
// at least t's own committed partition time.
func (s *progressSnapshot) upstreamProgress(t *Task) (p progress) {
	p = progress{maxTimestamp, moldau.NoTimestamp}
	for _, in := range t.inputs {
		if in.source.Internal {
			p.low, p.high = min(p.low, s.topics[in.source.Topic].low), max(p.high, s.topics[in.source.Topic].high)
		}
		p.high = max(p.high, s.partitions[in.queue.TopicPartition].time)
	}
	return p
}

// reaches reports whether records from source flow to sub-topology to, directly or indirectly.
func (p *Plan) reaches(source Source, to int) bool {
	seen := make(map[int]bool)
	var from func(Source) bool
	from = func(source Source) bool {
		for n := range p.Subs {
			if seen[n] || !slices.Contains(p.Subs[n].Sources, source) {
				continue
			}
			if seen[n] = true; n == to {
				return true
			}
			for _, sub := range p.Subs {
				if slices.ContainsFunc(sub.Sources, func(next Source) bool { return p.Subs[n].WritesTo(next) && from(next) }) {
					return true
				}
			}
		}
		return false
	}
	return from(source)
}
