package streams

import (
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// A store deletes windows and versions by its operator's clock. The joins and processors that read the
// store can be any distance behind that clock, because their records were delayed or have yet to return
// through a repartition topic. The clock cannot wait for them, because they may be waiting for the clock.
// So only the deletion waits, which emits nothing. This file finds those readers, and rejects the
// lookups for which waiting does not help. See docs/adr/0075.
//
// A node has a grace if it aggregates windows, a maxDelay if its output may lag behind its input,
// and custom if it runs a user's Processor. joinedWith has the tables that it reads. taskSources
// and taskAncestors follow the graph without crossing a topic. A node is delayed if an operator
// upstream emits records after later ones, and receivesChanges if its input is a table. A bounded
// run ends by draining its sources and flushing what the operators hold.

// describeReaders records in op for which readers n keeps its windows or its history.
func (g *flowGraph) describeReaders(op *taskrunner.OperatorTime, n *node) {
	op.Readers = g.watermarkInputs(g.inputsOfWindowReaders(n))
	usesHistory := slices.ContainsFunc(n.stores, func(s *storeSpec) bool { return s.history != nil })
	if !usesHistory || g.isTableJoin(n) {
		return
	}
	// The stream does not follow the time of a versioned table, which would make its records late. If
	// the table waits for its records anyway, it has none in transit while it is idle.
	var trailing, inOrder []*node
	for _, reader := range g.readersOf(n) {
		switch {
		case reader == n: // the clock of a processor waits for its own input
		case g.receivesChanges(reader): // a join of tables reads only the current rows
		case reader.readsHistory || slices.ContainsFunc(reader.parents, g.isDelayed):
			trailing = append(trailing, reader)
		default:
			inOrder = append(inOrder, reader)
		}
	}
	// The store always waits for Readers, and for ActiveReaders unless they are idle.
	op.Readers = g.watermarkInputs(taskAncestors(trailing...))
	op.ActiveReaders = g.watermarkInputs(taskSources(inOrder...)).Sources
}

// inputsOfWindowReaders returns the nodes that deliver records to the readers of the windows of n.
func (g *flowGraph) inputsOfWindowReaders(n *node) []*node {
	if n.grace == nil {
		return nil
	}
	var all []*node
	for _, reader := range g.readersOf(n) {
		if g.receivesChanges(reader) { // Build requires a Retention for what a task delays before such a join
			all = append(all, taskSources(reader)...)
		} else {
			all = append(all, taskAncestors(reader)...)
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
		return usesStore && (isJoin || reader.custom)
	})
}

// lookupsIn returns the stream-table joins and processors that read a store of n.
func (g *flowGraph) lookupsIn(n *node) []*node {
	return filterNodes(g.readersOf(n), func(reader *node) bool { return !g.receivesChanges(reader) })
}

// holdsRecords reports whether n keeps records or updates until its clock has passed them.
func (n *node) holdsRecords() bool { return n.maxDelay > 0 && !n.expiresRows }

// suppressesWindows reports whether n is a SuppressUntilWindowCloses.
func (n *node) suppressesWindows() bool { return n.awaitsWindows && n.grace == nil }

// flushWaitsFor returns the sources that a bounded run must drain, besides those upstream, before the
// nodes and their ancestors can emit all that they hold. A join with a grace period needs its table, and
// a suppression must not show its rows to earlier lookups. Delayed sources may be waiting for those rows.
func (g *flowGraph) flushWaitsFor(nodes ...*node) []*taskrunner.Flow {
	var sources []*node
	for _, n := range filterNodes(taskAncestors(nodes...), (*node).holdsRecords) {
		sources = append(sources, taskSources(g.lookedUpBy(n)...)...)
		if n.suppressesWindows() {
			sources = append(sources, taskSources(g.lookupsIn(n)...)...)
		}
	}
	return g.watermarkInputs(slices.DeleteFunc(sources, g.isDelayed)).Sources
}

// sourcesOfHeldLookups returns the sources that a bounded run must flush before the expiring table n,
// because an operator holds their records back on the way to a lookup. It omits those that depend on an
// expiry, which may be waiting for n.
func (g *flowGraph) sourcesOfHeldLookups(n *node) []*taskrunner.Flow {
	inputs := taskAncestors(slices.Concat(g.localLookups(n), g.remoteLookups(n))...)
	inputs = slices.DeleteFunc(inputs, g.dependsOnExpiry)
	held := filterNodes(inputs, g.isDelayed)
	return slices.Concat(g.watermarkInputs(taskSources(held...)).Sources, g.flushWaitsFor(held...))
}

// checkLookups records a build error for each lookup whose table cannot wait for its records.
func (b *Builder) checkLookups() {
	tables := filterNodes(b.nodes, func(n *node) bool {
		return n.suppressesWindows() || (n.table && n.hasTimeToLive())
	})
	if len(tables) == 0 {
		return
	}
	g := newFlowGraph(splitSubtopologies(b.nodes))
	for _, table := range tables {
		for _, reader := range g.lookupsIn(table) {
			if table.suppressesWindows() && g.receivesHeldRecords(reader, table) {
				b.addError("%s would give other results in a live run than in a replay, because its records are "+
					"delayed, so %s may or may not have emitted a window before them: look up the table before "+
					"SuppressUntilWindowCloses, which has the same rows for closed windows", reader.name, table.name)
			}
			receivesUpdates := sharesNode(taskSources(reader), g.downstream(table))
			hasView := len(reader.viewStores) > 0 // it reads the table as it was before the latest updates
			if table.expiresRows && receivesUpdates && !hasView {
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
