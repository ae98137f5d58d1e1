package streams

import "slices"

// This file plans the detours of table-table joins; see tableDetour.

// storesBehindDetours returns the stores whose rows the join side n reads as they have left a
// detour. The writers of those stores may run ahead of n.
func (n *node) storesBehindDetours() (stores []*storeSpec) {
	for _, side := range ancestorsInTask(n.otherSide) {
		if side.sideStore != nil && side.parents[0].isDetour() {
			stores = append(stores, side.sideStore)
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
	for _, n := range usersOf(side.sideStore, g.nodes) {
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
