package streams

import (
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// inexactLookups returns the lookups among the nodes whose results depend on timing even if all input
// is in order, because an operator delays either their records or the updates of their table.
func (g *flowGraph) inexactLookups(nodes []*node) (all []taskrunner.InexactLookup) {
	for _, reader := range nodes {
		for _, table := range g.tablesLookedUpBy(reader) {
			if cause := g.whyInexact(reader, table); cause != "" {
				all = append(all, taskrunner.InexactLookup{Operator: reader.name, Table: table.name, Cause: cause})
			}
		}
	}
	return all
}

// whyInexact returns the cause and a remedy, or "" if reader finds the rows as of its timestamps.
func (g *flowGraph) whyInexact(reader, table *node) string {
	// An operator that precedes both in their task, such as a common SortByTime, delays them alike.
	isShared := func(n *node) bool {
		return slices.Contains(ancestorsInTask(reader), n) && slices.Contains(ancestorsInTask(table), n)
	}
	ownInputs := func(n *node) []*node { return slices.DeleteFunc(g.predecessors(n), isShared) }
	hasOwnDelay := slices.ContainsFunc(reachable(ownInputs, reader), (*node).delaysRecords)
	isDelayed := hasOwnDelay || reader.hasStreamTimeTimers
	if isDelayed && reader.needsReplacedRows() && !reader.readsHistoryOf(table) {
		if cause := g.whyNoRowsByTime(reader, table); cause != "" {
			return cause
		}
	}
	if reader.holdsRecords() { // a join with Grace waits for its table
		return ""
	}
	for _, stored := range filterNodes(reachable(ownInputs, table), g.hasLookedUpStore) {
		upstream := reachable(ownInputs, ownInputs(stored)...)
		if holders := filterNodes(upstream, (*node).delaysRecords); len(holders) > 0 {
			return describeHeldUpdates(holders[0])
		}
	}
	return ""
}

func describeHeldUpdates(holder *node) string {
	return holder.name + " holds back the table's updates: look up a table before that operator"
}
