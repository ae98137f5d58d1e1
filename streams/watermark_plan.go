package streams

import (
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// An operator's clock is its event time. It follows the operator's watermark: the lowest timestamp
// that any source or upstream operator may still deliver to it. This file finds those inputs.
//
// A node has a grace if it aggregates windows, a maxDelay if its output may lag behind its input,
// expiresRows if it deletes rows by event time, and custom if it runs a user's Processor.
// joinedWith has the tables that it reads, and lookedUpBy returns those in which it looks up a
// stream's records. It receivesChanges if its input is a table.
//
// taskSources and taskAncestors follow the graph without crossing a topic. g.flows has the
// runtime's description of each source, and a taskrunner.Sink says what the watermark of a topic
// depends on.

// watermarkInputs returns those of the nodes that a downstream watermark depends on.
func (g *flowGraph) watermarkInputs(nodes []*node) taskrunner.WatermarkInputs {
	var inputs taskrunner.WatermarkInputs
	for _, n := range g.nodes {
		if !slices.Contains(nodes, n) {
			continue
		}
		if f := g.flows[n]; f != nil {
			inputs.Sources = append(inputs.Sources, f)
		}
		if n.maxDelay > 0 {
			inputs.Operators = append(inputs.Operators, n.name)
		}
		if hasTimers(n) {
			inputs.Timers = append(inputs.Timers, n.name)
		}
	}
	return inputs
}

// limitingNodes returns the nodes whose watermarks the clock of n must not pass.
func (g *flowGraph) limitingNodes(n *node) []*node {
	upstreamWindows := filterNodes(taskAncestors(n), func(a *node) bool { return a.grace != nil })
	if g.receivesChanges(n) && n.grace == nil && len(upstreamWindows) > 0 {
		// A suppression has the time of the windows that it waits for.
		var all []*node
		for _, windows := range upstreamWindows {
			all = append(all, g.limitingNodes(windows)...)
		}
		return all
	}
	// A delayed lookup also waits for its table, and windows must not close before a reader arrives.
	others := slices.Concat(taskSources(g.lookedUpBy(n)...), g.inputsOfReaders(n), g.inputsOfLookups(n))
	// A lookup may derive from n itself. If its records are delayed, it may be waiting for the clock of n.
	derived := g.downstream(n)
	mayWaitForClock := func(other *node) bool { return slices.Contains(derived, other) && g.isDelayed(other) }
	others = slices.DeleteFunc(others, mayWaitForClock)
	return slices.Concat(taskAncestors(n.parents...), others)
}

// inputsOfReaders returns the nodes that deliver records to the joins that read the windows of n. It
// omits sources whose records were delayed upstream, for which only the deletion of the windows waits.
func (g *flowGraph) inputsOfReaders(n *node) []*node {
	var all []*node
	for _, reader := range g.nodes {
		if n.grace == nil || !slices.Contains(taskAncestors(reader.joinedWith...), n) {
			continue
		}
		all = append(all, filterNodes(taskSources(reader), func(source *node) bool { return !g.isDelayed(source) })...)
		for _, windows := range filterNodes(taskAncestors(reader), func(a *node) bool { return a.grace != nil }) {
			all = append(all, taskAncestors(windows.parents...)...)
		}
	}
	return all
}

// localLookups returns the nodes of its own task for which n must keep its expired rows.
func (g *flowGraph) localLookups(n *node) []*node {
	return filterNodes(g.nodes, func(reader *node) bool {
		// holdsExpiry marks the node of a foreign-key join that reads the right table.
		needsRows := n.expiresRows && (reader.holdsExpiry || len(g.lookedUpBy(reader)) > 0)
		return needsRows && slices.Contains(taskAncestors(reader.joinedWith...), n)
	})
}

// remoteLookups returns the lookups in a GroupTable, TopN or foreign-key join that receives the expiring
// rows of n through a repartition topic.
func (g *flowGraph) remoteLookups(n *node) []*node {
	if !n.hasTimeToLive() {
		return nil
	}
	// derivedFrom has the tables whose rows such an operator receives.
	receivesRows := func(table *node) bool { return slices.Contains(taskAncestors(table.derivedFrom...), n) }
	return filterNodes(g.nodes, func(reader *node) bool {
		return slices.ContainsFunc(taskAncestors(g.lookedUpBy(reader)...), receivesRows)
	})
}

// inputsOfLookups returns the nodes that deliver records to the localLookups of n. It omits tables whose
// rows expire, which would otherwise wait for each other.
func (g *flowGraph) inputsOfLookups(n *node) []*node {
	return filterNodes(taskAncestors(g.localLookups(n)...), func(a *node) bool { return !a.expiresRows })
}

// inputsOfRemoteLookups returns the nodes that deliver records to the remoteLookups of n. It omits those
// whose watermarks may wait for an expiry themselves. Their records are still merged with the tombstones
// by timestamp.
func (g *flowGraph) inputsOfRemoteLookups(n *node) []*node {
	return filterNodes(taskAncestors(g.remoteLookups(n)...), func(a *node) bool {
		return !g.dependsOnExpiry(a) && !slices.ContainsFunc(g.awaitedBy(a), hasTimers)
	})
}

// awaitedBy returns n and the nodes, in any task, on whose progress the output of n depends.
func (g *flowGraph) awaitedBy(n *node) []*node {
	awaited := func(a *node) []*node {
		if a.maxDelay > 0 {
			return slices.Concat(g.predecessors(a), g.limitingNodes(a))
		}
		return g.predecessors(a)
	}
	return reachable(awaited, n)
}

// dependsOnExpiry reports whether n deletes expired rows, or waits for a node that does.
func (g *flowGraph) dependsOnExpiry(n *node) bool {
	expiresRows := func(a *node) bool { return a.expiresRows }
	return slices.ContainsFunc(g.nodes, expiresRows) && slices.ContainsFunc(g.awaitedBy(n), expiresRows)
}

// isDelayed reports whether an operator upstream of n emits records after later ones.
func (g *flowGraph) isDelayed(n *node) bool {
	return slices.ContainsFunc(reachable(g.predecessors, n), (*node).emitsByClock)
}

// emitsByClock reports whether n emits records when its clock advances.
func (n *node) emitsByClock() bool { return n.maxDelay > 0 || hasTimers(n) }

// processorsUpstreamOf returns the names of the processors among the nodes and upstream of them.
func (g *flowGraph) processorsUpstreamOf(nodes []*node) []string {
	var names []string
	for _, n := range reachable(g.predecessors, nodes...) {
		if n.custom {
			names = append(names, n.name)
		}
	}
	return names
}

// sinksOfSameTopic returns the sinks that may write the topic of sink.
func (g *flowGraph) sinksOfSameTopic(sink *node) []*node {
	return filterNodes(g.nodes, func(n *node) bool {
		choosesTopicPerRecord := n.topic == ""
		mayWriteTopic := n.topic == sink.topic || choosesTopicPerRecord
		return n.kind == sinkNode && n.internal == sink.internal && mayWriteTopic
	})
}

// describeSinks sets g.sinks, g.outputs and the Sink of each repartition topic.
func (g *flowGraph) describeSinks() {
	g.sinks = make(map[*node]*taskrunner.Sink)
	g.outputs = make(map[string]*taskrunner.Sink)
	byID := make(map[string]*taskrunner.Sink)
	share := func(sink *taskrunner.Sink) *taskrunner.Sink { // returns the first sink that equals sink
		sink.ID = sinkID(sink)
		first := byID[sink.ID]
		if first == nil {
			byID[sink.ID] = sink
			return sink
		}
		// The ID does not say whose timers a sink waits for, so a shared one waits for all of them.
		first.Watermark.Timers = append(first.Watermark.Timers, sink.Watermark.Timers...)
		return first
	}
	for _, n := range filterNodes(g.nodes, func(n *node) bool { return n.kind == sinkNode }) {
		writers := g.sinksOfSameTopic(n)
		// The records count as retimed if an upstream processor may have changed their timestamps.
		sink := &taskrunner.Sink{
			Watermark: g.watermarkInputs(taskAncestors(writers...)),
			Retimed:   len(g.processorsUpstreamOf(writers)) > 0,
		}
		g.sinks[n] = share(sink)
		if !n.internal {
			g.outputs[n.topic] = g.sinks[n]
		}
		// These are the sources that read the repartition topic of n.
		for _, reader := range g.otherEnd(n, sourceNode) {
			g.flows[reader].Sink = g.sinks[n]
		}
	}
	for _, n := range g.nodes {
		// If other tasks look up the expiring rows of n, they commit the watermark of those lookups
		// as they do that of a sink.
		lookups := &taskrunner.Sink{Watermark: g.watermarkInputs(g.inputsOfRemoteLookups(n))}
		if len(lookups.Watermark.Sources) > 0 {
			g.sinks[n] = share(lookups)
		}
	}
}

// sinkID returns a hash of what determines the watermark of s. It is committed, so it must be the same
// in all versions of the library.
func sinkID(s *taskrunner.Sink) string {
	var topics []string
	for _, f := range s.Watermark.Sources {
		topics = append(topics, f.Topic)
	}
	waitsForTimers := len(s.Watermark.Timers) > 0
	text := fmt.Appendf(nil, "%q %q %t %t", topics, s.Watermark.Operators, waitsForTimers, s.Retimed)
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE(text))
}

// sinksFedBy returns the sinks whose watermarks depend on a source among the nodes.
func (g *flowGraph) sinksFedBy(nodes []*node) []*taskrunner.Sink {
	var all []*taskrunner.Sink
	for _, n := range g.nodes {
		sink := g.sinks[n]
		if sink == nil || slices.Contains(all, sink) {
			continue
		}
		feedsSink := func(n *node) bool { return slices.Contains(sink.Watermark.Sources, g.flows[n]) }
		if slices.ContainsFunc(nodes, feedsSink) {
			all = append(all, sink)
		}
	}
	return all
}

// groupSources sets the Group of each source. Sources whose records meet in a clock or in an output
// topic share a group, and an idle source follows the watermark of its group.
func (g *flowGraph) groupSources() {
	for group, n := range g.sources {
		g.flows[n].Group = group
	}
	for _, n := range g.nodes {
		if n.kind == sinkNode {
			g.mergeGroups(g.sinksOfSameTopic(n))
		}
		for _, reader := range g.otherEnd(n, sourceNode) { // if n writes a repartition topic
			g.mergeGroups([]*node{reader})
		}
		if n.custom { // the clock of a processor waits for the sources of all processors of its task
			isInTask := func(other *node) bool { return other.custom && g.subOf[other] == g.subOf[n] }
			g.mergeGroups(filterNodes(g.nodes, isInTask))
		}
		if len(n.parents) > 1 || n.grace != nil || n.maxDelay > 0 {
			g.mergeGroups(slices.Concat(g.limitingNodes(n), g.inputsOfRemoteLookups(n), g.inputsOfWindowReaders(n)))
		}
	}
}

// mergeGroups puts all sources upstream of the nodes into one group.
func (g *flowGraph) mergeGroups(nodes []*node) {
	var groups []int
	for _, n := range reachable(g.predecessors, nodes...) {
		if f := g.flows[n]; f != nil {
			groups = append(groups, f.Group)
		}
	}
	for _, f := range g.flows {
		if slices.Contains(groups, f.Group) {
			f.Group = groups[0]
		}
	}
}
