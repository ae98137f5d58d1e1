package plan

import (
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// A watermark is the lowest timestamp that is still expected at a node. An operator that acts on
// event time has a clock, which follows its watermark.

// flowGraph is the operator graph with its repartition topics as edges. It derives what the runtime
// needs to know to process records in event-time order: a Flow for each source, which says whose
// records it waits for.
type flowGraph struct {
	nodes       []*Node // without those of global tables, in creation order
	sources     []*Node
	flows       map[*Node]*taskrunner.Flow  // by source
	subOf       map[*Node]int               // the index of each node's sub-topology
	inOrderWith map[*Node][]*Node           // by source, those of its task with which it must stay in order
	sinks       map[*Node]*taskrunner.Sink  // what each sink node's watermark depends on
	outputs     map[string]*taskrunner.Sink // by output topic; "" is for topics chosen per record
}

func newFlowGraph(subs [][]*Node) *flowGraph {
	g := newWaitGraph(subs)
	g.describeSinks() // what the watermark of each depends on
	g.groupSources()  // so that an idle one can follow the watermark of those whose records it meets
	g.markSourcesThatLoadFirst()
	g.markTablesThatMayLoadLate()
	g.forceEmitEach()
	g.markTopicsBehindCaches()
	return g
}

// newWaitGraph returns a flowGraph that only knows which sources wait for each other. It changes
// nothing in the nodes.
func newWaitGraph(subs [][]*Node) *flowGraph {
	g := &flowGraph{flows: make(map[*Node]*taskrunner.Flow), subOf: make(map[*Node]int)}
	for sub, nodes := range subs {
		for _, n := range nodes {
			if !n.Global {
				g.nodes = append(g.nodes, n)
				g.subOf[n] = sub
			}
		}
	}
	slices.SortFunc(g.nodes, func(a, b *Node) int { return a.Index - b.Index })
	for _, n := range g.nodes {
		if n.Kind == SourceNode {
			g.sources = append(g.sources, n)
			g.flows[n] = &taskrunner.Flow{
				Topic:              n.Topic,
				ExtractsTimestamps: n.Source.ExtractTime != nil,
				Sort:               n.Source.sort,
			}
		}
	}
	for _, n := range g.sources {
		// A source is ordered if a downstream result depends on the order of its records.
		g.flows[n].Ordered = slices.ContainsFunc(g.downstream(n), func(d *Node) bool {
			// A table that derives from others ends with the same rows in any order, but passes through other ones.
			showsIntermediateRows := d.IsTable && g.hasTableInput(d) && g.feedsDecision(d)
			return g.dependsOnOrder(d) || g.isLookedUp(d) || showsIntermediateRows
		})
	}
	for _, n := range g.sources {
		for _, feeder := range g.sourcesFeeding(n) {
			g.flows[n].Feeders = append(g.flows[n].Feeders, g.flows[feeder])
			g.flows[feeder].FeedsOrdered = g.flows[feeder].FeedsOrdered || g.flows[n].Ordered
		}
	}
	for _, n := range g.sources {
		// At the end of App.RunToEnd, the operators are flushed: they emit all that they hold.
		g.flows[n].FlushedAfter = g.sourcesToDrainBeforeFlush(g.otherEndOfTopic(n, SinkNode)...)
		g.flows[n].DependsOnExpiry = g.dependsOnExpiry(n)
	}
	g.rankSources()
	// Decide which sources of a task wait for each other, and which may run ahead of another.
	g.findMeetingSources()
	g.markLaggingSources()
	return g
}

// reachable returns the nodes that can be reached from start by following next, including start.
func reachable(next func(*Node) []*Node, start ...*Node) []*Node {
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
func filterNodes(nodes []*Node, keep func(*Node) bool) []*Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *Node) bool { return !keep(n) })
}

// otherEndOfTopic returns the nodes at the other end of the repartition topic of n: its sources or
// its sinks, as kind says. It returns nil if n has no such topic, or is of that kind itself.
func (g *flowGraph) otherEndOfTopic(n *Node, kind Kind) []*Node {
	if !n.HasInternalTopic || n.Kind == kind {
		return nil
	}
	return filterNodes(g.nodes, func(other *Node) bool {
		return other.Kind == kind && other.HasInternalTopic && other.Topic == n.Topic
	})
}

// successors and predecessors return the neighbors of n, across internal topics.
func (g *flowGraph) successors(n *Node) []*Node {
	return slices.Concat(n.Children, g.otherEndOfTopic(n, SourceNode))
}

func (g *flowGraph) predecessors(n *Node) []*Node {
	return slices.Concat(n.Parents, g.otherEndOfTopic(n, SinkNode))
}

// downstream returns n and the nodes that its records reach.
func (g *flowGraph) downstream(n *Node) []*Node { return reachable(g.successors, n) }

// AncestorsInTask returns the nodes and their ancestors, without crossing a topic.
func AncestorsInTask(nodes ...*Node) []*Node {
	return reachable(func(n *Node) []*Node { return n.Parents }, nodes...)
}

// descendantsInTask returns n and its descendants, without crossing a topic.
func descendantsInTask(n *Node) []*Node {
	return reachable(func(n *Node) []*Node { return n.Children }, n)
}

// UpstreamSourcesInTask returns the sources among the AncestorsInTask of the nodes.
func UpstreamSourcesInTask(nodes ...*Node) []*Node {
	return filterNodes(AncestorsInTask(nodes...), func(n *Node) bool { return n.Kind == SourceNode && !n.Global })
}

// sourcesFeeding returns the sources whose records are written to the topic of source.
func (g *flowGraph) sourcesFeeding(source *Node) []*Node {
	return UpstreamSourcesInTask(g.otherEndOfTopic(source, SinkNode)...)
}

// hasTableInput reports whether the input of n consists of table changes.
func (g *flowGraph) hasTableInput(n *Node) bool {
	from := g.predecessors(n)
	if len(from) == 0 {
		return false
	}
	parent := from[0]
	return parent.IsTable || (!parent.Traits().ConvertsToStream && g.hasTableInput(parent))
}

// dependsOnOrder reports whether the final result of n depends on how the records of different
// upstream tasks are interleaved. For an operator whose input is a table, that is so only if it has
// a clock.
func (g *flowGraph) dependsOnOrder(n *Node) bool {
	// These have a clock: by event time, they hold records, delete rows, or show a table's updates
	// to a join.
	showsViewUpdates := n.View != nil && !n.recordsViewUpdates()
	if n.timing().MaxOutputDelay > 0 || n.timing().DeletesExpiredRows || showsViewUpdates {
		return true
	}
	mayKeepState := n.IsTable || n.Traits().IsUserProcessor || len(n.Stores) > 0
	mergesInputs := len(n.Parents) > 1
	return !n.Traits().IgnoresOrder && !g.hasTableInput(n) && (mayKeepState || mergesInputs)
}

// tablesLookedUpBy returns the tables in which n looks up the records of a stream.
func (g *flowGraph) tablesLookedUpBy(n *Node) []*Node {
	if len(n.JoinedWith) == 0 || g.hasTableInput(n) {
		return nil
	}
	return filterNodes(n.JoinedWith, func(table *Node) bool { return table.IsTable })
}

// isStreamTableJoin reports whether n is a stream-table join. Two such joins only read their table,
// so the order between their records does not matter.
func (g *flowGraph) isStreamTableJoin(n *Node) bool {
	return !n.Traits().IsUserProcessor && len(g.tablesLookedUpBy(n)) > 0
}

func (g *flowGraph) isLookedUp(table *Node) bool {
	return table.IsTable && slices.ContainsFunc(g.nodes, func(n *Node) bool {
		return slices.Contains(g.tablesLookedUpBy(n), table)
	})
}

// tableSources returns the sources of the tables in which the task looks up the records of source.
func (g *flowGraph) tableSources(source *Node) []*Node {
	var tables []*Node
	for _, n := range descendantsInTask(source) {
		tables = append(tables, g.tablesLookedUpBy(n)...)
	}
	return UpstreamSourcesInTask(tables...)
}

// rankSources sets the ranks, which order records with equal timestamps. Each source comes after
// its feeders. It also comes after the sources of the tables that it is joined with, unless that
// would form a cycle. It leaves g.sources sorted by rank.
func (g *flowGraph) rankSources() {
	before := make(map[*Node][]*Node)
	for _, n := range g.sources {
		before[n] = g.sourcesFeeding(n)
	}
	rankBefore := func(first, second *Node) { // unless the opposite order has been chosen already
		if !slices.Contains(reachable(func(n *Node) []*Node { return before[n] }, first), second) {
			before[second] = append(before[second], first)
		}
	}
	for _, n := range g.sources {
		for _, table := range g.tableSources(n) {
			rankBefore(table, n)
		}
	}
	var ranked []*Node
	var visit func(*Node)
	visit = func(n *Node) {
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

func hasTimers(n *Node) bool {
	return slices.ContainsFunc(n.Stores, func(s *Store) bool { return s.HoldsTimers })
}

// forceEmitEach turns off the caching of table updates where it would make a downstream result
// depend on when the commits happen.
func (g *flowGraph) forceEmitEach() {
	for _, n := range g.nodes {
		observesEachUpdate := func(d *Node) bool { return g.observesEachUpdate(d, n) }
		if !n.IsTable {
			continue
		}
		if !g.feedsDecision(n) && !slices.ContainsFunc(g.downstream(n)[1:], observesEachUpdate) {
			continue
		}
		stores := n.Stores
		if len(n.Parents) > 0 && n.Parents[0].Cogroup == n { // a cogroup's inputs have its store
			stores = n.Parents[0].Stores
		}
		for _, s := range stores {
			s.EmitEach = true
		}
	}
}

// feedsDecision reports whether the intermediate updates of a table reach an operator that may act on one
// and not on the next, as a filter for an alert does. They do not pass an operator that emits final windows.
func (g *flowGraph) feedsDecision(table *Node) bool {
	receivers := func(n *Node) []*Node {
		if n.timing().HoldsUntilWindowCloses {
			return nil
		}
		return g.successors(n)
	}
	return slices.ContainsFunc(reachable(receivers, table), func(n *Node) bool {
		return n.Traits().SelectsRecords || n.Traits().IsUserProcessor
	})
}

// observesEachUpdate reports whether the result of n depends on the intermediate updates of an
// upstream table, or on their order.
func (g *flowGraph) observesEachUpdate(n, table *Node) bool {
	switch {
	case n.recordsViewUpdates(): // a join must be able to read the table as it was before each update
		return true
	case n.timing().EmitsEarly: // a cached update may include records from after an early result was due
		return true
	case n.suppressesWindows() && len(g.lookupsInStoreOf(n)) > 0: // a lookup reads the windows that are due
		return true
	case n.Traits().IsUserProcessor:
		// Its clock would pass the cached updates, so their entries could expire before they are written.
		hasExpiringStore := slices.ContainsFunc(n.Stores, (*Store).isOrganizedByTime)
		return len(n.JoinedWith) > 0 || hasTimers(n) || hasExpiringStore
	case !g.hasTableInput(n):
		return n.IsTable || len(n.Stores) > 0
	case n.timing().MaxOutputDelay > 0 && table.aggregatesWindows():
		// n holds the table's windows back and needs their updates in window order. A cache keeps
		// that order only for the fixed windows of a plain aggregation, on a direct path.
		isCogroup := len(table.Stores) == 0 // its inputs have the store
		hasSessionsOrSlidingWindows := !isCogroup && table.Stores[0].HasVariableWindows()
		// One step of the watermark can also make an earlier operator of the task emit records, and then
		// close their window in n. No commit lies between the two, so a cache would still have the update.
		followsHeldRecords := slices.ContainsFunc(AncestorsInTask(table.Parents...), (*Node).emitsByClock)
		return n.Parents[0].MayReorderWindows() || isCogroup || hasSessionsOrSlidingWindows || followsHeldRecords
	}
	// A lookup in a table that is derived through a repartition topic would see the cached updates
	// late.
	return g.isLookedUp(n) && slices.ContainsFunc(UpstreamSourcesInTask(n), func(s *Node) bool {
		return s.HasInternalTopic && slices.Contains(g.downstream(table), s)
	})
}

// describeTime fills in the event-time fields of sub, which consists of nodes.
func (g *flowGraph) describeTime(sub *taskrunner.Subtopology, nodes []*Node) {
	nodes = filterNodes(nodes, func(n *Node) bool { return !n.Global })
	sub.Operators = make(map[string]*taskrunner.OperatorTime)
	sub.Clocks = make(map[string]bool)
	for _, n := range nodes {
		// A stream-table join with a grace period also waits for its table.
		op := g.operatorTime(slices.Concat(n.Parents, g.tablesLookedUpBy(n)))
		// App.RunToEnd makes the operator emit all that it holds once op.Sources are drained.
		op.Sources = append(op.Sources, g.sourcesToDrainBeforeFlush(n)...)
		op.Tables = g.sourceFlows(UpstreamSourcesInTask(g.tablesLookedUpBy(n)...))
		op.Index = n.Index
		op.ExpiresRows = n.timing().DeletesExpiredRows
		op.MaxDelay = n.timing().MaxOutputDelay
		if n.timing().BuffersRecords {
			op.MaxDelay = n.timing().BufferGrace
		}
		op.DependsOnExpiry = g.dependsOnExpiry(n)
		op.DelaysExpiry = n.holdsRecords() && slices.ContainsFunc(g.downstream(n), (*Node).usesExpiringStore)
		op.Watermark = g.watermarkInputs(g.nodesAwaitedByClock(n))
		op.Lookups = g.independentLookups(n)
		g.describeReaders(op, n)
		if n.hasTimeToLive() {
			sub.HeldLookups = append(sub.HeldLookups, g.sourcesOfHeldLookups(n)...)
		}
		if n.timing().MaxOutputDelay > 0 {
			op.CloseAfter = n.closeAfter
		}
		if g.feedsWindowSuppression(n) {
			op.FeedsFinalResults = true
			op.CloseAfter = n.timeUntilClosed
		}
		sub.Operators[n.Name] = op
		n.describeCommittedTimes(sub, op)
		for _, reader := range g.otherEndOfTopic(n, SourceNode) {
			sub.RepartitionSinks[n.Topic] = g.flows[reader]
		}
	}
	// A task takes turns if it waits for records that result from its own earlier ones.
	sub.TakesTurns = slices.ContainsFunc(nodes, g.takesTurns)
	sub.WatermarkSinks = g.sinksFedBy(nodes)
	g.describeProcessorClocks(sub, nodes)
}

// describeCommittedTimes adds the times that n may commit with its offsets to sub, so that an
// instance can check at its start that they fit in the offset metadata. op describes n.
func (n *Node) describeCommittedTimes(sub *taskrunner.Subtopology, op *taskrunner.OperatorTime) {
	// A clock commits one more time if its store's deletions wait for the joins and processors that
	// read the store. They always wait for Readers, and for ActiveReaders unless those are idle.
	// The clocks of a processor are all counted as such.
	hasReaders := n.Traits().IsUserProcessor || len(op.Readers.Sources) > 0 || len(op.ActiveReaders) > 0
	for _, name := range n.clockNames() {
		sub.Clocks[name] = sub.Clocks[name] || hasReaders
	}
	// To recognize late records, timers commit the highest time that has passed.
	for _, s := range n.Stores {
		if s.HoldsTimers {
			sub.CommittedTimes = append(sub.CommittedTimes, s.Name)
		}
	}
}

// clockNames returns the names under which n may commit a clock. A store that is organized by time has
// one under its own name.
func (n *Node) clockNames() (names []string) {
	for _, s := range n.Stores {
		hasClock := !s.UsesOtherStoreClock && !s.HoldsTimers // timers use the clock of their processor
		if s.isOrganizedByTime() && hasClock {
			names = append(names, s.Name)
		}
	}
	return names
}

// closeAfter returns how far the clock of an operator that holds records must move for it to emit
// them all. high is the highest timestamp that it has seen.
func (n *Node) closeAfter(high moldau.Timestamp) moldau.Timestamp {
	switch {
	case n.timing().DeletesExpiredRows: // the end of the input does not make rows older
		return 0
	case n.timing().HoldsUntilWindowCloses: // it holds each row until the row's window closes
		return n.timeUntilClosed(high)
	case n.IsTable: // Suppress with a time limit
		return n.timing().MaxOutputDelay
	}
	return n.timing().MaxOutputDelay + 1 // a join holds a record until its clock has passed the deadline
}

// operatorTime describes the input of an operator with the given parents.
func (g *flowGraph) operatorTime(parents []*Node) *taskrunner.OperatorTime {
	op := &taskrunner.OperatorTime{Processors: g.retimingProcessors(parents)}
	for _, source := range UpstreamSourcesInTask(parents...) {
		op.Sources = append(op.Sources, g.flows[source])
	}
	return op
}
