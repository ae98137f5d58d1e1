package taskrunner

import (
	"context"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// Dead letters count as the records of an ordinary producer. The watermark in their headers is a second
// limit. It may stall, because the writer has no more failures, or because it waits for the reader, as when
// that retries them. After the idle timeout, the reader therefore replaces it by the time of the writer's
// unprocessed input, which it polls. That cannot deadlock, because no watermark keeps a task from
// processing its input. Without such input, or without the permission to see it, there is no limit.

// deadLetterBacklog has the time from which a writer of dead letters has unprocessed input, or maxTimestamp.
// It comes from the last records that the writer has processed.
type deadLetterBacklog struct {
	from moldau.Timestamp
	// withoutSkipping omits the partitions whose records are being skipped, and whose time therefore stands
	// still. It is for a writer that keeps up with its input.
	withoutSkipping moldau.Timestamp
}

// followDeadLetterWriters adds the writers to u.sinks. applications is the result of deadLetterWritersAmong.
func (u *upstreamPoll) followDeadLetterWriters(ctx context.Context, applications map[string]string) {
	for name, application := range applications {
		if progress, ok := u.progressOfDeadLetters(ctx, u.offsetsOf(ctx, application)); ok {
			u.sinks[name] = progress
		}
	}
}

// deadLetterWritersAmong returns the applications that write dead letters to the topics, by their names as
// writers. A header has only a hash of the application's ID.
func (w *writerSearch) deadLetterWritersAmong(writers map[string]topicWriters) map[string]string {
	found := make(map[string]string)
	for _, ofTopic := range writers {
		for _, name := range ofTopic.ofDeadLetters {
			if application, ok := w.byDeadLetterName[name]; ok {
				found[name] = application
			}
		}
	}
	return found
}

// progressOfDeadLetters returns false if the application's input cannot be seen.
func (u *upstreamPoll) progressOfDeadLetters(ctx context.Context, offsets upstreamOffsets) (upstreamProgress, bool) {
	unknown := upstreamProgress{
		watermark: moldau.NoTimestamp,
		backlog:   deadLetterBacklog{from: moldau.NoTimestamp, withoutSkipping: moldau.NoTimestamp},
	}
	if offsets.err != nil {
		return unknown, !isPermanentError(ctx, offsets.err)
	}
	if len(offsets.current) == 0 || !offsets.isComplete {
		return unknown, len(offsets.current) > 0
	}
	inputs, err := u.fetchInputs(ctx, offsets.current)
	if err != nil {
		return unknown, !isPermanentError(ctx, err)
	}
	now := moldau.Timestamp(inputs.polledAt.UnixMilli())
	backlog := deadLetterBacklog{from: maxTimestamp, withoutSkipping: maxTimestamp}
	for _, o := range offsets.current {
		hasBacklog := inputs.positions[o.TopicPartition] < inputs.ends[o.TopicPartition]
		// A partition in which a bounded run has just found records is not idle either.
		activeAt, isBounded := o.entries[activeAtEntry]
		isActive := isBounded && saturate.Millis(now-activeAt) < u.instance.config.IdleTimeout
		if !hasBacklog && !isActive {
			continue
		}
		backlog.from = min(backlog.from, o.progress.floor)
		if _, isSkipping := o.entries[emptySinceEntry]; !isSkipping {
			backlog.withoutSkipping = min(backlog.withoutSkipping, o.progress.floor)
		}
	}
	return upstreamProgress{watermark: moldau.NoTimestamp, inputs: inputs, backlog: backlog}, true
}

// deadLetterLimit returns the time from which a writer may have dead letters beyond the end offsets of s, or
// maxTimestamp.
func (s *progressSnapshot) deadLetterLimit(name string) moldau.Timestamp {
	upstream, isPolled := s.upstream[name]
	switch {
	case !isPolled:
		return maxTimestamp
	case s.at.Sub(upstream.keptUpAt) < maxObservationGap:
		return upstream.backlog.withoutSkipping
	}
	return upstream.backlog.from
}

// deadLetterLimitOf returns the lowest limit among the writers of a topic.
func (s *progressSnapshot) deadLetterLimitOf(topic string) moldau.Timestamp {
	lowest := maxTimestamp
	if s.writers[topic].hasAppendTime {
		return lowest
	}
	for _, name := range s.writers[topic].ofDeadLetters {
		lowest = min(lowest, s.deadLetterLimit(name))
	}
	return lowest
}

// followDeadLetterWriter takes the watermark from the header of a dead letter.
func (t *Task) followDeadLetterWriter(in *Input, name string, watermark moldau.Timestamp) {
	now := t.worker.now
	reached := in.times().confirmed
	in.clock.current = in.producer(ordinaryProducers, now)
	isOwn := name == deadLetterWriterName(t.worker.instance.config.Application) // it would wait for itself
	if isOwn || in.readsAppendTime() {
		return
	}
	writer := in.clock.findProducer(name)
	if writer == nil { // a writer that was forgotten must not take back the time that this has released
		in.producer(name, now).confirmed = max(watermark, reached)
	} else if watermark > writer.confirmed {
		writer.confirmed = watermark
		writer.hear(now)
	}
}

// addLaggingDeadLetterWriters makes the writers whose limit is behind the time of p its producers. The limit
// then lasts until the task has read their dead letters.
func (t *Task) addLaggingDeadLetterWriters(p *inputPartition, s *progressSnapshot) {
	for _, name := range s.writers[p.queue.Topic].ofDeadLetters {
		limit := s.deadLetterLimit(name)
		if p.clock.findProducer(name) == nil && limit < p.clock.highestTime() {
			p.producer(name, t.worker.now).confirmed = limit
			t.commitNeeded = true
		}
	}
}

// highestTime returns the highest time of the producers other than writers of dead letters.
func (c *sourceClock) highestTime() moldau.Timestamp {
	highest := moldau.NoTimestamp
	for _, producer := range c.producers {
		if !producer.writesDeadLetters() {
			highest = max(highest, producer.confirmed, producer.last)
		}
	}
	return highest
}

// releaseDeadLetterWriters raises the writers that were last heard by heardBy to their limits, and removes
// those that then hold nothing back. The task must have processed p up to its end offset in s.
func (t *Task) releaseDeadLetterWriters(p *inputPartition, s *progressSnapshot, heardBy moldau.Timestamp) {
	highest := p.clock.highestTime()
	p.clock.producers = slices.DeleteFunc(p.clock.producers, func(producer *producerTime) bool {
		// The poll may have been too early to know the writer.
		isKnown := producer.isOmitted || slices.Contains(s.writers[p.queue.Topic].ofDeadLetters, producer.name)
		if !producer.writesDeadLetters() || producer.heardAt > heardBy || !isKnown {
			return false
		}
		limit := s.deadLetterLimit(producer.name)
		if limit >= highest {
			p.clock.idleWriters[idleWriterEntry(producer.name)] = producer.confirmed
			t.commitNeeded = true
			return true
		}
		if limit > producer.confirmed {
			producer.confirmed = limit
			t.commitNeeded = true
		}
		return false
	})
}

// releaseStalledDeadLetterWriters releases those whose watermarks have not advanced for the idle timeout. A
// bounded run is usually shorter than that, so it releases all at its end.
func (t *Task) releaseStalledDeadLetterWriters(p *inputPartition, s *progressSnapshot) {
	heardBy := t.worker.now - moldau.Timestamp(p.clock.config.IdleTimeout.Milliseconds())
	if p.run.number != 0 && p.isAtEnd() {
		t.releaseDeadLetterWriters(p, s, maxTimestamp)
	} else if moldau.Timestamp(s.noOutageSince.UnixMilli()) <= heardBy {
		t.releaseDeadLetterWriters(p, s, heardBy)
	}
}
