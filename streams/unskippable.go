package streams

// Config.OnFailure may skip a record for which an operator has failed. A stream then lacks that
// record, and a stored table keeps the previous row. Operators on tables would not recover, though.
// If GroupTable misses the update of a row from 1 to 2, it later subtracts a 2 that it has not added.
// A function that has failed for a value fails again when that value returns as the old one, and so
// loses the row's deletion too. The failure of such an operator therefore ends the application.

// markUnskippableNodes sets needsEveryRecord for the operators on tables, and for the sinks of the
// internal topics between them.
func (g *flowGraph) markUnskippableNodes() {
	for _, n := range g.nodes {
		n.needsEveryRecord = g.hasTableInput(n) && !n.convertsToStream && !n.storesMappedRows
	}
}

// separatesFailures reports whether it matters which child of n has failed. The failure of one must
// then neither keep a record from another, nor count as that of n.
func (n *node) separatesFailures() bool { return n.isTable || n.needsEveryRecord }
