package streams

import "slices"

// This file plans the detours of table-table joins; see tableDetour.

// storesBehindDetours returns the stores whose rows the join side n reads as they have left a
// detour. The writers of those stores may run ahead of n.
func (n *node) storesBehindDetours() (stores []*storeSpec) {
	for _, side := range ancestorsInTask(n.otherSide) {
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
		// A further table join reads the rows that this one has received. A lookup gets views of
		// both sides, or else keeps the table from running ahead.
		handlesDetour := n.otherSide != nil || g.isStreamTableJoin(n)
		readsResults := sharesNode(n.joinedWith, results)
		if slices.Contains(results, n) || (readsResults && !handlesDetour) {
			return n
		}
	}
	return nil
}

// hasTableWithClock reports whether event time alone can change the table of the join side n.
func (n *node) hasTableWithClock() bool {
	hasWindows := slices.ContainsFunc(n.sideStores, func(s *storeSpec) bool { return s.timeSuffixSize > 0 })
	return hasWindows || slices.ContainsFunc(ancestorsInTask(n), func(table *node) bool {
		hasExpiringRows := table.deletesExpiredRows || table.trackExpiry != nil
		return hasExpiringRows || (table.isTable && table.emitsByClock())
	})
}
