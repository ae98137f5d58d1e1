package plan

import "slices"

// markTablesThatMayLoadLate sets Node.MayLoadLate of each operator that looks up a table.
func (g *flowGraph) markTablesThatMayLoadLate() {
	if g.sortsInputs() { // that is a choice of the order by time
		return
	}
	for _, n := range g.nodes {
		n.MayLoadLate = nil
		upstream := AncestorsInTask(g.tablesLookedUpBy(n)...)
		if slices.ContainsFunc(upstream, func(n *Node) bool { return n.DisplacesKeys }) {
			continue
		}
		for _, table := range filterNodes(upstream, func(table *Node) bool { return g.isLoadedApartFrom(table, n) }) {
			n.MayLoadLate = append(n.MayLoadLate, filterNodes(UpstreamSourcesInTask(table), g.canScanAhead)...)
		}
	}
}

// isLoadedApartFrom reports whether table copies its rows from other topics than those of the records that
// reader looks up, in an order that the user has not chosen. An aggregate or a row from the stream's own
// topic is not loaded: it results from the same history.
func (g *flowGraph) isLoadedApartFrom(table, reader *Node) bool {
	if !table.HasDefaultLoadOrder {
		return false
	}
	ofRecords := reachable(g.predecessors, reader.Parents...)
	return !slices.ContainsFunc(reachable(g.predecessors, table)[1:], func(n *Node) bool {
		return len(n.Stores) > 0 || slices.Contains(ofRecords, n)
	})
}

// canScanAhead reports whether a task can wait until source has all that results from the present input.
// The topics of a pattern are left out, because a new one is no sign of a first run.
func (g *flowGraph) canScanAhead(source *Node) bool {
	if g.flows[source].LoadsFirst || source.Source.Pattern != nil {
		return false
	}
	awaited := func(n *Node) []*Node {
		peers := filterNodes(g.sources, func(other *Node) bool { return g.subOf[other] == g.subOf[n] })
		return slices.Concat(g.sourcesFeeding(n), peers)
	}
	return !slices.Contains(reachable(awaited, g.sourcesFeeding(source)...), source)
}
