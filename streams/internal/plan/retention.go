package plan

import (
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// A store deletes windows and versions by its operator's clock. The joins and processors that read
// the store can be any distance behind that clock, because their records were delayed or have yet
// to return through a repartition topic. The clock cannot wait for them, because they may be
// waiting for the clock. So only the deletion waits, which emits nothing. This file finds those
// readers. See docs/internals/tables.md.

// describeReaders records in op for which readers n keeps its windows or its history.
func (g *flowGraph) describeReaders(op *taskrunner.OperatorTime, n *Node) {
	op.Readers = g.watermarkInputs(g.inputsAwaitedToDelete(n))
	usesHistory := slices.ContainsFunc(n.Stores, func(s *Store) bool { return s.History != nil })
	if !usesHistory || g.isStreamTableJoin(n) {
		return
	}
	// A trailing stream is one that the table does not wait for: the table runs ahead of a join
	// that reads its history, or an operator delays the stream's records. Such a stream holds back
	// the deletion of the history even while it is idle, because it may have older records in
	// transit. A stream that is processed in order with the table has none while it is idle.
	var trailing, inOrder []*Node
	for _, reader := range g.readersOf(n) {
		switch {
		case reader == n: // the clock of a processor waits for its own input
		case g.hasTableInput(reader): // a join of tables reads only the current rows
		case reader.ReadsVersionHistory || slices.ContainsFunc(reader.Parents, g.isDelayedUpstream):
			trailing = append(trailing, reader)
		default:
			inOrder = append(inOrder, reader)
		}
	}
	// The store always waits for Readers, and for ActiveReaders unless they are idle. Readers also
	// has the operators that delay records, whereas the streams in order have only sources. This
	// replaces nothing: a node with a history aggregates no windows, so Readers is empty so far.
	op.Readers = g.watermarkInputs(AncestorsInTask(trailing...))
	op.ActiveReaders = g.sourceFlows(UpstreamSourcesInTask(inOrder...))
}

// inputsAwaitedToDelete returns the nodes that deliver records to the readers of the windows of n.
func (g *flowGraph) inputsAwaitedToDelete(n *Node) []*Node {
	if !n.aggregatesWindows() {
		return nil
	}
	var all []*Node
	for _, reader := range g.readersOf(n) {
		if g.hasTableInput(reader) {
			// The deletion need not wait for an operator that holds back the other side of a join
			// of tables, because Build then requires a Retention that covers the delay.
			all = append(all, UpstreamSourcesInTask(reader)...)
		} else {
			all = append(all, AncestorsInTask(reader)...)
		}
	}
	return all
}

// readersOf returns the joins and processors that read a store of n.
func (g *flowGraph) readersOf(n *Node) []*Node {
	stores := n.Stores
	if len(n.Parents) > 0 && n.Parents[0].Cogroup == n { // the inputs of a cogroup have its store
		stores = n.Parents[0].Stores
	}
	return filterNodes(g.nodes, func(reader *Node) bool {
		isJoin := len(reader.JoinedWith) > 0 && reader.Cogroup == nil
		usesStore := slices.ContainsFunc(reader.Stores, func(s *Store) bool { return slices.Contains(stores, s) })
		return usesStore && (isJoin || reader.Traits().IsUserProcessor)
	})
}

// lookupsInStoreOf returns the stream-table joins and processors that read a store of n.
func (g *flowGraph) lookupsInStoreOf(n *Node) []*Node {
	return filterNodes(g.readersOf(n), func(reader *Node) bool { return !g.hasTableInput(reader) })
}

// holdsRecords reports whether n keeps records or updates until its clock has passed them. The
// output of a table with a time to live lags too, but only its tombstones do.
func (n *Node) holdsRecords() bool {
	return n.timing().MaxOutputDelay > 0 && !n.timing().DeletesExpiredRows
}

// suppressesWindows reports whether n is a SuppressUntilWindowCloses, and not an EmitFinal.
func (n *Node) suppressesWindows() bool {
	return n.timing().HoldsUntilWindowCloses && !n.aggregatesWindows()
}

// sourcesToDrainBeforeFlush returns the sources that App.RunToEnd must drain, besides those
// upstream, before the nodes and their ancestors can emit all that they hold:
//   - A join with a grace period, and a processor with timers, need their tables.
//   - Timers also need the tables in which their records are looked up.
//   - A suppression of windows waits for its readers, whose records may be from before a window closes.
//
// Of the last two, sources whose records are delayed upstream are left out, because they may be
// waiting for the flush.
func (g *flowGraph) sourcesToDrainBeforeFlush(nodes ...*Node) []*taskrunner.Flow {
	var ownTables, downstream []*Node
	for _, n := range AncestorsInTask(nodes...) {
		if n.holdsRecords() || n.Traits().HasStreamTimeTimers {
			ownTables = append(ownTables, UpstreamSourcesInTask(g.tablesLookedUpBy(n)...)...)
		}
		if n.Traits().HasStreamTimeTimers {
			downstream = append(downstream, g.tableSources(n)...)
		}
		if n.suppressesWindows() {
			downstream = append(downstream, UpstreamSourcesInTask(g.lookupsInStoreOf(n)...)...)
		}
	}
	return g.sourceFlows(slices.Concat(ownTables, slices.DeleteFunc(downstream, g.isDelayedUpstream)))
}

// sourcesOfHeldLookups returns the sources that App.RunToEnd must flush before the expiring table
// n, because an operator holds their records back on the way to a lookup. It omits those that
// depend on an expiry, which may be waiting for n.
func (g *flowGraph) sourcesOfHeldLookups(n *Node) []*taskrunner.Flow {
	inputs := AncestorsInTask(g.lookupsInSameTask(n)...)
	inputs = slices.DeleteFunc(inputs, g.dependsOnExpiry)
	held := filterNodes(inputs, g.isDelayedUpstream)
	return slices.Concat(g.sourceFlows(UpstreamSourcesInTask(held...)), g.sourcesToDrainBeforeFlush(held...))
}
