package streams

import "slices"

// Config.OnFailure may skip a record for which an operator has failed. A stream then lacks that
// record, and a table has an older row until the row's next update. Some operators would never
// recover, though. If GroupTable misses the update of a row from 1 to 2, it later subtracts a 2 that
// it has not added. A failure of such an operator therefore ends the application.

// markUnskippableNodes sets needsEveryRecord for the operators at both ends of each internal topic
// that has the messages of a table, and for those that compute the old values of that table.
func (g *flowGraph) markUnskippableNodes() {
	// An operator that computes its changes from those of another table passes on an old value even if it
	// has failed to emit that value. The first table of such a chain takes old values from its own store.
	derivedTables := func(n *node) []*node { return filterNodes(n.parents, g.hasTableInput) }
	for _, n := range g.nodes {
		// A topic that only delays the records of a stream (a detour) is lossless too, but its reader
		// may skip them.
		readsMessages := n.sourceSettings != nil && n.sourceSettings.mustNotLoseRecords && n.detourFrom == nil
		if readsMessages {
			markUnskippable(n.children...)
			for _, sink := range g.otherEndOfTopic(n, sinkNode) {
				markUnskippable(sink)
				markUnskippable(sink.parents...)
			}
		}
		if n.undoesOldValues {
			markUnskippable(reachable(derivedTables, n)...)
		}
	}
}

func markUnskippable(nodes ...*node) {
	for _, n := range nodes {
		n.needsEveryRecord = true
	}
}

// separatesFailures reports whether it matters which child of n has failed. The failure of one must
// then neither keep a record from another, nor count as that of n.
func (n *node) separatesFailures() bool {
	needsEveryRecord := func(n *node) bool { return n.needsEveryRecord }
	return n.needsEveryRecord || slices.ContainsFunc(n.children, needsEveryRecord)
}
