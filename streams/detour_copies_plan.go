package streams

import (
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// The copies of a detour's records are the results of the same input that reach the task through
// repartition topics. Each names the records that it must not overtake, which are its causes. This
// file finds the topics that have copies, and the tasks that must remember the causes of their
// state.

// describeCopiesOfDetours tells the runtime which topics have the copies of each detour's records.
func (g *flowGraph) describeCopiesOfDetours() {
	for _, detour := range filterNodes(g.sources, (*node).isDetour) {
		flow := g.flows[detour]
		for _, source := range g.copySources(detour) {
			flow.Copies = append(flow.Copies, g.flows[source])
		}
		for _, view := range slices.Concat(g.viewsReadByCopies(detour), g.viewsReadBySubscriptions(detour)) {
			flow.Views = append(flow.Views, view.name)
		}
		behindState := g.sourcesBehindState(detour)
		for _, source := range behindState {
			g.flows[source].StateInputs = g.sourceFlows(g.contributorsInTask(source))
		}
		for _, source := range g.sourcesOnPathsOfCopies(detour) {
			copies := g.flows[source]
			copies.CopyOf = append(copies.CopyOf, flow)
			writers := ancestorsInTask(g.otherEndOfTopic(source, sinkNode)...)
			// A copy that reached state before the time of its cause would delay all later results.
			if len(behindState) > 0 || slices.ContainsFunc(writers, (*node).mayLowerTimestamps) {
				copies.HasRetimedCopies = true
			}
		}
	}
}

// mayLowerTimestamps reports whether a result of n can be older than its record, as the tombstone of
// an extended session is.
func (n *node) mayLowerTimestamps() bool {
	hasVariableWindows := n.aggregatesWindows() && n.hasInclusiveEnd
	return n.isUserProcessor || hasVariableWindows
}

// addCausesStores gives sub, which consists of nodes, a store for each topic that it writes from
// stores. What a processor keeps in its fields ends with the task, so the causes of that need none.
func (g *flowGraph) addCausesStores(sub *taskrunner.Subtopology, nodes []*node) {
	for _, source := range g.sources {
		inputs := g.flows[source].StateInputs
		if len(inputs) == 0 || !sharesNode(nodes, g.otherEndOfTopic(source, sinkNode)) {
			continue
		}
		stateful := filterNodes(g.contributorsInTask(source), func(n *node) bool { return len(n.stores) > 0 })
		if len(stateful) == 0 {
			continue
		}
		name := source.topic + taskrunner.CausesStoreSuffix
		sub.Stores = append(sub.Stores, taskrunner.StoreSpec{Name: name, Changelog: true, Auxiliary: true})
		sub.AuxiliaryInputs[name] = inputs
		nearest := stateful[0]
		nearest.showAddedStore(name)
	}
}

// whyCausesAreLost returns why a task cannot tell the causes of the copies that it writes from its
// state, or "". It takes those of all records so far, so it must process them in order.
func (g *flowGraph) whyCausesAreLost(detour *node) string {
	behindState := g.sourcesBehindState(detour)
	if len(behindState) == 0 {
		return ""
	}
	const prefix = "records pass state between two repartition topics, and "
	for _, source := range g.sourcesOnPathsOfCopies(detour) {
		for _, n := range g.contributorsInTask(source) {
			// Such markers must be merged at their own time, which precedes that of their causes.
			if n.recordsViewUpdates && slices.ContainsFunc(ancestorsInTask(n), (*node).emitsByClock) {
				return prefix + n.name + " gets updates by a clock: " + directBranchRemedy
			}
		}
	}
	results := g.resultsOfFeeders(detour)
	for _, source := range behindState {
		for _, n := range g.contributorsInTask(source) {
			isBehindN := func(feeder *node) bool { return g.runsAheadOf(n, feeder) }
			runsAhead := n.kind == sourceNode && slices.ContainsFunc(g.sourcesFeeding(source), isBehindN)
			hasTableAhead := n.letsTableRunAhead() && sharesNode(n.joinedWith, results)
			if runsAhead || (hasTableAhead && !g.respondsToFeeders(n, detour)) {
				return prefix + n.name + " lets later records run ahead there: " + directBranchRemedy
			}
		}
		if cause := whyInvalidTopic(source.topic + taskrunner.CausesStoreSuffix + "-changelog"); cause != "" {
			return cause
		}
	}
	return ""
}

// sourcesBehindState returns the sourcesOnPathsOfCopies whose records result from state that the
// copies in an earlier topic have changed.
func (g *flowGraph) sourcesBehindState(detour *node) []*node {
	results := g.resultsOfFeeders(detour)
	keepsCopies := func(n *node) bool {
		isBehindTopic := sharesNode(upstreamSourcesInTask(n), results)
		// A join without a grace period stores nothing, but its table may store copies.
		if g.isStreamTableJoin(n) && n.maxOutputDelay == 0 {
			return isBehindTopic && sharesNode(n.joinedWith, results)
		}
		return isBehindTopic && (n.isTable || n.isUserProcessor || len(n.stores) > 0)
	}
	return filterNodes(g.sourcesOnPathsOfCopies(detour), func(source *node) bool {
		return slices.ContainsFunc(g.contributorsInTask(source), keepsCopies)
	})
}

// sourcesOnPathsOfCopies returns the sources through which the records before a detour affect its
// copySources, including those.
func (g *flowGraph) sourcesOnPathsOfCopies(detour *node) []*node {
	results := g.resultsOfFeeders(detour)
	previous := func(source *node) []*node {
		isOnPath := func(n *node) bool { return n.kind == sourceNode && slices.Contains(results, n) }
		return filterNodes(g.contributorsInTask(source), isOnPath)
	}
	return reachable(previous, g.copySources(detour)...)
}

// contributorsInTask returns the nodes of the writing task on which the records of source depend.
// They are the ancestors of its sinks, and those of the nodes that write the stores on the way.
func (g *flowGraph) contributorsInTask(source *node) []*node {
	inputs := func(n *node) []*node {
		writers := filterNodes(g.nodes, func(other *node) bool {
			return !g.isStreamTableJoin(other) && g.competeForStore(n, other) && !other.onlyReadsStoresOf(n)
		})
		return slices.Concat(filterNodes(n.parents, func(parent *node) bool { return !parent.global }), writers)
	}
	return reachable(inputs, g.otherEndOfTopic(source, sinkNode)...)
}

// onlyReadsStoresOf reports whether all stores that n shares with other belong to tables that n
// reads.
func (n *node) onlyReadsStoresOf(other *node) bool {
	isTableOrInput := func(a *node) bool { return a.isTable || a.cogroup != nil }
	tables := filterNodes(ancestorsInTask(n.joinedWith...), isTableOrInput)
	mayWrite := func(s *storeSpec) bool { return slices.Contains(other.stores, s) && len(usersOf(s, tables)) == 0 }
	return n.cogroup == nil && !n.appliesViewMarkers && !slices.ContainsFunc(n.stores, mayWrite)
}

// resultsOfFeeders returns the nodes that the records of the sources before a detour reach, on any
// path.
func (g *flowGraph) resultsOfFeeders(detour *node) []*node {
	var children []*node
	for _, feeder := range g.sourcesFeeding(detour) {
		children = append(children, feeder.children...)
	}
	return reachable(g.successors, children...)
}

// copySources returns the sources that deliver results of the records before a detour, and that
// must stay in order with that detour. They include the markers of the viewsReadByCopies.
func (g *flowGraph) copySources(detour *node) []*node {
	results := g.resultsOfFeeders(detour)
	ordered := slices.Clone(g.inOrderWith[detour])
	for _, view := range g.viewsReadByCopies(detour) {
		consumers := filterNodes(usersOf(view, g.nodes), func(n *node) bool { return n.appliesViewMarkers })
		ordered = append(ordered, upstreamSourcesInTask(consumers...)...)
	}
	return filterNodes(g.sources, func(source *node) bool {
		return slices.Contains(ordered, source) && slices.Contains(results, source)
	})
}

// joinsReadingAhead returns the joins that copies pass before they meet the records of their
// detour, and whose table runs ahead with results of the same input.
func (g *flowGraph) joinsReadingAhead(detour *node) []*node {
	results := g.resultsOfFeeders(detour)
	behind := descendantsInTask(detour)
	meetsDetour := func(n *node) bool {
		return slices.ContainsFunc(behind, func(other *node) bool { return other == n || g.competeForStore(n, other) })
	}
	return filterNodes(results, func(n *node) bool {
		if !n.letsTableRunAhead() || !sharesNode(n.joinedWith, results) || slices.Contains(behind, n) {
			return false
		}
		isInOrder := sharesNode(upstreamSourcesInTask(n), g.inOrderWith[detour])
		return isInOrder && slices.ContainsFunc(descendantsInTask(n), meetsDetour)
	})
}

// viewsReadByCopies returns the stores of the views that give the joinsReadingAhead those results.
func (g *flowGraph) viewsReadByCopies(detour *node) (views []*storeSpec) {
	results := g.resultsOfFeeders(detour)
	for _, join := range g.joinsReadingAhead(detour) {
		views = append(views, join.viewStores...)
	}
	return slices.DeleteFunc(views, func(view *storeSpec) bool { return !slices.Contains(results, view.auxiliaryOf) })
}

// viewsReadBySubscriptions returns the stores of the views from which foreign-key joins respond
// with copies of the detour's records.
func (g *flowGraph) viewsReadBySubscriptions(detour *node) (views []*storeSpec) {
	for _, source := range g.sourcesBehindState(detour) {
		for _, n := range g.contributorsInTask(source) {
			if g.respondsToFeeders(n, detour) {
				views = append(views, n.viewStores...)
			}
		}
	}
	return views
}

// respondsToFeeders reports whether n answers the subscriptions of a foreign-key join whose two
// tables change only in the steps of the detour's feeders. Its view can then hide an update until
// the task has that step among the causes of its responses. The update's marker ensures that.
func (g *flowGraph) respondsToFeeders(n, detour *node) bool {
	if !n.emitsForMarkers {
		return false
	}
	subscriptions := upstreamSourcesInTask(n)[0]
	subscriber := g.otherEndOfTopic(subscriptions, sinkNode)[0]
	return g.runsInStepsOfFeeders(subscriber, detour) && g.runsInStepsOfFeeders(n.joinedWith[0], detour)
}

// runsInStepsOfFeeders reports whether n gets records only while the task processes one of the
// sources before the detour.
func (g *flowGraph) runsInStepsOfFeeders(n, detour *node) bool {
	feeders := g.sourcesFeeding(detour)
	return !slices.ContainsFunc(ancestorsInTask(n), func(a *node) bool {
		return a.emitsByClock() || (a.kind == sourceNode && !slices.Contains(feeders, a))
	})
}

// whyCopiesReadAhead returns why a copy could read the update of a record that is still in the
// detour, or "". A view prevents that if each update happens in the step of its input record.
func (g *flowGraph) whyCopiesReadAhead(detour *node) string {
	const effect = " could show a record its own update, because it runs ahead of a join: " + directBranchRemedy
	for _, join := range g.joinsReadingAhead(detour) {
		if join.readsVersionHistory {
			return join.joinedWith[0].name + effect
		}
	}
	for _, view := range g.viewsReadByCopies(detour) {
		if !g.runsInStepsOfFeeders(view.auxiliaryOf, detour) {
			return view.auxiliaryOf.name + effect
		}
	}
	return ""
}
