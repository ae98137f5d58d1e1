package streams

import (
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// A watermark is the lowest timestamp that is still expected at a node. An operator that acts on
// event time has a clock, which follows its watermark.
//
// If a source's records return to their own task through a repartition topic, waiting for them
// takes a commit per record. Build avoids that in two ways. A detour sends the direct input of an
// operator through a topic too, where it is merged with its repartitioned results, the copies. A
// view hides each update of a table from a join until a marker for it has returned through a topic.

// flowGraph is the operator graph with its repartition topics as edges. It derives what the runtime
// needs to know to process records in event-time order: a Flow for each source, which says whose
// records it waits for.
type flowGraph struct {
	nodes       []*node // without those of global tables, in creation order
	sources     []*node
	flows       map[*node]*taskrunner.Flow // by source
	subOf       map[*node]int              // the index of each node's sub-topology
	inOrderWith map[*node][]*node          // by source, those of its task with which it must stay in order
	// sinks also has an entry for each expiring table that other tasks look up, which describes the
	// watermark of those lookups.
	sinks   map[*node]*taskrunner.Sink  // what each sink node's watermark depends on
	outputs map[string]*taskrunner.Sink // by output topic; "" is for topics chosen per record
}

func newFlowGraph(subs [][]*node) *flowGraph {
	g := newWaitGraph(subs)
	g.describeSinks() // what the watermark of each depends on
	g.groupSources()  // so that an idle one can follow the watermark of those whose records it meets
	g.describeCopiesOfDetours()
	g.describeLookupOrder()
	if !g.sortsInputs() {
		g.describePreviews()
	}
	g.forceEmitEach()
	g.markTopicsBehindCaches()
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
				ExtractsTimestamps: n.sourceSettings.extractTime != nil,
				IsDetour:           n.isDetour(),
				Sort:               n.sourceSettings.sort,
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
		for _, feeder := range g.sourcesFeeding(n) {
			g.flows[n].Feeders = append(g.flows[n].Feeders, g.flows[feeder])
			g.flows[feeder].FeedsOrdered = g.flows[feeder].FeedsOrdered || g.flows[n].Ordered
		}
	}
	for _, n := range g.sources {
		// At the end of App.RunToEnd, the operators are flushed: they emit all that they hold.
		g.flows[n].FlushedAfter = g.sourcesToDrainBeforeFlush(g.otherEndOfTopic(n, sinkNode)...)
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

// otherEndOfTopic returns the nodes at the other end of the repartition topic of n: its sources or
// its sinks, as kind says. It returns nil if n has no such topic, or is of that kind itself.
func (g *flowGraph) otherEndOfTopic(n *node, kind nodeKind) []*node {
	if !n.hasInternalTopic || n.kind == kind {
		return nil
	}
	return filterNodes(g.nodes, func(other *node) bool {
		return other.kind == kind && other.hasInternalTopic && other.topic == n.topic
	})
}

// successors and predecessors return the neighbors of n, across internal topics.
func (g *flowGraph) successors(n *node) []*node {
	return slices.Concat(n.children, g.otherEndOfTopic(n, sourceNode))
}

func (g *flowGraph) predecessors(n *node) []*node {
	return slices.Concat(n.parents, g.otherEndOfTopic(n, sinkNode))
}

// downstream returns n and the nodes that its records reach.
func (g *flowGraph) downstream(n *node) []*node { return reachable(g.successors, n) }

// ancestorsInTask returns the nodes and their ancestors, without crossing a topic.
func ancestorsInTask(nodes ...*node) []*node {
	return reachable(func(n *node) []*node { return n.parents }, nodes...)
}

// descendantsInTask returns n and its descendants, without crossing a topic.
func descendantsInTask(n *node) []*node {
	return reachable(func(n *node) []*node { return n.children }, n)
}

// upstreamSourcesInTask returns the sources among the ancestorsInTask of the nodes.
func upstreamSourcesInTask(nodes ...*node) []*node {
	return filterNodes(ancestorsInTask(nodes...), func(n *node) bool { return n.kind == sourceNode && !n.global })
}

// sourcesFeeding returns the sources whose records are written to the topic of source.
func (g *flowGraph) sourcesFeeding(source *node) []*node {
	return upstreamSourcesInTask(g.otherEndOfTopic(source, sinkNode)...)
}

// hasTableInput reports whether the input of n consists of table changes.
func (g *flowGraph) hasTableInput(n *node) bool {
	from := g.predecessors(n)
	if len(from) == 0 {
		return false
	}
	parent := from[0]
	if parent.isDetour() { // a shared one may carry both a stream and the changes of a table
		parent = parent.detourFrom[slices.Index(parent.children, n)]
	}
	return parent.isTable || (!parent.convertsToStream && g.hasTableInput(parent))
}

// dependsOnOrder reports whether the final result of n depends on how the records of different
// upstream tasks are interleaved. For an operator whose input is a table, that is so only if it has
// a clock.
func (g *flowGraph) dependsOnOrder(n *node) bool {
	// These have a clock: by event time, they hold records, delete rows, or show a table's updates
	// to a join.
	if n.maxOutputDelay > 0 || n.deletesExpiredRows || n.appliesViewMarkers {
		return true
	}
	mayKeepState := n.isTable || n.isUserProcessor || len(n.stores) > 0
	mergesInputs := len(n.parents) > 1
	return !n.ignoresOrder && !g.hasTableInput(n) && (mayKeepState || mergesInputs)
}

// tablesLookedUpBy returns the tables in which n looks up the records of a stream.
func (g *flowGraph) tablesLookedUpBy(n *node) []*node {
	if len(n.joinedWith) == 0 || g.hasTableInput(n) {
		return nil
	}
	return filterNodes(n.joinedWith, func(table *node) bool { return table.isTable })
}

// isStreamTableJoin reports whether n is a stream-table join. Two such joins only read their table,
// so the order between their records does not matter.
func (g *flowGraph) isStreamTableJoin(n *node) bool {
	return !n.isUserProcessor && len(g.tablesLookedUpBy(n)) > 0
}

func (g *flowGraph) isLookedUp(table *node) bool {
	return table.isTable && slices.ContainsFunc(g.nodes, func(n *node) bool {
		return slices.Contains(g.tablesLookedUpBy(n), table)
	})
}

// tableSources returns the sources of the tables in which the task looks up the records of source.
func (g *flowGraph) tableSources(source *node) []*node {
	var tables []*node
	for _, n := range descendantsInTask(source) {
		tables = append(tables, g.tablesLookedUpBy(n)...)
	}
	return upstreamSourcesInTask(tables...)
}

// rankSources sets the ranks, which order records with equal timestamps. Each source comes after
// its feeders. It also comes after the sources of the tables that it is joined with, unless that
// would form a cycle. It leaves g.sources sorted by rank.
func (g *flowGraph) rankSources() {
	before := make(map[*node][]*node)
	for _, n := range g.sources {
		before[n] = g.sourcesFeeding(n)
	}
	rankBefore := func(first, second *node) { // unless the opposite order has been chosen already
		if !slices.Contains(reachable(func(n *node) []*node { return before[n] }, first), second) {
			before[second] = append(before[second], first)
		}
	}
	// At equal timestamps, a record in a detour must precede its copies.
	for _, n := range filterNodes(g.sources, (*node).isDetour) {
		for _, copies := range reachable(g.successors, g.sourcesFeeding(n)...) {
			if copies.kind == sourceNode && !copies.isDetour() && g.subOf[copies] == g.subOf[n] {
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
		if slices.Contains(ranked, n) { // it has followed one of those, as a detour does
			return
		}
		g.flows[n].Rank = len(ranked)
		ranked = append(ranked, n)
		// A detour takes the place of its feeders.
		isUnranked := func(feeder *node) bool { return !slices.Contains(ranked, feeder) }
		for _, detour := range filterNodes(g.sources, (*node).isDetour) {
			feeders := g.sourcesFeeding(detour)
			followsN := slices.Contains(feeders, n) && !slices.ContainsFunc(feeders, isUnranked)
			if followsN {
				visit(detour)
			}
		}
	}
	for _, n := range g.sources {
		visit(n)
	}
	g.sources = ranked
}

func hasTimers(n *node) bool {
	return slices.ContainsFunc(n.stores, func(s *storeSpec) bool { return s.holdsTimers })
}

// forceEmitEach turns off the caching of table updates where it would make a downstream result
// depend on when the commits happen.
func (g *flowGraph) forceEmitEach() {
	for _, n := range g.nodes {
		observesEachUpdate := func(d *node) bool { return g.observesEachUpdate(d, n) }
		if !n.isTable || !slices.ContainsFunc(g.downstream(n)[1:], observesEachUpdate) {
			continue
		}
		stores := n.stores
		if len(n.parents) > 0 && n.parents[0].cogroup == n { // a cogroup's inputs have its store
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
	case n.recordsViewUpdates: // a join must be able to read the table as it was before each update
		return true
	case n.emitsEarly: // a cached update may include records from after an early result was due
		return true
	case n.isBufferLookedUp: // a lookup reads the buffered updates that are due
		return true
	case n.isUserProcessor:
		// Its clock would pass the cached updates, so their entries could expire before they are written.
		hasExpiringStore := slices.ContainsFunc(n.stores, (*storeSpec).isOrganizedByTime)
		return len(n.joinedWith) > 0 || hasTimers(n) || hasExpiringStore
	case !g.hasTableInput(n):
		return n.isTable || len(n.stores) > 0
	case n.maxOutputDelay > 0 && table.aggregatesWindows():
		// n holds the table's windows back and needs their updates in window order. A cache keeps
		// that order only for the fixed windows of a plain aggregation, on a direct path.
		isCogroup := len(table.stores) == 0 // its inputs have the store
		hasSessionsOrSlidingWindows := !isCogroup && table.stores[0].hasVariableWindows()
		// One step of the watermark can also make an earlier operator of the task emit records, and then
		// close their window in n. No commit lies between the two, so a cache would still have the update.
		followsHeldRecords := slices.ContainsFunc(ancestorsInTask(table.parents...), (*node).emitsByClock)
		return n.parents[0].mayReorderWindows() || isCogroup || hasSessionsOrSlidingWindows || followsHeldRecords
	}
	// A lookup in a table that is derived through a repartition topic would see the cached updates
	// late.
	return g.isLookedUp(n) && slices.ContainsFunc(upstreamSourcesInTask(n), func(s *node) bool {
		return s.hasInternalTopic && slices.Contains(g.downstream(table), s)
	})
}

// describeTime fills in the event-time fields of sub, which consists of nodes.
func (g *flowGraph) describeTime(sub *taskrunner.Subtopology, nodes []*node) {
	nodes = filterNodes(nodes, func(n *node) bool { return !n.global })
	sub.Operators = make(map[string]*taskrunner.OperatorTime)
	sub.Clocks = make(map[string]bool)
	for _, n := range nodes {
		// A stream-table join with a grace period also waits for its table.
		op := g.operatorTime(slices.Concat(n.parents, g.tablesLookedUpBy(n)))
		// App.RunToEnd makes the operator emit all that it holds once op.Sources are drained.
		op.Sources = append(op.Sources, g.sourcesToDrainBeforeFlush(n)...)
		op.Index = n.index
		op.MaxDelay = n.maxOutputDelay
		if n.buffersRecords {
			op.MaxDelay = n.bufferGrace
		}
		op.DependsOnExpiry = g.dependsOnExpiry(n)
		op.DelaysExpiry = n.holdsRecords() && slices.ContainsFunc(g.downstream(n), (*node).usesExpiringStore)
		op.Watermark = g.watermarkInputs(g.nodesAwaitedByClock(n))
		op.Lookups = g.independentLookups(n)
		if n.isSuppression && !n.holdsUntilWindowCloses { // windows wait for the watermark of their lookups
			op.InOrderWith = g.sourceFlows(g.sourcesOfDirectLookups(n))
		}
		g.describeReaders(op, n)
		if n.hasTimeToLive() {
			// The expiry waits for the lookups in other tasks that need these rows. An operator may
			// delay the records of a lookup: HasDelayedLookups says so for those in other tasks,
			// and HeldLookups has the sources that App.RunToEnd must flush before the rows expire.
			op.RemoteLookups = g.sinks[n]
			op.HasDelayedLookups = slices.ContainsFunc(g.inputsOfRemoteLookups(n), g.isDelayedUpstream)
			sub.HeldLookups = append(sub.HeldLookups, g.sourcesOfHeldLookups(n)...)
		}
		if n.maxOutputDelay > 0 {
			op.CloseAfter = n.closeAfter
		}
		sub.Operators[n.name] = op
		n.describeCommittedTimes(sub, op)
		for _, reader := range g.otherEndOfTopic(n, sourceNode) {
			sub.RepartitionSinks[n.topic] = g.flows[reader]
		}
	}
	// A task takes turns if it waits for records that result from its own earlier ones.
	if at := slices.IndexFunc(nodes, g.takesTurns); at >= 0 {
		sub.TakesTurns = true
		sub.TurnCause = nodes[at].turnCause
	}
	sub.WatermarkSinks = g.sinksFedBy(nodes)
	g.describeProcessorClocks(sub, nodes)
}

// describeCommittedTimes adds the times that n may commit with its offsets to sub, so that an
// instance can check at its start that they fit in the offset metadata. op describes n.
func (n *node) describeCommittedTimes(sub *taskrunner.Subtopology, op *taskrunner.OperatorTime) {
	// A clock commits one more time if its store's deletions wait for the joins and processors that
	// read the store. They always wait for Readers, and for ActiveReaders unless those are idle.
	// The clocks of a processor are all counted as such.
	hasReaders := n.isUserProcessor || len(op.Readers.Sources) > 0 || len(op.ActiveReaders) > 0
	for _, name := range n.clockNames() {
		sub.Clocks[name] = sub.Clocks[name] || hasReaders
	}
	// To recognize late records, these stores commit the highest time of an update that a join has
	// seen, of a timer that has passed, or of an upstream row's expiry. The last applies to tables
	// such as those of ToTable, GroupTable and TopN. It is an upper bound, because it counts them
	// even if no upstream row has a time to live. A sort commits its sequence number there.
	mayGetExpiryTombstones := n.hasExpiringInput() || n.learnsExpiryFromTombstones
	for _, s := range n.stores {
		if s.viewOf != "" || s.holdsTimers || mayGetExpiryTombstones || n.isSort() {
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
		hasClock := !s.usesOtherStoreClock && !s.holdsTimers // timers use the clock of their processor
		if s.isOrganizedByTime() && hasClock {
			names = append(names, s.name)
		}
	}
	return names
}

func (s *storeSpec) isOrganizedByTime() bool {
	hasWindowedKeys := s.timeSuffixSize > 0
	hasIndexByTime := s.appendExpiryKey != nil || s.indexesTimestamps
	isVersioned := s.history != nil
	return hasWindowedKeys || hasIndexByTime || isVersioned
}

// closeAfter returns how far the clock of an operator that holds records must move for it to emit
// them all. high is the highest timestamp that it has seen.
func (n *node) closeAfter(high moldau.Timestamp) moldau.Timestamp {
	switch {
	case n.deletesExpiredRows: // the end of the input does not make rows older
		return 0
	case n.holdsUntilWindowCloses: // it holds each row until the row's window closes
		return n.timeUntilClosed(high)
	case n.isTable: // Suppress with a time limit
		return n.maxOutputDelay
	}
	return n.maxOutputDelay + 1 // a join holds a record until its clock has passed the deadline
}

// operatorTime describes the input of an operator with the given parents.
func (g *flowGraph) operatorTime(parents []*node) *taskrunner.OperatorTime {
	op := &taskrunner.OperatorTime{Processors: g.retimingProcessors(parents)}
	for _, source := range upstreamSourcesInTask(parents...) {
		op.Sources = append(op.Sources, g.flows[source])
	}
	return op
}
