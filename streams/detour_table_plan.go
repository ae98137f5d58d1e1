package streams

import "slices"

// This file plans the detours of table-table joins; see tableDetour.

// storesBehindDetours returns the stores whose rows n reads as they have left a detour. The writers
// of those stores may run ahead of n, which is a join side or a lookup without views.
func (n *node) storesBehindDetours() (stores []*storeSpec) {
	tables := n.joinedWith
	if n.otherSide != nil {
		tables = []*node{n.otherSide}
	}
	for _, side := range ancestorsInTask(tables...) {
		if len(side.sideStores) > 0 && side.parents[0].isDetour() {
			stores = append(stores, side.sideStores...)
		}
	}
	return stores
}

// joinsOwnResults reports whether the input of a join side reaches the other side through a topic.
func (g *flowGraph) joinsOwnResults(side *node) bool {
	var feeders []*node
	for _, source := range upstreamSourcesInTask(side.otherSide) {
		feeders = append(feeders, g.sourcesFeeding(source)...)
	}
	return sharesNode(reachable(g.sourcesFeeding, feeders...), upstreamSourcesInTask(side))
}

// readerAheadOfJoin returns a node that needs the table of a join side to agree with the results of
// the join, but that would see the changes in the detour. It returns nil if there is none.
func (g *flowGraph) readerAheadOfJoin(side *node) *node {
	results := g.downstream(side)
	isOfTable := func(s *storeSpec) bool { return slices.Contains(side.sideStores, s) }
	for _, n := range g.nodes {
		// A clock waits only for the lookups in the tables that it reaches without a topic.
		looksUpResults := sharesNode(g.tablesLookedUpBy(n), descendantsInTask(side))
		if looksUpResults && side.hasTableWithClock() {
			return n
		}
		if !slices.ContainsFunc(n.stores, isOfTable) {
			continue
		}
		// A further table join reads the rows that this one has received.
		handlesDetour := n.otherSide != nil || g.canLookUpBehindDetour(n, side)
		readsResults := sharesNode(n.joinedWith, results)
		if slices.Contains(results, n) || (readsResults && !handlesDetour) {
			return n
		}
	}
	return nil
}

// canLookUpBehindDetour reports whether n is a lookup that finds the same rows in a table join if
// side gets a detour. Without views, it then reads the rows that side has received.
func (g *flowGraph) canLookUpBehindDetour(n, side *node) bool {
	if n.letsTableRunAhead() {
		return len(g.tablesLookedUpBy(n)) > 0
	}
	if !g.isStreamTableJoin(n) {
		return false
	}
	// An update of the table must find its own row, but could enter the detour before that row.
	isTableOfSide := func(a *node) bool { return a.isTable && slices.Contains(ancestorsInTask(side), a) }
	hasUpdatesAsInput := slices.ContainsFunc(ancestorsInTask(n), isTableOfSide)
	needsReplacedRows := slices.ContainsFunc(reachable(g.predecessors, n), (*node).delaysRecords)
	// The changes of an aggregate do not show that a record was out of order. The aggregation counts
	// such a record as late only if it feeds a store that is looked up.
	feedsOtherSide := slices.Contains(g.downstream(side.parents[0]), side.otherSide)
	return feedsOtherSide && !hasUpdatesAsInput && !needsReplacedRows
}

// looksUpReceivedRows reports whether n computes its row from those that a join side has received.
func (n *node) looksUpReceivedRows(side *node) bool {
	return n.readsDerivedTable && !n.letsTableRunAhead() && slices.Contains(ancestorsInTask(n.joinedWith...), side)
}

// hasTableWithClock reports whether event time alone can change the table of the join side n.
func (n *node) hasTableWithClock() bool {
	hasWindows := slices.ContainsFunc(n.sideStores, func(s *storeSpec) bool { return s.timeSuffixSize > 0 })
	return hasWindows || slices.ContainsFunc(ancestorsInTask(n), func(table *node) bool {
		hasExpiringRows := table.deletesExpiredRows || table.hasExpiringInput()
		return hasExpiringRows || (table.isTable && table.emitsByClock())
	})
}
