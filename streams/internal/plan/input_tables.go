package plan

import (
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// inputTables computes taskrunner.Plan.InputTables.
func (g *flowGraph) inputTables() (tables []taskrunner.InputTable) {
	for _, n := range filterNodes(g.nodes, (*Node).storesLatestValues) {
		upstream := reachable(g.predecessors, n)
		sources := filterNodes(upstream, func(n *Node) bool { return n.Source != nil })
		inputs := filterNodes(sources, func(n *Node) bool { return !n.HasInternalTopic })
		followsStore := slices.ContainsFunc(upstream[1:], func(n *Node) bool { return len(n.Stores) > 0 })
		if len(inputs) != 1 || followsStore {
			continue
		}
		input, store := inputs[0], n.Stores[0]
		table := taskrunner.InputTable{Store: store.Name, Topic: input.Topic, CanReload: g.canReload(input)}
		table.NewFieldFinder = input.Source.NewFieldFinder
		hasOtherStore := func(other *Node) bool { return other != n && len(other.Stores) > 0 }
		isOnlyStore := !slices.ContainsFunc(g.downstream(input), hasOtherStore)
		table.CanReplace = table.CanReload && input.Source.IsTable && isOnlyStore
		for _, source := range sources {
			if source.HasInternalTopic {
				table.Repartitions = append(table.Repartitions, source.Topic)
			}
		}
		tables = append(tables, table)
	}
	return tables
}

// feedsStoredTable reports whether the tombstones of source delete rows that are stored, in the table that
// they reach first or downstream of it.
func (g *flowGraph) feedsStoredTable(source *Node) bool {
	untilTable := func(n *Node) []*Node {
		if n.IsTable {
			return nil
		}
		return g.successors(n)
	}
	return slices.ContainsFunc(reachable(untilTable, source), func(table *Node) bool {
		storesRows := func(n *Node) bool { return len(n.Stores) > 0 && (n.CopiesRecords || g.hasTableInput(n)) }
		return table.CopiesRecords && slices.ContainsFunc(g.downstream(table), storesRows)
	})
}

// storesLatestValues reports whether n is a table with a store, in which an update replaces the row.
func (n *Node) storesLatestValues() bool {
	return n.IsTable && len(n.Stores) > 0 && n.Stores[0].IsOptional
}

// canReload reports whether all stores are right after the topic of source has been read again.
func (g *flowGraph) canReload(source *Node) bool {
	if source.Source.Pattern != nil || g.sortsInputs() { // sorting drops the old records as late
		return false
	}
	return !slices.ContainsFunc(g.downstream(source), func(n *Node) bool {
		if n.storesLatestValues() {
			return n.Stores[0].History != nil // and so does a versioned table
		}
		return len(n.Stores) > 0 && !g.hasTableInput(n) // it would count each record twice
	})
}
