package taskrunner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/moldau/moldau"
)

// A watermark header reveals an upstream application only when its first record is read, which may be
// too late. Each task therefore also names its output topics in its offset metadata. Once the offsets of
// a reader show a header in a topic, or no record at all, its poller searches the groups that it may describe for
// the writers of that topic. The topic's watermark waits for the first such search. A search runs in the
// background and has no deadline, because canceling a request closes a connection that others share.

const (
	// searchInterval is the time between two searches. It is longer while no task commits anything new.
	searchInterval     = 5 * time.Second
	idleSearchInterval = time.Minute
	// maxSearchAge is the time after a search from which a watermark waits for another one before
	// it advances. A busy reader searches often enough never to wait.
	maxSearchAge = searchInterval + idlePollInterval
	// minSearchRetryDelay is the delay after a failed search. It doubles up to idleSearchInterval.
	minSearchRetryDelay = 250 * time.Millisecond
	// maxSearchHold is how long the watermark of a topic waits for a search that fails or does not end.
	maxSearchHold = 10 * time.Second
	// deniedSearchDelay is the time before a search repeats a denied request, which the broker may log.
	deniedSearchDelay = time.Hour
	// A search inspects the new groups, and at most this many others.
	maxRepeatedInspections = 16
)

// outputEntryPrefix and the hash of an output topic name the entry that has the topic's encoded sink.
// Task.openSinks removes these entries, also in earlier versions.
const outputEntryPrefix = sinkEntryPrefix + "@"

// addOutputEntries names the task's output topics, as far as there is room.
func (t *Task) addOutputEntries() {
	outputs := t.worker.instance.plan.Outputs
	for _, topic := range slices.Sorted(maps.Keys(outputs)) {
		sink := outputs[topic]
		if !slices.Contains(t.sub.WatermarkSinks, sink) {
			continue
		}
		name := outputEntryPrefix + topicHash(topic)
		encoded, isValid := encodeSink(sink.ID, sink.Retimed)
		if isValid && t.budget.reserveOptional(name) {
			*t.metadataEntry(name) = encoded
		}
	}
}

// encodeSink returns the ID of a sink, with Sink.Retimed in the lowest bit.
func encodeSink(id string, isRetimed bool) (encoded moldau.Timestamp, isValid bool) {
	number, err := strconv.ParseUint(id, 16, 32)
	encoded = moldau.Timestamp(number << 1)
	if isRetimed {
		encoded |= 1
	}
	return encoded, err == nil
}

func decodeSink(application string, encoded moldau.Timestamp) upstreamSink {
	id := fmt.Sprintf("%08x", int64(encoded>>1))
	return upstreamSink{application: application, id: id, mayBeRetimed: encoded&1 != 0}
}

// writerSearch is the poller's knowledge of the other groups.
type writerSearch struct {
	searchResult // of the last search
	// topics has the input topics whose writers are searched for.
	topics     map[string]searchedTopic
	running    chan searchResult // nil unless a search is running
	startedAt  time.Time         // of the last search
	polledAt   time.Time         // when the poller last checked for a result
	endedAt    time.Time         // when it last got one
	started    int               // the number of searches so far
	succeeded  int               // the number of the last one that has not failed
	retryDelay time.Duration     // zero unless the last search has failed
}

type searchedTopic struct {
	firstSearch int // the number of the search that the topic waits for
	heldUntil   time.Time
}

// searchResult is immutable once its search has ended.
type searchResult struct {
	groups map[string]listedGroup
	// found has the sinks that write each topic, by its hash.
	found map[string][]upstreamSink
	// byDeadLetterName has each group under the name that it would have in the header of a dead letter.
	byDeadLetterName map[string]string
	withoutMetadata  map[string]string // the groups with lacksMetadata, by inactiveWriterEntry
	downstream       map[string]bool   // the applications whose output depends on that of this one
	err              error             // the first failure, other than the denial of a group's offsets
	isDenied         bool              // the groups may not be listed
}

type listedGroup struct {
	inspectAt time.Time // zero until it has been inspected
	outputs   outputSinks
	// inputs has the hashes of the topics that it reads. writers has the applications whose headers it has
	// read there, which may have chosen their topics per record.
	inputs  []string
	writers []string
	// lacksMetadata is set for a group of ordinary consumers, or if a tool has set its offsets.
	lacksMetadata bool
}

// inspect takes the inputs and outputs from the offsets of the group.
func (g *listedGroup) inspect(offsets upstreamOffsets) {
	g.lacksMetadata = len(offsets.withoutMetadata) > 0
	if g.lacksMetadata { // what is known about it remains the best guess
		return
	}
	topics := make(map[string]bool)
	for _, o := range offsets.current {
		topics[topicHash(o.Topic)] = true
	}
	g.inputs = slices.Collect(maps.Keys(topics))
	g.writers = writingApplications(offsets.current)
	g.outputs = offsets.outputs
}

// searchWriters starts a search if one is due, and takes over the result of one that has ended. topics are
// those that may have writers. It returns the current time, because it may wait.
func (pp *progressPoller) searchWriters(ctx context.Context, now time.Time, topics []string) time.Time {
	w := &pp.search
	w.setTopics(topics, now)
	pp.advanceSearch(ctx, now)
	if pp.instance.manual { // no goroutine may outlive the call
		pp.awaitSearch()
		return now
	}
	// A bounded run could end before the search, and would then close no windows.
	isHeld := func(topic string) bool { return w.holds(topic, now) }
	for pp.instance.config.Bounded && slices.ContainsFunc(topics, isHeld) {
		select {
		case <-ctx.Done():
			return now
		case result := <-w.running:
			pp.endSearch(result)
		case <-time.After(minSearchRetryDelay):
		}
		now = pp.instance.now()
		pp.advanceSearch(ctx, now)
	}
	return now
}

func (w *writerSearch) setTopics(names []string, now time.Time) {
	topics := make(map[string]searchedTopic, len(names))
	for _, name := range names {
		topic, isKnown := w.topics[name]
		if !isKnown {
			topic = searchedTopic{firstSearch: w.started + 1, heldUntil: now.Add(maxSearchHold)}
		}
		topics[name] = topic
	}
	w.topics = topics
}

// hasSearched reports whether the search that a topic waits for, or a later one, has succeeded.
func (w *writerSearch) hasSearched(topic string) bool {
	return w.succeeded >= w.topics[topic].firstSearch
}

// holds reports whether the watermark of a topic waits for a search.
func (w *writerSearch) holds(topic string, now time.Time) bool {
	return !w.hasSearched(topic) && !w.isDenied && now.Before(w.topics[topic].heldUntil)
}

// isOutdated reports whether the last search has succeeded too long ago to let a watermark advance.
// A search that has failed, or that a topic has already waited for, delays nothing further.
func (w *writerSearch) isOutdated(now time.Time) bool {
	if w.err != nil || now.Sub(w.endedAt) <= maxSearchAge {
		return false
	}
	return slices.ContainsFunc(slices.Collect(maps.Keys(w.topics)), w.hasSearched)
}

// holdTopics makes all topics wait for another search, which may be running already.
func (w *writerSearch) holdTopics(now time.Time) {
	for name := range w.topics {
		if w.hasSearched(name) {
			w.topics[name] = searchedTopic{firstSearch: w.succeeded + 1, heldUntil: now.Add(maxSearchHold)}
		}
	}
}

func (pp *progressPoller) advanceSearch(ctx context.Context, now time.Time) {
	w := &pp.search
	w.polledAt = now
	select {
	case result := <-w.running:
		pp.endSearch(result)
	default:
	}
	if w.running != nil || len(w.topics) == 0 || now.Sub(w.startedAt) < pp.searchDelay() {
		return
	}
	running := make(chan searchResult, 1)
	w.running = running
	w.startedAt = now
	w.started++
	known := w.groups
	go func() { running <- pp.searchGroups(ctx, known, now) }() // awaitSearch waits for it
}

// searchDelay returns the time from the start of the last search to that of the next.
func (pp *progressPoller) searchDelay() time.Duration {
	w := &pp.search
	if w.isDenied {
		return deniedSearchDelay
	}
	if w.err != nil {
		return w.retryDelay
	}
	for topic := range w.topics {
		if !w.hasSearched(topic) {
			return 0
		}
	}
	if pp.changedAt.Before(w.startedAt) {
		return idleSearchInterval
	}
	return searchInterval
}

// awaitSearch waits for the end of a search that is running.
func (pp *progressPoller) awaitSearch() {
	if running := pp.search.running; running != nil {
		pp.endSearch(<-running)
	}
}

func (pp *progressPoller) endSearch(result searchResult) {
	w := &pp.search
	if result.err != nil && w.err == nil && !errors.Is(result.err, context.Canceled) {
		pp.instance.log("cannot search all groups for the applications that write the input, so the records of "+
			"one that is missed may be late; the search is repeated", result.err)
	}
	w.running = nil
	w.endedAt = w.polledAt
	w.searchResult = result
	if result.err != nil {
		w.retryDelay = min(max(2*w.retryDelay, minSearchRetryDelay), idleSearchInterval)
		return
	}
	w.retryDelay = 0
	w.succeeded = w.started
}

// searchGroups lists the groups and inspects those that are due. It runs concurrently with the polls.
func (pp *progressPoller) searchGroups(ctx context.Context, known map[string]listedGroup, now time.Time) searchResult {
	names, err := pp.instance.cluster.Groups(ctx)
	groups := make(map[string]listedGroup, len(names))
	result := searchResult{groups: groups, err: err, isDenied: isPermanentError(ctx, err)}
	if err != nil { // the list may be incomplete
		maps.Copy(groups, known)
	}
	for _, name := range names {
		groups[name] = known[name]
	}
	delete(groups, pp.instance.config.Application)
	due := dueGroups(groups, now)
	for n, offsets := range pp.fetchGroups(ctx, due) {
		group := groups[due[n]]
		switch {
		case isPermanentError(ctx, offsets.err):
			group.inspectAt = now.Add(deniedSearchDelay)
		case offsets.err != nil:
			result.err = cmp.Or(result.err, offsets.err)
		default:
			group.inspectAt = now
		}
		if offsets.isComplete {
			group.inspect(offsets)
		}
		groups[due[n]] = group
	}
	result.indexGroups()
	result.findDownstream(pp.instance.config.Application, pp.instance.plan.Outputs)
	return result
}

// dueGroups returns the groups to inspect: the new ones, and the others in turn.
func dueGroups(groups map[string]listedGroup, now time.Time) []string {
	var first, repeated []string
	for name, group := range groups {
		if group.inspectAt.IsZero() {
			first = append(first, name)
		} else if !group.inspectAt.After(now) {
			repeated = append(repeated, name)
		}
	}
	slices.SortFunc(repeated, func(a, b string) int { return groups[a].inspectAt.Compare(groups[b].inspectAt) })
	return append(first, repeated[:min(len(repeated), maxRepeatedInspections)]...)
}

// outputsIn returns the sinks that the offsets of an application name.
func outputsIn(offsets []committedOffset, application string) outputSinks {
	sinks := make(outputSinks)
	for _, o := range offsets {
		for topic, value := range o.entries.withPrefix(outputEntryPrefix) {
			sink := decodeSink(application, value)
			if len(sink.String()) <= maxWriterNameBytes { // otherwise it counts as an ordinary producer
				sinks[topic] = sink
			}
		}
	}
	return sinks
}

// indexGroups sets r.found, r.byDeadLetterName and r.withoutMetadata.
func (r *searchResult) indexGroups() {
	r.found = make(map[string][]upstreamSink)
	r.withoutMetadata = make(map[string]string)
	r.byDeadLetterName = make(map[string]string, len(r.groups))
	for name, group := range r.groups {
		r.byDeadLetterName[deadLetterWriterName(name)] = name
		if group.lacksMetadata {
			r.withoutMetadata[inactiveWriterEntry(name)] = name
		}
		for topic, sink := range group.outputs {
			r.found[topic] = append(r.found[topic], sink)
		}
	}
}

// findDownstream sets r.downstream, given the ID and the output topics of this application.
func (r *searchResult) findDownstream(application string, outputs map[string]*Sink) {
	r.downstream = map[string]bool{application: true}
	topics := make(map[string]bool)
	for topic := range outputs {
		topics[topicHash(topic)] = true
	}
	isDownstreamTopic := func(topic string) bool { return topics[topic] }
	isDownstream := func(name string) bool { return r.downstream[name] }
	for hasGrown := true; hasGrown; {
		hasGrown = false
		for name, group := range r.groups {
			readsTopic := slices.ContainsFunc(group.inputs, isDownstreamTopic)
			readsWriter := slices.ContainsFunc(group.writers, isDownstream)
			if isDownstream(name) || (!readsTopic && !readsWriter) {
				continue
			}
			r.downstream[name] = true
			hasGrown = true
			for topic := range group.outputs {
				topics[topic] = true
			}
		}
	}
}
