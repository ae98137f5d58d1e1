package streams

import (
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// The timers of a user's processor must wait for the records that its task still holds before it, for
// example in a left join or a final window. The expiry of a store must wait for those of all processors
// that use it. This file gives each of them a clock that waits for those holders and no others. Equal
// sets of holders share a clock, because each clock takes room in the offset metadata.
//
// A clock also waits for the sources of all processors of its task, except that a processor which
// runs ahead of a detour does not wait for that or for its copies, nor for a processor with views
// that it runs ahead of. Its timers would fall behind its records.

// describeProcessorClocks adds the clocks of the processors among the nodes to sub.
func (g *flowGraph) describeProcessorClocks(sub *taskrunner.Subtopology, nodes []*node) {
	processors := filterNodes(nodes, func(n *node) bool { return n.isUserProcessor })
	if len(processors) == 0 {
		return
	}
	// This clock waits for no holders. Earlier versions of the library have no other, so it is kept
	// up to date even if no processor uses it.
	common := g.processorTime(nodes, processors[0], nil /* holders */, nil /* behind */)
	sub.Operators[taskrunner.StreamTimeOperator] = common
	clockFor := func(users ...*node) (name string) {
		holders := holdersBefore(users, nodes)
		behind := g.sourcesBehind(users, processors)
		name = processorClockName(slices.Concat(holders, behind))
		if sub.Operators[name] == nil {
			sub.Operators[name] = g.processorTime(nodes, users[0], holders, behind)
		}
		return name
	}
	sub.ProcessorClocks = make(map[string]string)
	sub.StoreClocks = make(map[string]string)
	for _, n := range processors {
		sub.ProcessorClocks[n.name] = clockFor(n)
	}
	for _, n := range processors {
		for _, s := range n.stores {
			hasWindows := s.segmentInterval > 0
			hasTimeToLive := s.indexesTimestamps
			if hasWindows || hasTimeToLive {
				sub.StoreClocks[s.name] = clockFor(usersOf(s, processors)...)
			}
		}
	}
}

func usersOf(s *storeSpec, nodes []*node) []*node {
	return filterNodes(nodes, func(n *node) bool { return slices.Contains(n.stores, s) })
}

// holdersBefore returns those of a task's nodes that hold records on their way to the processors.
func holdersBefore(processors, nodes []*node) []*node {
	upstream := ancestorsInTask(processors...)
	return filterNodes(nodes, func(n *node) bool { return n.holdsRecords() && slices.Contains(upstream, n) })
}

// sourcesBehind returns the sources of a task's processors of which a detour or a view lets the users
// run ahead.
func (g *flowGraph) sourcesBehind(users, processors []*node) []*node {
	results := upstreamSourcesInTask(filterNodes(processors, (*node).letsTableRunAhead)...)
	for _, detour := range filterNodes(g.sources, (*node).isDetour) {
		if g.subOf[detour] == g.subOf[users[0]] {
			results = append(results, g.resultsOfFeeders(detour)...)
		}
	}
	own := upstreamSourcesInTask(users...)
	return filterNodes(upstreamSourcesInTask(processors...), func(source *node) bool {
		return slices.Contains(results, source) && !slices.Contains(own, source) && g.inputRunsAheadOf(source, users...)
	})
}

// processorClockName returns the name under which a clock is committed. differences has the holders
// that it waits for, and the sources that it does not wait for.
func processorClockName(differences []*node) string {
	if len(differences) == 0 {
		return taskrunner.StreamTimeOperator
	}
	var names []string
	for _, n := range differences {
		names = append(names, n.name)
	}
	return fmt.Sprintf("%s%08x", taskrunner.StreamTimeOperator, crc32.ChecksumIEEE(fmt.Appendf(nil, "%q", names)))
}

// processorTime describes a clock that waits for holders, and for the sources of all processors among
// the nodes of a task, except those in behind. first is the first processor that uses it.
func (g *flowGraph) processorTime(nodes []*node, first *node, holders, behind []*node) *taskrunner.OperatorTime {
	// operatorTime sets op.Sources, which App.RunToEnd drains before it fires the remaining timers.
	// These are all sources whose order matters downstream. The clock itself follows op.Watermark,
	// which has only the sources upstream of a processor.
	op := g.operatorTime(filterNodes(nodes, func(n *node) bool {
		return n.kind == sourceNode && g.flows[n].Ordered
	}))
	op.Index = first.index
	op.InOrderWith = g.tablesReadByTimers(nodes)
	op.Label = "processors" // for the status and the metrics
	if len(holders) > 0 {
		op.Label += "-after-" + holders[len(holders)-1].name
	}
	if len(behind) > 0 {
		op.Label += "-with-" + first.name
	}
	sources := upstreamSourcesInTask(filterNodes(nodes, func(n *node) bool { return n.isUserProcessor })...)
	sources = slices.DeleteFunc(sources, func(source *node) bool { return slices.Contains(behind, source) })
	// A holder may itself wait for the output of some processor, and so for that one's timers. If
	// the clock waited for such a holder, neither might advance. Only the deletions in the
	// processors' stores wait for it.
	waitsForNoProcessor := func(holder *node) bool {
		return !hasProcessor(reachable(g.predecessors, g.nodesAwaitedByClock(holder)...))
	}
	awaited := filterNodes(holders, waitsForNoProcessor)
	op.Watermark = g.watermarkInputs(slices.Concat(sources, awaited))
	if len(awaited) < len(holders) {
		// These inputs deliver records to the processors that read the stores, so the stores delete
		// nothing that they may still need.
		op.Readers = g.watermarkInputs(slices.Concat(sources, holders))
	}
	return op
}
