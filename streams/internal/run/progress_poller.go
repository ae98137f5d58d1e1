package run

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// progressPollInterval is how often a process asks how far others are, while one of its tasks waits for them.
const progressPollInterval = 250 * time.Millisecond

// maxIdleHold is about how long an input can hold others back that is read as it comes: few records come to it, or all of them are old.
const maxIdleHold = time.Second

// progressPoller finds out how far the tasks of the application are, by what the group has committed: nobody sends anything for that.
type progressPoller struct {
	instance *Instance
	wake     chan struct{} // a task waits for news
	latest   atomic.Pointer[progressSnapshot]
	past     *progressSnapshot // older than holdMax, if there is one
	next     *progressSnapshot // that is to be past
}

// progressSnapshot is what was known at a moment. What comes to an internal topic behind its end is no older than the progress of those that write it.
type progressSnapshot struct {
	at             time.Time
	soleOwnerSince int32 // as the instance had it
	partitions     map[moldau.TopicPartition]partitionProgress
	topics         map[string]progress
	high           moldau.Timestamp // of all places
}

// partitionProgress is where a task is in a partition, by what it has committed.
type partitionProgress struct {
	cluster.Bounds
	offset    moldau.Offset    // -1 where it has not committed yet
	time      moldau.Timestamp // the highest until there
	watermark moldau.Timestamp // of the task; never where nothing waits for it
}

// progress is how far those are that write a topic.
type progress struct {
	low  moldau.Timestamp // where the last of those is that have more; never where nobody has
	high moldau.Timestamp // where the first is
}

// run makes surveys whenever somebody wants one, until ctx ends.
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
			s.instance.log("how far other processes are is not known, and windows stay open meanwhile", err)
		}
		if sleep(ctx, progressPollInterval) != nil {
			return nil
		}
	}
}

// poll asks for the offsets first and for the ends after that: whatever a task had written when it committed lies before them.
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
		snapshot.partitions[b.TopicPartition] = partitionProgress{Bounds: b, offset: -1, time: moldau.NoTimestamp, watermark: never}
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

// subProgress is how far the tasks of a sub-topology are.
type subProgress struct {
	progress
	lowWithoutWatermarks moldau.Timestamp // low as it were if these had no watermarks
}

// computeTopicProgress finds the progress of those that write each internal topic. They have more where there is more to read for them, or for those before them.
func (s *progressSnapshot) computeTopicProgress(i *Instance, past *progressSnapshot) {
	stages := make([]subProgress, len(i.plan.Subs))
	for n := range stages {
		stages[n] = subProgress{progress{never, moldau.NoTimestamp}, never}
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
	for range i.plan.Subs { // so long may the way be to the last one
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

// pendingTime is the time from which on there may be more for a task in a partition, and never where there is nothing.
func (at partitionProgress) pendingTime(source Source, past *progressSnapshot) moldau.Timestamp {
	offset := at.offset
	if offset < 0 {
		if source.Latest {
			return never
		}
		offset = at.LogStart
	}
	switch {
	case offset >= at.HighWatermark: // what is undecided may count
		return never
	case !source.Internal && past != nil && offset >= past.partitions[at.TopicPartition].LastStable:
		return max(at.time, past.high)
	}
	return at.time
}

// writerProgress is the progress of those that write what a source reads, whose own sources are measured already, or are in the next round.
func (s *progressSnapshot) writerProgress(plan *Plan, source Source, stages []subProgress) progress {
	p := progress{never, moldau.NoTimestamp}
	for n := range plan.Subs {
		writer := &plan.Subs[n]
		if !writer.WritesTo(source) {
			continue
		}
		low := stages[n].low
		if plan.reaches(source, n) { // else they would wait for themselves
			low = stages[n].lowWithoutWatermarks
		}
		for _, upstream := range writer.Sources {
			if known, ok := s.topics[upstream.Topic]; ok && upstream.Internal {
				low = min(low, known.low)
			}
		}
		if low != never {
			p.low = min(p.low, low-writer.RepartitionSinks[source.Topic])
		}
		p.high = max(p.high, stages[n].high)
	}
	return p
}

// upstreamProgress is the progress of all that write what a task reads. high is no less than what the task had seen.
func (s *progressSnapshot) upstreamProgress(t *Task) (p progress) {
	p = progress{never, moldau.NoTimestamp}
	for _, in := range t.inputs {
		if in.source.Internal {
			p.low, p.high = min(p.low, s.topics[in.source.Topic].low), max(p.high, s.topics[in.source.Topic].high)
		}
		p.high = max(p.high, s.partitions[in.queue.TopicPartition].time)
	}
	return p
}

// reaches reports whether what a source reads comes to a sub-topology, at once or through others.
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
