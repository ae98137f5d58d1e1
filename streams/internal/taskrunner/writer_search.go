package taskrunner

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/moldau/moldau"
)

// A watermark header reveals an upstream application only when its first record is read, which may be
// too late. Each task therefore also names its output topics in its offset metadata, and the poller
// searches the offsets of the groups that it may describe. The first search is part of the first poll, so
// no watermark advances before it. A search that fails or is denied leaves the reader with the headers.

const (
	// searchInterval is the time between two lists of all groups. It is longer on a cluster with more
	// than listedGroupsPerSecond groups for each of its seconds.
	searchInterval        = 5 * time.Second
	listedGroupsPerSecond = 200
	// maxGroupsWithoutUpstream is the number of groups beyond which only an application that has read a
	// watermark header inspects them.
	maxGroupsWithoutUpstream = 1000
	// The first search inspects all groups. A later one inspects the new ones and on average
	// repeatedInspections others, but at most maxInspections.
	repeatedInspections = 4
	maxInspections      = 64
	// A later search and the requests for the writers' offsets must fit in maxObservationGap.
	firstSearchTimeout = 3 * time.Second
	searchTimeout      = 400 * time.Millisecond
)

// outputEntryPrefix and the hash of an output topic name the entry that has the topic's sink: its ID, and
// Sink.Retimed in the lowest bit. Task.openSinks removes these entries, also in earlier versions.
const outputEntryPrefix = sinkEntryPrefix + "@"

// addOutputEntries names the task's output topics, as far as there is room.
func (t *Task) addOutputEntries() {
	outputs := t.worker.instance.plan.Outputs
	for _, topic := range slices.Sorted(maps.Keys(outputs)) {
		sink := outputs[topic]
		if topic == dynamicTopics || !slices.Contains(t.sub.WatermarkSinks, sink) {
			continue
		}
		name := outputEntryPrefix + topicHash(topic)
		id, err := strconv.ParseUint(sink.ID, 16, 32)
		if err != nil || !t.budget.reserveOptional(name) {
			continue
		}
		entry := t.metadataEntry(name)
		*entry = moldau.Timestamp(id << 1)
		if sink.Retimed {
			*entry |= 1
		}
	}
}

// writerSearch is the poller's knowledge of the other groups.
type writerSearch struct {
	groups      map[string]*listedGroup
	nextAt      time.Time
	hasSearched bool
	isSkipped   bool // because of maxGroupsWithoutUpstream
	// found has the sinks that write each topic, by its hash. inLoop has those whose input depends on
	// the output of this application.
	found  map[string][]upstreamSink
	inLoop map[upstreamSink]bool
	// byDeadLetterName has each group under the name that it would have in the header of a dead letter.
	byDeadLetterName map[string]string
}

type listedGroup struct {
	listedAt  time.Time // for the first time
	inspectAt time.Time
	outputs   []groupOutput
}

// groupOutput is an output topic of another application. Topics are given by their hashes.
type groupOutput struct {
	topic  string
	sink   upstreamSink
	inputs []string
	// hasReadUs is set if the sink has got records of this application, whose output topics may be chosen
	// per record.
	hasReadUs bool
}

// searchWriters updates pp.search if that is due. own are the offsets of this application.
func (pp *progressPoller) searchWriters(ctx context.Context, now time.Time, own []committedOffset) {
	search := &pp.search
	hasUpstream := len(writingApplications(own)) > 0
	if now.Before(search.nextAt) && !(search.isSkipped && hasUpstream) {
		return
	}
	timeout := searchTimeout
	if search.nextAt.IsZero() || (search.isSkipped && hasUpstream) {
		timeout = firstSearchTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	names, err := pp.instance.cluster.Groups(ctx)
	interval := max(searchInterval, time.Duration(len(names))*time.Second/listedGroupsPerSecond)
	search.nextAt = now.Add(interval)
	search.isSkipped = !search.hasSearched && !hasUpstream && len(names) > maxGroupsWithoutUpstream
	if err != nil {
		return
	}
	search.byDeadLetterName = make(map[string]string, len(names))
	for _, name := range names {
		search.byDeadLetterName[deadLetterWriterName(name)] = name
	}
	if search.isSkipped {
		return
	}
	application := pp.instance.config.Application
	search.setGroups(slices.DeleteFunc(names, func(name string) bool { return name == application }), now)
	due := search.dueGroups(now)
	period := interval * time.Duration(len(search.groups)) / repeatedInspections
	for n, offsets := range pp.fetchGroups(ctx, due) {
		group := search.groups[due[n]]
		if offsets.err != nil && !isPermanentError(ctx, offsets.err) {
			continue
		}
		group.inspectAt = now.Add(period)
		if offsets.err == nil && (offsets.isEmpty || !offsets.isComplete) { // it may be starting
			group.inspectAt = now.Add(min(period, now.Sub(group.listedAt)))
		}
		if offsets.isComplete {
			group.outputs = outputsIn(offsets.current, due[n], application)
		}
	}
	search.hasSearched = true
	search.indexOutputs(pp.instance.plan)
}

func (w *writerSearch) setGroups(names []string, now time.Time) {
	groups := make(map[string]*listedGroup, len(names))
	for _, name := range names {
		groups[name] = w.groups[name]
		if groups[name] == nil {
			groups[name] = &listedGroup{listedAt: now}
		}
	}
	w.groups = groups
}

// dueGroups returns the groups to inspect, new ones first.
func (w *writerSearch) dueGroups(now time.Time) (due []string) {
	for name, group := range w.groups {
		if !group.inspectAt.After(now) {
			due = append(due, name)
		}
	}
	if !w.hasSearched {
		return due
	}
	slices.SortFunc(due, func(a, b string) int { return w.groups[a].inspectAt.Compare(w.groups[b].inspectAt) })
	return due[:min(len(due), maxInspections)]
}

// outputsIn returns the outputs that the offsets of the application writer name. reader is this one.
func outputsIn(offsets []committedOffset, writer, reader string) (outputs []groupOutput) {
	sinks := make(map[string]upstreamSink)
	for _, o := range offsets {
		for topic, value := range o.entries.withPrefix(outputEntryPrefix) {
			id := fmt.Sprintf("%08x", int64(value>>1))
			sinks[topic] = upstreamSink{application: writer, id: id, mayBeRetimed: value&1 != 0}
		}
	}
	for topic, sink := range sinks {
		inputs := sink.inputsIn(offsets)
		output := groupOutput{topic: topic, sink: sink, hasReadUs: slices.Contains(writingApplications(inputs), reader)}
		for _, o := range inputs {
			output.inputs = append(output.inputs, topicHash(o.Topic))
		}
		slices.Sort(output.inputs)
		output.inputs = slices.Compact(output.inputs)
		outputs = append(outputs, output)
	}
	return outputs
}

// indexOutputs sets w.found and w.inLoop.
func (w *writerSearch) indexOutputs(plan *Plan) {
	w.found = make(map[string][]upstreamSink)
	var all []groupOutput
	for _, group := range w.groups {
		for _, output := range group.outputs {
			w.found[output.topic] = append(w.found[output.topic], output.sink)
			all = append(all, output)
		}
	}
	downstream := make(map[string]bool)
	for topic := range plan.Outputs {
		downstream[topicHash(topic)] = true
	}
	isDownstream := func(topic string) bool { return downstream[topic] }
	w.inLoop = make(map[upstreamSink]bool)
	for known := -1; known < len(downstream); {
		known = len(downstream)
		for _, output := range all {
			if output.hasReadUs || slices.ContainsFunc(output.inputs, isDownstream) {
				downstream[output.topic] = true
				w.inLoop[output.sink] = true
			}
		}
	}
}
