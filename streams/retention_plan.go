package streams

import (
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// A store deletes windows and versions by its operator's clock. The joins and processors that read
// the store can be any distance behind that clock, because their records were delayed or have yet
// to return through a repartition topic. The clock cannot wait for them, because they may be
// waiting for the clock. So only the deletion waits, which emits nothing. This file finds those
// readers, and rejects the lookups for which waiting does not help. A Flow describes a source to
// the runtime. See docs/adr/0075.

// describeReaders records in op for which readers n keeps its windows or its history.
func (g *flowGraph) describeReaders(op *taskrunner.OperatorTime, n *node) {
	op.Readers = g.watermarkInputs(g.inputsAwaitedToDelete(n))
	usesHistory := slices.ContainsFunc(n.stores, func(s *storeSpec) bool { return s.history != nil })
	if !usesHistory || g.isStreamTableJoin(n) {
		return
	}
	// A trailing stream is one that the table does not wait for: the table runs ahead of a join
	// that reads its history, or an operator delays the stream's records. Such a stream holds back
	// the deletion of the history even while it is idle, because it may have older records in
	// transit. A stream that is processed in order with the table has none while it is idle.
	var trailing, inOrder []*node
	for _, reader := range g.readersOf(n) {
		switch {
		case reader == n: // the clock of a processor waits for its own input
		case g.hasTableInput(reader): // a join of tables reads only the current rows
		case reader.readsVersionHistory || slices.ContainsFunc(reader.parents, g.isDelayedUpstream):
			trailing = append(trailing, reader)
		default:
			inOrder = append(inOrder, reader)
		}
	}
	// The store always waits for Readers, and for ActiveReaders unless they are idle. Readers also
	// has the operators that delay records, whereas the streams in order have only sources. This
	// replaces nothing: a node with a history aggregates no windows, so Readers is empty so far.
	op.Readers = g.watermarkInputs(ancestorsInTask(trailing...))
	op.ActiveReaders = g.sourceFlows(upstreamSourcesInTask(inOrder...))
}

// inputsAwaitedToDelete returns the nodes that deliver records to the readers of the windows of n.
func (g *flowGraph) inputsAwaitedToDelete(n *node) []*node {
	if !n.aggregatesWindows() {
		return nil
	}
	var all []*node
	for _, reader := range g.readersOf(n) {
		if g.hasTableInput(reader) {
			// The deletion need not wait for an operator that holds back the other side of a join
			// of tables, because Build then requires a Retention that covers the delay.
			all = append(all, upstreamSourcesInTask(reader)...)
		} else {
			all = append(all, ancestorsInTask(reader)...)
		}
	}
	return all
}

// readersOf returns the joins and processors that read a store of n.
func (g *flowGraph) readersOf(n *node) []*node {
	stores := n.stores
	if len(n.parents) > 0 && n.parents[0].cogroup == n { // the inputs of a cogroup have its store
		stores = n.parents[0].stores
	}
	return filterNodes(g.nodes, func(reader *node) bool {
		isJoin := len(reader.joinedWith) > 0 && reader.cogroup == nil
		usesStore := slices.ContainsFunc(reader.stores, func(s *storeSpec) bool { return slices.Contains(stores, s) })
		return usesStore && (isJoin || reader.isUserProcessor)
	})
}

// lookupsInStoreOf returns the stream-table joins and processors that read a store of n.
func (g *flowGraph) lookupsInStoreOf(n *node) []*node {
	return filterNodes(g.readersOf(n), func(reader *node) bool { return !g.hasTableInput(reader) })
}

// sourcesOfDirectLookups returns the sources whose records read a store of n without a view.
func (g *flowGraph) sourcesOfDirectLookups(n *node) []*node {
	return upstreamSourcesInTask(slices.DeleteFunc(g.lookupsInStoreOf(n), (*node).letsTableRunAhead)...)
}

// holdsRecords reports whether n keeps records or updates until its clock has passed them. The
// output of a table with a time to live lags too, but only its tombstones do.
func (n *node) holdsRecords() bool { return n.maxOutputDelay > 0 && !n.deletesExpiredRows }

// suppressesWindows reports whether n is a SuppressUntilWindowCloses, and not an EmitFinal.
func (n *node) suppressesWindows() bool { return n.holdsUntilWindowCloses && !n.aggregatesWindows() }

// sourcesToDrainBeforeFlush returns the sources that App.RunToEnd must drain, besides those
// upstream, before the nodes and their ancestors can emit all that they hold:
//   - A join with a grace period, and a processor with timers, need their tables.
//   - Timers also need the tables in which their records are looked up.
//   - A suppression waits for its readers, whose records may be from before a change is due.
//
// Of the last two, sources whose records are delayed upstream are left out, because they may be
// waiting for the flush.
func (g *flowGraph) sourcesToDrainBeforeFlush(nodes ...*node) []*taskrunner.Flow {
	var ownTables, downstream []*node
	for _, n := range ancestorsInTask(nodes...) {
		if n.holdsRecords() || n.hasStreamTimeTimers {
			ownTables = append(ownTables, upstreamSourcesInTask(g.tablesLookedUpBy(n)...)...)
		}
		if n.hasStreamTimeTimers {
			downstream = append(downstream, g.tableSources(n)...)
		}
		if n.isSuppression {
			downstream = append(downstream, upstreamSourcesInTask(g.lookupsInStoreOf(n)...)...)
		}
	}
	return g.sourceFlows(slices.Concat(ownTables, slices.DeleteFunc(downstream, g.isDelayedUpstream)))
}

// sourcesOfHeldLookups returns the sources that App.RunToEnd must flush before the expiring table
// n, because an operator holds their records back on the way to a lookup. It omits those that
// depend on an expiry, which may be waiting for n.
func (g *flowGraph) sourcesOfHeldLookups(n *node) []*taskrunner.Flow {
	inputs := ancestorsInTask(slices.Concat(g.lookupsInSameTask(n), g.lookupsInOtherTasks(n))...)
	inputs = slices.DeleteFunc(inputs, g.dependsOnExpiry)
	held := filterNodes(inputs, g.isDelayedUpstream)
	return slices.Concat(g.sourceFlows(upstreamSourcesInTask(held...)), g.sourcesToDrainBeforeFlush(held...))
}

// checkLookups records a build error for each lookup whose table cannot wait for its records.
func (b *Builder) checkLookups() {
	tables := filterNodes(b.nodes, func(n *node) bool {
		return n.suppressesWindows() || (n.isTable && n.hasTimeToLive())
	})
	if len(tables) == 0 {
		return
	}
	g := newFlowGraph(splitSubtopologies(b.nodes))
	for _, table := range tables {
		for _, reader := range g.lookupsInStoreOf(table) {
			if table.suppressesWindows() && g.receivesHeldRecords(reader, table) {
				b.addError("%s would give other results in a live run than in a replay, because its records are "+
					"delayed, so %s may or may not have emitted a window before them: look up the table before "+
					"SuppressUntilWindowCloses, which has the same rows for closed windows", reader.name, table.name)
			}
			receivesUpdates := sharesNode(upstreamSourcesInTask(reader), g.downstream(table))
			// A join with a view reads the table as it was before the latest updates. A processor would
			// also read it for the tombstones, whose place among those updates depends on timing.
			isJoinWithView := len(reader.viewStores) > 0 && !reader.isUserProcessor
			if table.deletesExpiredRows && receivesUpdates && !isJoinWithView {
				b.addError("%s would give other results in a live run than in a replay, because it receives the "+
					"updates of %s through a repartition topic, and the TimeToLive of that table may delete rows "+
					"that those records need: derive them from the stream that the table is built from, instead "+
					"of ToStream", reader.name, table.name)
			}
		}
	}
}

// receivesHeldRecords reports whether an operator upstream of reader holds records. It ignores the
// results that table passes to reader within their task, at the moment when they become visible.
func (g *flowGraph) receivesHeldRecords(reader, table *node) bool {
	return slices.ContainsFunc(reader.ancestors(table /* except */), func(n *node) bool {
		if n.kind == sourceNode {
			return slices.ContainsFunc(reachable(g.predecessors, n), (*node).holdsRecords)
		}
		return n.holdsRecords()
	})
}
