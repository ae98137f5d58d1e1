package taskrunner

import (
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// An upstream application may write to any partition of its output topic at any time, so it is a producer
// of all of them, whether it has written there or not (docs/adr/0088):
//  1. Each poll collects the writers of a topic from the offsets of all its partitions, and from the
//     search of the other groups (writer_search.go).
//  2. A task adds those that its partition lacks. Until it has committed that, the partition has no time.
//  3. The task removes a writer that has been idle, and commits the watermark at which it did so. It adds
//     that writer again when it has more to write.

const (
	// idleWriterEntryPrefix and the hash of a writer's name are the entry for step 3.
	idleWriterEntryPrefix = partitionEntryPrefix + "z"
	// appendTimeEntry marks a partition whose last batch had the broker's timestamps.
	appendTimeEntry = partitionEntryPrefix + "t"
	// maxIdleWriters is the number of those entries from which a task drops the ones of unknown writers.
	maxIdleWriters = 8
)

// idleWriterEntry keeps the short name of a writer of dead letters, which no search would find again.
func idleWriterEntry(name string) string {
	if isDeadLetterWriter(name) {
		return idleWriterEntryPrefix + name
	}
	return hashedEntry(idleWriterEntryPrefix, name)
}

// topicWriters has the upstream sinks that count in all partitions of an input topic.
type topicWriters struct {
	sinks []upstreamSink
	// ofDeadLetters has the names of those that have written dead letters to it.
	ofDeadLetters []string
	// hasAppendTime is set if the broker replaces the timestamps that are read. No sink counts then.
	hasAppendTime bool
}

// collectWriters returns the writers of the input topics, given the offsets of this application.
func (pp *progressPoller) collectWriters(sources []trackedSource, own []committedOffset) map[string]topicWriters {
	all := make(map[string]topicWriters)
	for _, source := range sources {
		for _, id := range source.partitions {
			if !source.Internal && id.Partition == 0 {
				all[id.Topic] = topicWriters{sinks: slices.Clone(pp.search.found[topicHash(id.Topic)])}
			}
		}
	}
	for _, o := range own {
		writers, isInput := all[o.Topic]
		if !isInput {
			continue
		}
		for name := range o.entries.withPrefix(producerEntryPrefix) {
			sink, isSink := parseUpstreamSink(name)
			if isSink && !slices.Contains(writers.sinks, sink) {
				writers.sinks = append(writers.sinks, sink)
			}
		}
		for _, prefix := range []string{producerEntryPrefix, idleWriterEntryPrefix} {
			for name := range o.entries.withPrefix(prefix) {
				if isDeadLetterWriter(name) && !slices.Contains(writers.ofDeadLetters, name) {
					writers.ofDeadLetters = append(writers.ofDeadLetters, name)
				}
			}
		}
		_, hasAppendTime := o.entries[appendTimeEntry]
		writers.hasAppendTime = writers.hasAppendTime || hasAppendTime
		all[o.Topic] = writers
	}
	for topic, writers := range all {
		// The watermark of a writer in a loop waits for this application, so it counts only where it writes.
		writers.sinks = slices.DeleteFunc(writers.sinks, func(sink upstreamSink) bool {
			return writers.hasAppendTime || pp.search.inLoop[sink]
		})
		all[topic] = writers
	}
	return all
}

// logNewWriters names the applications for which the watermark waits. previous may be nil.
func (i *Instance) logNewWriters(previous, next *progressSnapshot) {
	for topic, writers := range next.writers {
		for _, sink := range writers.sinks {
			if previous == nil || !slices.Contains(previous.writers[topic].sinks, sink) {
				i.log("following the watermark of an upstream application", nil,
					"topic", topic, "upstream", sink.application)
			}
		}
	}
}

// missingWriters returns the writers that must be added to a partition of source. find returns an entry of
// that partition.
func (s *progressSnapshot) missingWriters(
	topic string, source *Flow, find func(name string) (moldau.Timestamp, bool),
) (missing []upstreamSink) {
	for _, sink := range s.writers[topic].sinks {
		name := sink.String()
		upstream := s.upstream[name]
		if _, isPresent := find(producerEntryPrefix + name); isPresent {
			continue
		}
		if reached, wasIdle := find(idleWriterEntry(name)); wasIdle && !upstream.hasOutputBeyond(reached) {
			continue
		}
		// Only the writer's group could tell that a partition without its records need not be awaited.
		if upstream.isDenied && sink.mayChangeTimestampsFor(source) {
			continue
		}
		missing = append(missing, sink)
	}
	return missing
}

// lacksWriters reports whether the task of p has yet to commit a writer of its topic.
func (s *progressSnapshot) lacksWriters(p partitionProgress, source *Flow) bool {
	if _, isIncomplete := p.entries[omittedWritersEntry]; isIncomplete {
		return false
	}
	find := func(name string) (moldau.Timestamp, bool) {
		at, ok := p.entries[name]
		return at, ok
	}
	return len(s.missingWriters(p.Topic, source, find)) > 0
}

// addMissingWriters makes the writers of the topic producers of p.
func (t *Task) addMissingWriters(p *inputPartition, s *progressSnapshot) {
	writers := s.writers[p.queue.Topic]
	hasNoRecord := p.time == moldau.NoTimestamp
	if p.readsAppendTime() || (writers.hasAppendTime && hasNoRecord) {
		isApplication := func(producer *producerTime) bool { return producer.name != ordinaryProducers }
		if slices.ContainsFunc(p.clock.producers, isApplication) {
			p.clock.producers = slices.DeleteFunc(p.clock.producers, isApplication)
			t.commitNeeded = true
		}
		return
	}
	find := func(name string) (moldau.Timestamp, bool) {
		at, wasIdle := p.clock.idleWriters[name]
		isNamed := func(producer *producerTime) bool { return producerEntryPrefix+producer.name == name }
		return at, wasIdle || slices.ContainsFunc(p.clock.producers, isNamed)
	}
	for _, sink := range s.missingWriters(p.queue.Topic, p.source.Flow, find) {
		p.upstreamProducer(sink, t.worker.now)
		if hasNoRecord {
			p.clock.markEmpty(t.worker.now)
		}
		t.commitNeeded = true
	}
	t.addLaggingDeadLetterWriters(p, s)
	if len(p.clock.idleWriters) > maxIdleWriters {
		maps.DeleteFunc(p.clock.idleWriters, func(entry string, _ moldau.Timestamp) bool {
			isWriter := func(sink upstreamSink) bool { return idleWriterEntry(sink.String()) == entry }
			_, writesDeadLetters := s.upstream[strings.TrimPrefix(entry, idleWriterEntryPrefix)]
			return !writesDeadLetters && !slices.ContainsFunc(writers.sinks, isWriter)
		})
	}
}

// readsAppendTime reports whether the timestamps of p are the broker's, which are in order.
func (p *inputPartition) readsAppendTime() bool {
	return p.clock.hasAppendTime && !p.source.Flow.ExtractsTimestamps
}

// awaitsFirstRecord reports whether p has had no record, and is not idle yet. Its first producer may then
// be an ordinary one, so it must not follow the upstream applications.
func (t *Task) awaitsFirstRecord(p *inputPartition) bool {
	empty := saturate.Millis(t.worker.now - p.clock.emptySince)
	return p.time == moldau.NoTimestamp && empty < p.clock.config.IdleTimeout
}

// forgetQuietProducers removes the producers that have been quiet for the idle timeout, and that hold
// another one back. It keeps upstream applications that may have more to write. The task must have read all
// of p that is readable.
func (t *Task) forgetQuietProducers(p *inputPartition, s *progressSnapshot) {
	c := &p.clock
	count := len(c.producers)
	// A forgotten application that returns would be mistaken for one of the unknown ones.
	if count < 2 || c.unknownWriters > 0 {
		return
	}
	// Silence counts only while this instance could see all partitions, or across bounded runs.
	observedSince := moldau.Timestamp(s.noOutageSince.UnixMilli())
	if c.config.Bounded && s.hasAllEnds() {
		observedSince = moldau.NoTimestamp
	}
	isQuietAt := func(producer *producerTime, at moldau.Timestamp) bool {
		isBeingRead := producer == c.current && p.lanes[0].ready
		return !isBeingRead && saturate.Millis(at-max(producer.heardAt, observedSince)) >= c.config.IdleTimeout
	}
	highest := moldau.NoTimestamp
	lastHeardAt := moldau.NoTimestamp
	for _, producer := range c.producers {
		highest = max(highest, producer.confirmed, producer.last)
		lastHeardAt = max(lastHeardAt, producer.heardAt)
	}
	c.producers = slices.DeleteFunc(c.producers, func(producer *producerTime) bool {
		upstream, isPolled := s.upstream[producer.name]
		if !producer.isSink() || !isPolled || upstream.hasOutputBeyond(producer.confirmed) {
			return false
		}
		isIdle := producer.confirmed < highest && isQuietAt(producer, t.worker.now)
		// Such a watermark limits the time of the writer's own records, until there are others.
		if producer.mayChangeTimestamps && producer.confirmed != moldau.NoTimestamp {
			isIdle = producer.heardAt < lastHeardAt && isQuietAt(producer, lastHeardAt)
		}
		if isIdle {
			c.idleWriters[idleWriterEntry(producer.name)] = producer.confirmed
		}
		return isIdle
	})
	ordinary := c.findProducer(ordinaryProducers)
	if ordinary != nil && isQuietAt(ordinary, t.worker.now) && c.mayForget(ordinary) {
		c.producers = slices.DeleteFunc(c.producers, func(producer *producerTime) bool { return producer == ordinary })
	}
	t.commitNeeded = t.commitNeeded || len(c.producers) < count
}

// mayForget reports whether the ordinary producers hold an upstream application back. Their time is needed
// if it also tracks dead letters, or records whose timestamps may have changed.
func (c *sourceClock) mayForget(ordinary *producerTime) bool {
	hasRecords := max(ordinary.confirmed, ordinary.last) != moldau.NoTimestamp
	isBehind := false
	for _, producer := range c.producers {
		isTracked := producer.mayChangeTimestamps || producer.writesDeadLetters()
		if isTracked && hasRecords {
			return false
		}
		isBehind = isBehind || (!isTracked && producer.confirmed > ordinary.confirmed)
	}
	return isBehind
}

// slowestProducers returns those with the lowest confirmed time.
func (c *sourceClock) slowestProducers() []*producerTime {
	if len(c.producers) == 0 {
		return nil
	}
	lowest := slices.MinFunc(c.producers, compareProducerTimes).confirmed
	return slices.DeleteFunc(slices.Clone(c.producers), func(t *producerTime) bool { return t.confirmed > lowest })
}

// silentSince returns since when bounded runs have not heard of the slowest of several producers. It returns
// NoTimestamp if this run has.
func (c *sourceClock) silentSince() moldau.Timestamp {
	since := moldau.NoTimestamp
	for _, producer := range c.slowestProducers() {
		if !producer.isRestored || len(c.producers) < 2 {
			return moldau.NoTimestamp
		}
		since = max(since, producer.heardAt)
	}
	return since
}
