package streams

import (
	"errors"
	"slices"
	"strings"
)

// A task merges its partitions by timestamp, but reads each in the order of its offsets. Lookups and expiring
// aggregates go by timestamps, so a partition that is out of order changes their results although no record
// is late. This file finds the sources whose tasks must report that.

// describeDisorder sets DisorderEffect and OrderedWith.
func (g *flowGraph) describeDisorder() {
	for _, source := range filterNodes(g.sources, g.keepsInputOrder) {
		flow := g.flows[source]
		effects := slices.Concat(g.orderWithLookups(source), g.orderWithAggregates(source))
		if len(effects) > 0 {
			flow.DisorderEffect = errors.New(strings.Join(effects, "; "))
		}
	}
}

// keepsInputOrder is false for an internal topic whose timestamps may decrease although the input is in order.
func (g *flowGraph) keepsInputOrder(source *node) bool {
	upstream := reachable(g.predecessors, source)
	hasTableUpdates := slices.ContainsFunc(upstream, func(n *node) bool { return n.isTable })
	return !hasTableUpdates && !g.isDelayedUpstream(source)
}

// orderWith notes that the records of source must be in order with those that reach the nodes.
func (g *flowGraph) orderWith(source *node, nodes ...*node) {
	flow := g.flows[source]
	flow.OrderedWith = append(flow.OrderedWith, g.sourceFlows(ancestorsInTask(nodes...))...)
}

// orderWithLookups handles the stream-table joins in the task of source, and returns the effects of disorder.
func (g *flowGraph) orderWithLookups(source *node) (effects []string) {
	inTask := descendantsInTask(source)
	for _, join := range filterNodes(g.nodes, g.isStreamTableJoin) {
		tables := g.tablesLookedUpBy(join)
		var otherSide []*node
		if sharesNode(inTask, tables) && !join.buffersRecords {
			otherSide = append(otherSide, join)
		}
		if slices.Contains(inTask, join) && !join.readsVersionedTable {
			otherSide = append(otherSide, tables...)
		}
		if len(otherSide) > 0 {
			g.orderWith(source, otherSide...)
			effects = append(effects, join.name+" may miss rows or find later ones, unless its table is Versioned "+
				"and the join has a Grace")
		}
	}
	return effects
}

// orderWithAggregates is like orderWithLookups for the expiring aggregates that no later source covers.
func (g *flowGraph) orderWithAggregates(source *node) (effects []string) {
	inSameOrder := func(n *node) []*node {
		isCheckedAgain := n != source && n.kind == sourceNode && g.keepsInputOrder(n)
		if isCheckedAgain || n.buffersRecords {
			return nil
		}
		return g.successors(n)
	}
	for _, n := range reachable(inSameOrder, source) {
		if n.restartsAggregates {
			g.orderWith(source, source, n)
			effects = append(effects, "the aggregates of "+n.name+" may expire at other times than in a batch job, "+
				"unless SortByTime and GroupByKey precede it")
		}
	}
	return effects
}
