package streams

import (
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// This file reads these properties of a node. It is a table if it emits table changes, toStream if
// it turns them into records, custom if it runs a user's Processor, and internal if it reads or
// writes a repartition topic. joinedWith has its join inputs other than its parents. maxDelay is
// how far its output may lag behind its input, and grace is set if it aggregates windows. A delayed
// view is a store through which a join reads a table as it was before its latest updates.
//
// A watermark is the lowest timestamp that is still expected at a node. An operator that acts on
// event time has a clock, which follows its watermark.

// flowGraph is the operator graph with its repartition topics as edges. It derives what the runtime
// needs to know to process records in event-time order: a Flow for each source, which says whose
// records it waits for.
type flowGraph struct {
	nodes   []*node // without those of global tables, in creation order
	sources []*node
	flows   map[*node]*taskrunner.Flow // by source
	subOf   map[*node]int              // the index of each node's sub-topology
	meets   map[*node][]*node          // by source, those of its task with which it must stay in order
	// sinks also has an entry for each expiring table that other tasks look up, which describes the
	// watermark of those lookups.
	sinks   map[*node]*taskrunner.Sink  // what each sink node's watermark depends on
	outputs map[string]*taskrunner.Sink // by output topic; "" is for topics chosen per record
}

func newFlowGraph(subs [][]*node) *flowGraph {
	g := newWaitGraph(subs)
	// Record what the watermark of each sink depends on. Then group the sources whose records meet,
	// so that an idle one can follow the watermark of its group.
	g.describeSinks()
	g.groupSources()
	g.describeCopies()
	g.forceEmitEach()
	return g
}

// newWaitGraph returns a flowGraph that only knows which sources wait for each other. It changes
// nothing in the nodes.
func newWaitGraph(subs [][]*node) *flowGraph {
	g := &flowGraph{flows: make(map[*node]*taskrunner.Flow), subOf: make(map[*node]int)}
	for sub, nodes := range subs {
		for _, n := range nodes {
			if !n.global {
				g.nodes = append(g.nodes, n)
				g.subOf[n] = sub
			}
		}
	}
	slices.SortFunc(g.nodes, func(a, b *node) int { return a.index - b.index })
	for _, n := range g.nodes {
		if n.kind == sourceNode {
			g.sources = append(g.sources, n)
			g.flows[n] = &taskrunner.Flow{
				Topic:              n.topic,
				ExtractsTimestamps: n.source.extractTime != nil,
				IsDetour:           n.detourFrom != nil,
			}
		}
	}
	for _, n := range g.sources {
		// A source is ordered if a downstream result depends on the order of its records.
		g.flows[n].Ordered = slices.ContainsFunc(g.downstream(n), func(d *node) bool {
			return g.dependsOnOrder(d) || g.isLookedUp(d)
		})
	}
	for _, n := range g.sources {
		for _, feeder := range g.feeders(n) {
			g.flows[n].Feeders = append(g.flows[n].Feeders, g.flows[feeder])
			g.flows[feeder].FeedsOrdered = g.flows[feeder].FeedsOrdered || g.flows[n].Ordered
		}
	}
	for _, n := range g.sources {
		g.flows[n].FlushedAfter = g.flushWaitsFor(g.otherEnd(n, sinkNode)...)
		g.flows[n].DependsOnExpiry = g.dependsOnExpiry(n)
	}
	g.rankSources()
	// Decide which sources of a task wait for each other, and which may run ahead of another.
	g.findMeetingSources()
	g.markLaggingSources()
	return g
}

// reachable returns the nodes that can be reached from start by following next, including start.
func reachable(next func(*node) []*node, start ...*node) []*node {
	all := slices.Clone(start)
	for i := 0; i < len(all); i++ {
		for _, n := range next(all[i]) {
			if !slices.Contains(all, n) {
				all = append(all, n)
			}
		}
	}
	return all
}

// filterNodes returns the nodes for which keep is true.
func filterNodes(nodes []*node, keep func(*node) bool) []*node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *node) bool { return !keep(n) })
}

// otherEnd returns the nodes at the other end of the repartition topic of n: its sources or its
// sinks, as kind says. It returns nil if n has no such topic, or is of that kind itself.
func (g *flowGraph) otherEnd(n *node, kind nodeKind) []*node {
	if !n.internal || n.kind == kind {
		return nil
	}
	return filterNodes(g.nodes, func(other *node) bool {
		return other.kind == kind && other.internal && other.topic == n.topic
	})
}

// successors and predecessors return the neighbors of n, across internal topics.
func (g *flowGraph) successors(n *node) []*node {
	return slices.Concat(n.children, g.otherEnd(n, sourceNode))
}

func (g *flowGraph) predecessors(n *node) []*node {
	return slices.Concat(n.parents, g.otherEnd(n, sinkNode))
}

// downstream returns n and the nodes that its records reach.
func (g *flowGraph) downstream(n *node) []*node { return reachable(g.successors, n) }

// taskAncestors returns the nodes and their ancestors, without crossing a topic.
func taskAncestors(nodes ...*node) []*node {
	return reachable(func(n *node) []*node { return n.parents }, nodes...)
}

// taskDescendants returns n and its descendants, without crossing a topic.
func taskDescendants(n *node) []*node {
	return reachable(func(n *node) []*node { return n.children }, n)
}

// taskSources returns the sources among the taskAncestors of the nodes.
func taskSources(nodes ...*node) []*node {
	return filterNodes(taskAncestors(nodes...), func(n *node) bool { return n.kind == sourceNode && !n.global })
}

// feeders returns the sources whose records are written to the topic of source.
func (g *flowGraph) feeders(source *node) []*node {
	return taskSources(g.otherEnd(source, sinkNode)...)
}

// receivesChanges reports whether the input of n consists of table changes.
func (g *flowGraph) receivesChanges(n *node) bool {
	from := g.predecessors(n)
	if len(from) == 0 {
		return false
	}
	parent := from[0]
	return parent.table || (!parent.toStream && g.receivesChanges(parent))
}

// dependsOnOrder reports whether the final result of n depends on how the records of different
// upstream tasks are interleaved. For an operator whose input is a table, that is so only if it has
// a clock.
func (g *flowGraph) dependsOnOrder(n *node) bool {
	// These have a clock: they hold records, delete rows, or advance a delayed view by event time.
	if n.maxDelay > 0 || n.expiresRows || n.advancesView {
		return true
	}
	mayKeepState := n.table || n.custom || len(n.stores) > 0
	mergesInputs := len(n.parents) > 1
	// anyOrder marks an aggregation such as Count, whose result is the same in any order.
	return !n.anyOrder && !g.receivesChanges(n) && (mayKeepState || mergesInputs)
}

// lookedUpBy returns the tables in which n looks up the records of a stream.
func (g *flowGraph) lookedUpBy(n *node) []*node {
	if len(n.joinedWith) == 0 || g.receivesChanges(n) {
		return nil
	}
	return filterNodes(n.joinedWith, func(table *node) bool { return table.table })
}

// isTableJoin reports whether n is a stream-table join. Two such joins only read their table, so
// the order between their records does not matter.
func (g *flowGraph) isTableJoin(n *node) bool { return !n.custom && len(g.lookedUpBy(n)) > 0 }

func (g *flowGraph) isLookedUp(table *node) bool {
	return table.table && slices.ContainsFunc(g.nodes, func(n *node) bool {
		return slices.Contains(g.lookedUpBy(n), table)
	})
}

// tableSources returns the sources of the tables in which the task looks up the records of source.
func (g *flowGraph) tableSources(source *node) []*node {
	var tables []*node
	for _, n := range taskDescendants(source) {
		tables = append(tables, g.lookedUpBy(n)...)
	}
	return taskSources(tables...)
}

// rankSources sets the ranks, which order records with equal timestamps. Each source comes after
// its feeders. It also comes after the sources of the tables that it is joined with, unless that
// would form a cycle. It leaves g.sources sorted by rank.
func (g *flowGraph) rankSources() {
	before := make(map[*node][]*node)
	for _, n := range g.sources {
		before[n] = g.feeders(n)
	}
	rankBefore := func(first, second *node) { // unless the opposite order has been chosen already
		if !slices.Contains(reachable(func(n *node) []*node { return before[n] }, first), second) {
			before[second] = append(before[second], first)
		}
	}
	// A record precedes its repartitioned copies, also if it takes a detour through a topic.
	for _, n := range filterNodes(g.sources, func(n *node) bool { return n.detourFrom != nil }) {
		for _, copies := range reachable(g.successors, g.feeders(n)...) {
			if copies.kind == sourceNode && copies.detourFrom == nil && g.subOf[copies] == g.subOf[n] {
				rankBefore(n, copies)
			}
		}
	}
	for _, n := range g.sources {
		for _, table := range g.tableSources(n) {
			rankBefore(table, n)
		}
	}
	var ranked []*node
	var visit func(*node)
	visit = func(n *node) {
		if slices.Contains(ranked, n) {
			return
		}
		for _, other := range before[n] {
			visit(other)
		}
		g.flows[n].Rank = len(ranked)
		ranked = append(ranked, n)
	}
	for _, n := range g.sources {
		visit(n)
	}
	g.sources = ranked
}

func hasTimers(n *node) bool {
	return slices.ContainsFunc(n.stores, func(s *storeSpec) bool { return s.timers })
}

// forceEmitEach turns off the caching of table updates where it would make a downstream result
// depend on when the commits happen.
func (g *flowGraph) forceEmitEach() {
	for _, n := range g.nodes {
		observesEachUpdate := func(d *node) bool { return g.observesEachUpdate(d, n) }
		if !n.table || !slices.ContainsFunc(g.downstream(n)[1:], observesEachUpdate) {
			continue
		}
		stores := n.stores
		if len(stores) == 0 && len(n.parents) > 1 && !g.receivesChanges(n) { // a cogroup's inputs have its store
			stores = n.parents[0].stores
		}
		for _, s := range stores {
			s.emitEach = true
		}
	}
}

// observesEachUpdate reports whether the result of n depends on the intermediate updates of an
// upstream table, or on their order.
func (g *flowGraph) observesEachUpdate(n, table *node) bool {
	switch {
	case n.recordsForView: // it writes each update to a delayed view
		return true
	case n.suppressesWindows() && len(g.lookupsIn(n)) > 0: // a lookup reads the buffered updates that are due
		return true
	case n.custom:
		return len(n.joinedWith) > 0 || hasTimers(n)
	case !g.receivesChanges(n):
		return n.table || len(n.stores) > 0
	case n.maxDelay > 0 && table.grace != nil:
		// n holds the table's windows back and needs their updates in window order. A cache keeps
		// that order only for the fixed windows of a plain aggregation, on a direct path.
		isCogroup := len(table.stores) == 0 // its inputs have the store
		hasSessionsOrSlidingWindows := !isCogroup && table.stores[0].segmentInterval > 0
		// One step of the watermark can also make an earlier operator of the task emit records, and then
		// close their window in n. No commit lies between the two, so a cache would still have the update.
		followsHeldRecords := slices.ContainsFunc(taskAncestors(table.parents...), (*node).emitsByClock)
		return n.parents[0].mayReorderWindows() || isCogroup || hasSessionsOrSlidingWindows || followsHeldRecords
	}
	// A lookup in a table that is derived through a repartition topic would see the cached updates
	// late.
	return g.isLookedUp(n) && slices.ContainsFunc(taskSources(n), func(s *node) bool {
		return s.internal && slices.Contains(g.downstream(table), s)
	})
}

// describeTime fills in the event-time fields of sub, which consists of nodes.
func (g *flowGraph) describeTime(sub *taskrunner.Subtopology, nodes []*node) {
	nodes = filterNodes(nodes, func(n *node) bool { return !n.global })
	sub.Operators = make(map[string]*taskrunner.OperatorTime)
	sub.Clocks = make(map[string]bool)
	for _, n := range nodes {
		op := g.operatorTime(slices.Concat(n.parents, g.lookedUpBy(n))) // a delayed lookup also waits for its table
		op.Sources = append(op.Sources, g.flushWaitsFor(n)...)
		op.Index = n.index
		op.MaxDelay = n.maxDelay
		op.DependsOnExpiry = g.dependsOnExpiry(n)
		// The limiting nodes are those whose watermarks the clock of n must not pass.
		op.Watermark = g.watermarkInputs(g.limitingNodes(n))
		g.describeReaders(op, n)
		if n.hasTimeToLive() {
			// The expiry waits for the lookups in other tasks that need these rows.
			op.RemoteLookups = g.sinks[n]
			op.HasDelayedLookups = slices.ContainsFunc(g.inputsOfRemoteLookups(n), g.isDelayed)
			sub.HeldLookups = append(sub.HeldLookups, g.sourcesOfHeldLookups(n)...)
		}
		if n.maxDelay > 0 {
			op.CloseAfter = n.closeAfter
		}
		sub.Operators[n.name] = op
		n.describeCommittedTimes(sub, op)
		for _, reader := range g.otherEnd(n, sourceNode) {
			sub.RepartitionSinks[n.topic] = g.flows[reader]
		}
	}
	// A task takes turns if it waits for records that result from its own earlier ones.
	sub.TakesTurns = slices.ContainsFunc(nodes, g.takesTurns)
	sub.WatermarkSinks = g.sinksFedBy(nodes)
	g.describeProcessorClocks(sub, nodes)
}

// describeCommittedTimes adds the times that n may commit with its offsets to sub, so that an instance can
// check at its start that they have room. op describes n.
func (n *node) describeCommittedTimes(sub *taskrunner.Subtopology, op *taskrunner.OperatorTime) {
	hasReaders := n.custom || len(op.Readers.Sources) > 0 || len(op.ActiveReaders) > 0
	for _, name := range n.clockNames() {
		sub.Clocks[name] = sub.Clocks[name] || hasReaders
	}
	mayReceiveExpiries := n.trackExpiry != nil || n.waitsForTombstones
	for _, s := range n.stores {
		if s.viewOf != "" || s.timers || mayReceiveExpiries {
			sub.CommittedTimes = append(sub.CommittedTimes, s.name)
		}
	}
}

// clockNames returns the names under which n may commit a clock. A store that is organized by time has
// one under its own name.
func (n *node) clockNames() (names []string) {
	if n.hasOwnClock {
		names = append(names, n.name)
	}
	for _, s := range n.stores {
		isByTime := s.keySuffixSize > 0 || s.appendExpiryKey != nil || s.indexesTimestamps || s.history != nil
		if isByTime && !s.sharesClock && !s.timers {
			names = append(names, s.name)
		}
	}
	return names
}

// closeAfter returns how far the clock of an operator that holds records must move for it to emit
// them all. high is the highest timestamp that it has seen.
func (n *node) closeAfter(high moldau.Timestamp) moldau.Timestamp {
	switch {
	case n.expiresRows: // the end of the input does not make rows older
		return 0
	case n.awaitsWindows: // it holds each row until the row's window closes
		return n.timeUntilClosed(high)
	case n.table: // Suppress with a time limit
		return n.maxDelay
	}
	return n.maxDelay + 1 // a join holds a record until its clock has passed the deadline
}

// operatorTime describes the input of an operator with the given parents.
func (g *flowGraph) operatorTime(parents []*node) *taskrunner.OperatorTime {
	op := &taskrunner.OperatorTime{Processors: g.processorsUpstreamOf(parents)}
	for _, source := range taskSources(parents...) {
		op.Sources = append(op.Sources, g.flows[source])
	}
	return op
}
