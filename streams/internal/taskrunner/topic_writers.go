package taskrunner

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// An upstream application may write to any partition of its output topic at any time (docs/adr/0088). It is
// a producer of a partition from its first header there until forgetQuietProducers removes it. It is active in
// a topic while it is a producer of any partition. The search (writer_search.go) finds the inactive writers.
//
// A writer that is absent from a partition's producers never advances that partition, but may limit it:
//  1. Each poll tells from which time the writer may have records beyond the end offsets.
//  2. A task that has read the partition up to there commits that time.
//  3. The committed time limits the watermark if the writer has advanced since, or is expected to write. An
//     active writer is expected to unless it has nothing left to write. For an inactive one, see
//     inactive_writer.go.

const (
	// absentWriterEntryPrefix and the hash of a writer's name are the entry for step 2.
	absentWriterEntryPrefix = partitionEntryPrefix + "z"
	// appendTimeEntry marks a partition whose last batch had the broker's timestamps.
	appendTimeEntry = partitionEntryPrefix + "t"
)

// absentWriterEntry keeps the short name of a writer of dead letters, which no search would find again.
func absentWriterEntry(name string) string {
	if isDeadLetterWriter(name) {
		return absentWriterEntryPrefix + name
	}
	return hashedEntry(absentWriterEntryPrefix, name)
}

// topicWriters has the applications that write an input topic.
type topicWriters struct {
	sinks         map[upstreamSink]bool // tells for each whether it is active
	ofDeadLetters map[string]bool       // the set of their names
	remembered    entries               // those of inactiveWriterEntry in the offsets
	awaitsSearch  bool
	hasSearched   bool // a search has succeeded

	byDeadLetterName map[string]string // as in searchResult
}

func newTopicWriters() topicWriters {
	return topicWriters{
		sinks:         make(map[upstreamSink]bool),
		ofDeadLetters: make(map[string]bool),
		remembered:    make(entries),
	}
}

// addInactive does nothing if the sink is known.
func (w topicWriters) addInactive(sink upstreamSink) {
	if _, isKnown := w.sinks[sink]; !isKnown {
		w.sinks[sink] = false
	}
}

// writersIn returns the writers that the offsets of this application name, by topic. It omits a topic whose
// timestamps the broker replaces, unless a partition follows a writer: the setting may have changed since the
// last batch of another partition.
func writersIn(own []committedOffset) map[string]topicWriters {
	all := make(map[string]topicWriters)
	writersOf := func(topic string) topicWriters {
		if _, exists := all[topic]; !exists {
			all[topic] = newTopicWriters()
		}
		return all[topic]
	}
	isFollowed := make(map[string]bool)
	for _, o := range own {
		for name := range o.entries.withPrefix(absentWriterEntryPrefix) {
			writers := writersOf(o.Topic)
			if isDeadLetterWriter(name) {
				writers.ofDeadLetters[name] = true
			}
		}
		for hash, sink := range o.entries.withPrefix(inactiveWriterPrefix) {
			writersOf(o.Topic).remembered[inactiveWriterPrefix+hash] = sink
		}
		for name := range o.entries.withPrefix(producerEntryPrefix) {
			isFollowed[o.Topic] = isFollowed[o.Topic] || name != ordinaryProducers
			if sink, isSink := parseUpstreamSink(name); isSink {
				writersOf(o.Topic).sinks[sink] = true
			} else if isDeadLetterWriter(name) {
				writersOf(o.Topic).ofDeadLetters[name] = true
			}
		}
	}
	for _, o := range own {
		if _, hasAppendTime := o.entries[appendTimeEntry]; hasAppendTime && !isFollowed[o.Topic] {
			delete(all, o.Topic)
		}
	}
	return all
}

// addSilentTopics adds the input topics that have had no record up to the poll s, while other input moves their
// watermark. No header tells whether an application writes them. own has the newest offsets.
func (s *progressSnapshot) addSilentTopics(to map[string]topicWriters, own []committedOffset) {
	hasTime := make(map[string]bool)
	for _, o := range own {
		hasTime[o.Topic] = hasTime[o.Topic] || o.time != moldau.NoTimestamp
	}
	groupHasTime := make(map[int]bool)
	hasRecords := maps.Clone(hasTime)
	for id, source := range s.inputPartitions() {
		p := s.partitions[id]
		groupHasTime[source.Group] = groupHasTime[source.Group] || hasTime[id.Topic]
		hasRecords[id.Topic] = hasRecords[id.Topic] || p.offset < p.HighWatermark
	}
	tableHasTime := make(map[int]bool) // by the group of a stream that looks the table up
	for _, source := range s.sources {
		for _, group := range source.Flow.FollowedGroups {
			tableHasTime[group] = tableHasTime[group] || groupHasTime[source.Flow.Group]
		}
	}
	for id, source := range s.inputPartitions() {
		_, isKnown := to[id.Topic]
		followsTime := source.followsAny(func(group int) bool { return groupHasTime[group] })
		isLeftBehind := (followsTime || tableHasTime[source.Group]) && !hasRecords[id.Topic]
		if isLeftBehind && !isKnown {
			to[id.Topic] = newTopicWriters()
		}
	}
}

// addFoundWriters adds the result of the search.
func (w *writerSearch) addFoundWriters(to map[string]topicWriters, now time.Time) {
	for topic, writers := range to {
		for _, sink := range w.found[topicHash(topic)] {
			writers.addInactive(sink)
		}
		for entry, sink := range writers.remembered {
			if application, exists := w.withoutMetadata[entry]; exists {
				writers.addInactive(decodeSink(application, sink))
			}
		}
		writers.awaitsSearch = w.holds(topic, now)
		writers.hasSearched = w.hasSearched(topic)
		writers.byDeadLetterName = w.byDeadLetterName
		to[topic] = writers
	}
}

// outlookOf returns the time from which a sink may have records beyond the end offsets of s, and whether it
// is expected to write any.
func (s *progressSnapshot) outlookOf(sink upstreamSink, isActive bool) (from moldau.Timestamp, isExpected bool) {
	if !isActive {
		return s.outlookOfInactive(sink)
	}
	upstream := s.upstream[sink.String()]
	return max(upstream.watermark, upstream.highestRead), upstream.pending
}

// absentWritersLimit returns the limit of step 3 for a partition, or maxTimestamp.
func (s *progressSnapshot) absentWritersLimit(p partitionProgress) writerLimit {
	if _, hasAppendTime := p.entries[appendTimeEntry]; hasAppendTime {
		return writerLimit{at: maxTimestamp}
	}
	writers := s.writers[p.Topic]
	if writers.awaitsSearch {
		return writerLimit{at: moldau.NoTimestamp}
	}
	_, lacksRoom := p.entries[omittedWritersEntry]
	limit := writerLimit{at: maxTimestamp}
	for sink, isActive := range writers.sinks {
		if _, isProducer := p.entries[producerEntryPrefix+sink.String()]; isProducer {
			continue
		}
		from, isExpected := s.outlookOf(sink, isActive)
		reached, hasEntry := p.entries[absentWriterEntry(sink.String())]
		if !hasEntry && !lacksRoom { // its records may be further on in the partition
			limit.lowerTo(moldau.NoTimestamp, sink.application)
			continue
		}
		if !hasEntry {
			reached = from
		}
		if isExpected || from > reached {
			limit.lowerTo(reached, sink.application)
		}
	}
	for name := range writers.ofDeadLetters {
		limit.lowerTo(s.backlogTime(name), writers.byDeadLetterName[name])
		if reached, hasEntry := p.entries[absentWriterEntry(name)]; hasEntry {
			limit.lowerTo(reached, writers.byDeadLetterName[name])
		}
	}
	return limit
}

// followTopicWriters applies what s says about the writers of the topic of p, wherever the task is in p.
func (t *Task) followTopicWriters(p *inputPartition, s *progressSnapshot) {
	c := &p.clock
	writers, hasWriters := s.writers[p.queue.Topic]
	c.topicHasWriters = hasWriters
	count := len(c.producers) + len(c.absentWriters)
	if p.readsAppendTime() {
		c.producers = slices.DeleteFunc(c.producers, func(t *producerTime) bool { return t.name != ordinaryProducers })
		clear(c.absentWriters)
	}
	if writers.hasSearched {
		exists := make(map[string]bool)
		for name := range s.upstream {
			exists[absentWriterEntry(name)] = true
		}
		maps.DeleteFunc(c.absentWriters, func(entry string, _ moldau.Timestamp) bool { return !exists[entry] })
	}
	t.commitNeeded = t.commitNeeded || len(c.producers)+len(c.absentWriters) < count
	for name := range writers.ofDeadLetters {
		reached, hasEntry := c.absentWriters[absentWriterEntry(name)]
		if limit := c.deadLetterLimit(name, s); limit != maxTimestamp && (!hasEntry || limit < reached) {
			t.setAbsentWriter(p, name, limit) // it lasts until the task has read the resulting dead letters
		}
	}
}

// advanceAbsentWriters is step 2. The task must have processed p up to its end offset in s.
func (t *Task) advanceAbsentWriters(p *inputPartition, s *progressSnapshot) {
	writers := s.writers[p.queue.Topic]
	if writers.awaitsSearch {
		return
	}
	t.rememberInactiveWriters(p, s)
	for sink, isActive := range writers.sinks {
		from, _ := s.outlookOf(sink, isActive)
		reached := p.clock.absentWriters.get(absentWriterEntry(sink.String()))
		t.setAbsentWriter(p, sink.String(), max(from, reached))
	}
	for name := range writers.ofDeadLetters {
		if _, hasEntry := p.clock.absentWriters[absentWriterEntry(name)]; hasEntry {
			t.setAbsentWriter(p, name, p.clock.deadLetterLimit(name, s))
		}
	}
}

// setAbsentWriter does nothing if the writer is a producer of p.
func (t *Task) setAbsentWriter(p *inputPartition, name string, reached moldau.Timestamp) {
	entry := absentWriterEntry(name)
	before, hasEntry := p.clock.absentWriters[entry]
	isUnchanged := hasEntry && before == reached
	if isUnchanged || p.clock.findProducer(name) != nil || p.readsAppendTime() {
		return
	}
	p.clock.absentWriters[entry] = reached
	t.commitNeeded = true
}

// hasUnpolledWriters reports whether the committed entries of a poll lack an absent writer of the partition.
func (c *sourceClock) hasUnpolledWriters(polled entries) bool {
	for entry := range c.absentWriters {
		if _, isPolled := polled[entry]; !isPolled {
			return !c.omitsAbsentWriters
		}
	}
	return false
}

// stalledWriterLogInterval is how long a writer holds the watermark at one time before that is logged, and
// logged again.
const stalledWriterLogInterval = time.Minute

var errStalledWriter = errors.New("it has more to write, or its group cannot be read; run that application, give " +
	"it Config.AdvanceWhenIdle if its windows wait for input, allow this one to describe its group and inputs, or " +
	"delete the group if the application is retired")

// writerStall describes a writer that is expected to write, and does not advance.
type writerStall struct {
	at    moldau.Timestamp
	since time.Time // when it was first seen there, or last logged
}

// logStalledWriters names the groups that have held the watermark for long.
func (pp *progressPoller) logStalledWriters(s *progressSnapshot) {
	stalls := make(map[string]writerStall)
	observe := func(topic, name, group string, at moldau.Timestamp) {
		key := topic + " " + name
		stall, wasExpected := pp.stalls[key]
		if !wasExpected || stall.at != at {
			stall = writerStall{at: at, since: s.at}
		}
		if s.at.Sub(stall.since) >= stalledWriterLogInterval {
			stall.since = s.at
			pp.instance.log("an upstream application holds the watermark", errStalledWriter,
				"topic", topic, "upstream", group)
		}
		stalls[key] = stall
	}
	for topic, writers := range s.writers {
		for sink, isActive := range writers.sinks {
			if from, isExpected := s.outlookOf(sink, isActive); isExpected {
				observe(topic, sink.String(), sink.application, from)
			}
		}
		for name := range writers.ofDeadLetters {
			if from := s.backlogTime(name); from != maxTimestamp {
				observe(topic, name, pp.search.byDeadLetterName[name], from)
			}
		}
	}
	pp.stalls = stalls
}

// awaitedApplications returns the IDs of the applications that are expected to write the input.
func (s *progressSnapshot) awaitedApplications() []string {
	awaited := make(map[string]bool)
	for _, writers := range s.writers {
		for sink, isActive := range writers.sinks {
			if _, isExpected := s.outlookOf(sink, isActive); isExpected {
				awaited[sink.application] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(awaited))
}

// readsAppendTime reports whether the timestamps of p are the broker's, which are in order.
func (p *inputPartition) readsAppendTime() bool {
	return p.clock.hasAppendTime && !p.source.Flow.ExtractsTimestamps
}

// forgetQuietProducers removes the producers that have been quiet for the idle timeout while another
// one has written to the partition. It keeps upstream applications that may have more to write. The task
// must have read all of p that is readable.
func (t *Task) forgetQuietProducers(p *inputPartition, s *progressSnapshot) {
	c := &p.clock
	// A forgotten application that returns would be mistaken for one of the unknown ones.
	if len(c.producers) < 2 || c.unknownWriters > 0 {
		return
	}
	var newest moldau.Timestamp
	for _, producer := range c.producers {
		newest = max(newest, producer.heardAt)
	}
	// Silence counts only while this instance could see all partitions.
	noOutageSince := moldau.Timestamp(s.noOutageSince.UnixMilli())
	if c.config.Bounded { // one run is too short for that, so the records of the other producer must do as evidence
		noOutageSince = moldau.NoTimestamp
	}
	// The time of the ordinary producers also tracks the records whose timestamps may have changed.
	mayChangeTimestamps := func(producer *producerTime) bool { return producer.mayChangeTimestamps }
	needsOrdinaryTime := slices.ContainsFunc(c.producers, mayChangeTimestamps)
	c.producers = slices.DeleteFunc(c.producers, func(producer *producerTime) bool {
		quiet := saturate.Millis(newest - max(producer.heardAt, noOutageSince))
		upstream, isPolled := s.upstream[producer.name]
		mayHaveOutput := producer.isSink() && (!isPolled || upstream.pending)
		isActive := producer == c.current || mayHaveOutput
		isNeeded := needsOrdinaryTime && producer.name == ordinaryProducers
		if isActive || isNeeded || producer.writesDeadLetters() || quiet <= c.config.IdleTimeout {
			return false
		}
		if producer.isSink() {
			c.absentWriters[absentWriterEntry(producer.name)] = producer.confirmed
		}
		t.commitNeeded = true
		return true
	})
}
