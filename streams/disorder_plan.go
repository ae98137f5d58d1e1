package streams

import (
	"cmp"
	"fmt"
	"slices"
)

// A task merges its partitions by timestamp, but reads each in the order of its offsets. Lookups and expiring
// aggregates go by timestamps, so a partition that is out of order changes their results although no record
// is late. This file finds the sources whose tasks must report that.

// describeDisorder sets DisorderEffect and OrderedWith. It leaves out the internal topics whose timestamps
// may decrease although the input is in order.
func (g *flowGraph) describeDisorder() {
	for _, source := range g.sources {
		upstream := reachable(g.predecessors, source)
		hasTableUpdates := slices.ContainsFunc(upstream, func(n *node) bool { return n.isTable })
		if !hasTableUpdates && !g.isDelayedUpstream(source) {
			g.describeDisorderOf(source)
		}
	}
}

func (g *flowGraph) describeDisorderOf(source *node) {
	flow := g.flows[source]
	// add notes that the records must be in order with those that reach some nodes.
	add := func(effect error, nodes ...*node) {
		flow.DisorderEffect = cmp.Or(flow.DisorderEffect, effect)
		flow.OrderedWith = append(flow.OrderedWith, g.sourceFlows(ancestorsInTask(nodes...))...)
	}
	downstream := descendantsInTask(source)
	for _, join := range filterNodes(g.nodes, g.isStreamTableJoin) {
		if join.buffersRecords {
			continue
		}
		effect := fmt.Errorf("%s may miss rows or find later ones; for exact results, make its table Versioned "+
			"and give the join a Grace", join.name)
		tables := g.tablesLookedUpBy(join)
		if sharesNode(downstream, tables) {
			add(effect, join)
		}
		if slices.Contains(downstream, join) && !join.readsVersionedTable {
			add(effect, tables...)
		}
	}
	for _, n := range reachable(g.successorsUnlessSorted, source) {
		if n.restartsAggregates && slices.Contains(downstream, n) {
			add(fmt.Errorf("the aggregates of %s may expire at other times than in a batch job; for exact "+
				"results, group its input with SortByTime and GroupByKey", n.name), n)
		}
	}
}
