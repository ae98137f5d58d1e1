package streams

import (
	"fmt"
	"slices"
)

// This file finds out why a sub-topology still takes turns after Build has added views and detours. An
// instance logs that at its start. Each cause names an operator, and a remedy if there is one besides
// Config.ArrivalOrder.

const directBranchRemedy = "put Repartition in each branch that has none, " +
	"after which a record may come after its own repartitioned results"

func joinCopyRemedy(table *node) string {
	return ": join a copy of " + table.name + " instead, from ToStream and ToTable or a second aggregation"
}

// explainTurns sets the turnCause of the sources that take turns. It plans as if all offered detours were
// possible, and reports the first obstacle to that plan.
func (b *Builder) explainTurns() {
	g := newWaitGraph(splitSubtopologies(b.nodes))
	takingTurns := filterNodes(g.sources, g.takesTurns)
	if len(takingTurns) == 0 {
		return
	}
	var possible, impossible []*detour
	for _, d := range slices.Backward(g.offeredDetours()) {
		if g.whyImpossible(d) == "" {
			possible = append(possible, d)
		} else {
			impossible = append(impossible, d)
		}
	}
	useful := b.omitUselessDetours(slices.Concat(impossible, possible))
	slices.Reverse(useful)
	causes := b.whyUnsuitable(b.withSharedTopics(useful))
	for _, source := range takingTurns {
		source.turnCause = causes[source]
		isMissing := func(d *detour) bool { return g.subOf[d.to] == g.subOf[source] && slices.Contains(impossible, d) }
		at := slices.IndexFunc(useful, isMissing)
		if at >= 0 && source.turnCause == "" {
			source.turnCause = g.whyImpossible(useful[at])
		}
		if source.turnCause == "" {
			source.turnCause = g.describeLoop(source)
		}
	}
}

// describeLoop returns the cause for a source that takes turns, and that no detour helps.
func (g *flowGraph) describeLoop(source *node) string {
	behind := descendantsInTask(source)
	for _, before := range reachable(g.predecessors, source) {
		for _, store := range before.orderedStores() {
			mayWrite := func(n *node) bool {
				return slices.Contains(n.stores, store) && len(n.joinedWith) == 0
			}
			if at := slices.IndexFunc(behind, mayWrite); at >= 0 {
				return fmt.Sprintf("the results of %s return to %s, and both use the store %s, so each record "+
					"may depend on the previous one", before.name, behind[at].name, store.name)
			}
		}
	}
	downstream := g.downstream(source)
	for _, n := range g.nodes {
		readsResults := sharesNode(g.tablesLookedUpBy(n), downstream)
		observesOrder := n.isUserProcessor || n.emitsEarly || g.isStreamTableJoin(n)
		if !observesOrder || (!readsResults && !slices.Contains(downstream, n)) {
			continue
		}
		cause := fmt.Sprintf("%s needs the records of %s in timestamp order with an input that they result from",
			n.name, source.topic)
		if n.isUserProcessor && len(n.joinedWith) > 0 {
			cause += ": use JoinTable before the processor instead of reading the table in it"
		} else if table := g.tableJoinedWithResults(source); table != nil && !g.isStreamTableJoin(n) {
			cause += joinCopyRemedy(table)
		}
		return cause
	}
	return fmt.Sprintf("the records of %s must stay in timestamp order with an input that they result from",
		source.topic)
}

// tableJoinedWithResults returns a table whose updates reach source, and that is joined with a
// table behind source, or nil. If it cannot have a detour, the input of a copy can.
func (g *flowGraph) tableJoinedWithResults(source *node) *node {
	upstream := reachable(g.predecessors, source)
	for _, side := range filterNodes(descendantsInTask(source), g.hasTableInput) {
		mergesSides := func(child *node) bool { return child.isTable && len(child.parents) > 1 }
		isJoinSide := len(side.joinedWith) == 1 && slices.ContainsFunc(side.children, mergesSides)
		if isJoinSide && slices.Contains(upstream, side.joinedWith[0]) {
			return side.joinedWith[0]
		}
	}
	return nil
}
