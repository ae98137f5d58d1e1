package taskrunner

import (
	"context"
	"slices"

	"github.com/moldau/moldau"
)

// Dead letters count as the records of an ordinary producer. The watermark in their headers is a second
// limit. It may stall, because the writer has no more failures, or because it waits for the reader, as when
// that retries them. After the idle timeout, the reader therefore replaces it by the time of the writer's
// unprocessed input, which it polls. That cannot deadlock, because no watermark keeps a task from
// processing its input. Without such input, or without the permission to see it, there is no limit.
// Nor is there while the writer's group has no members, because a job may not run again for long.

// followDeadLetterWriters adds the writers to u.sinks, without their backlogs. applications is the result of
// deadLetterWritersAmong.
func (u *upstreamPoll) followDeadLetterWriters(ctx context.Context, applications map[string]string) []backlogRequest {
	var requests []backlogRequest
	for name, application := range applications {
		offsets := u.offsetsOf(ctx, application)
		if offsets.isEmpty || isPermanentError(ctx, offsets.err) {
			continue
		}
		u.sinks[name] = upstreamProgress{watermark: moldau.NoTimestamp}
		requests = append(requests, backlogRequest{
			name:         name,
			application:  application,
			offsets:      offsets,
			inputs:       offsets.current,
			needsMembers: true,
		})
	}
	return requests
}

// deadLetterWritersAmong returns the applications that write dead letters to the topics, by their names as
// writers. A header has only a hash of the application's ID.
func (w *writerSearch) deadLetterWritersAmong(writers map[string]topicWriters) map[string]string {
	found := make(map[string]string)
	for _, ofTopic := range writers {
		for name := range ofTopic.ofDeadLetters {
			if application, ok := w.byDeadLetterName[name]; ok {
				found[name] = application
			}
		}
	}
	return found
}

// deadLetterLimit returns the time from which a writer may have dead letters beyond the end offsets of s. It
// returns maxTimestamp unless that is behind the time of the partition.
func (c *sourceClock) deadLetterLimit(name string, s *progressSnapshot) moldau.Timestamp {
	if limit := s.backlogTime(name); limit < c.highestTime() {
		return limit
	}
	return maxTimestamp
}

// followDeadLetterWriter takes the watermark from the header of a dead letter.
func (t *Task) followDeadLetterWriter(in *Input, name string, watermark moldau.Timestamp) {
	now := t.worker.now
	reached := in.confirmedTime()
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
		writer.heardAt = now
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

// releaseDeadLetterWriters raises the writers that were last heard by heardBy to the time of their unprocessed
// input. It removes those that have none, or keep up with it and hold nothing back. The task must have
// processed p up to its end offset in s.
func (t *Task) releaseDeadLetterWriters(p *inputPartition, s *progressSnapshot, heardBy moldau.Timestamp) {
	writers := s.writers[p.queue.Topic]
	highest := p.clock.highestTime()
	p.clock.producers = slices.DeleteFunc(p.clock.producers, func(producer *producerTime) bool {
		// The poll may have been too early to know the writer.
		isKnown := (producer.isOmitted || writers.ofDeadLetters[producer.name]) && !writers.awaitsSearch
		if !producer.writesDeadLetters() || producer.heardAt > heardBy || !isKnown {
			return false
		}
		limit := s.backlogTime(producer.name)
		if limit == maxTimestamp || (limit >= highest && s.keepsUp(producer.name)) {
			p.clock.absentWriters[absentWriterEntry(producer.name)] = maxTimestamp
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
