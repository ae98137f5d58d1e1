package streams

import (
	"slices"

	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// A task processes its inputs in timestamp order, so each of them waits for the others. If one input
// results from another, they would take turns, with a commit for each turn. This file decides which
// sources need not wait, which joins get a delayedView so that their table need not, and which inputs
// get a detour so that their stream need not. A view lets a join read its table as it was before the
// latest updates. A detour is a topic that returns an operator's input to the same task.
//
// A source is ordered if a downstream result depends on the order of its records. Each update of a
// table with a view sends a marker through a topic, and becomes visible to the join when that
// returns.

// addDelayedViews gives a view to each join and processor that needs one.
func (b *Builder) addDelayedViews() {
	g := newWaitGraph(splitSubtopologies(b.nodes))
	for _, n := range filterNodes(g.nodes, g.needsView) {
		n.addView()
	}
}

// needsView reports whether n waits for a repartition topic whose writers wait for the table of n.
// That topic has the records that n joins, or feeds one of the tables that n computes its row from.
func (g *flowGraph) needsView(n *node) bool {
	if n.addView == nil || n.letsTableRunAhead() { // addView is nil if n cannot have a view
		return false
	}
	if n.isUserProcessor && g.needsTablesInOrder(n) {
		return false
	}
	// The name becomes part of topic names, with this suffix for some views. A join that gets no
	// view is still correct, but takes turns.
	if ident.CheckTopicName(n.name+taskrunner.DetourTopicSuffix) != nil {
		return false
	}
	inputs := upstreamSourcesInTask(n)
	tables := upstreamSourcesInTask(n.joinedWith...)
	inputFeedsTable := sharesNode(reachable(g.successors, inputs...), tables)
	if inputFeedsTable { // the table's updates then come after the join's records, and cannot run ahead
		return false
	}
	mustMeet := func(table *node) bool { return sharesNode(g.inOrderWith[table], inputs) }
	if !slices.ContainsFunc(tables, mustMeet) {
		return false
	}
	// The join's input also waits for the other tables in which its records are looked up, and so
	// for the writers of their repartition topics.
	otherTables := func(source *node) []*node {
		return filterNodes(g.tableSources(source), func(table *node) bool { return !slices.Contains(tables, table) })
	}
	var writers []*node
	for _, source := range reachable(otherTables, inputs...) {
		writers = append(writers, g.sourcesFeeding(source)...)
	}
	// A source before n that waits for results of n takes turns with or without this view. If
	// another view or a detour ends that, it no longer waits for the table through those results.
	results := g.downstream(n)
	dependencies := func(source *node) []*node {
		isBeforeN := slices.Contains(g.downstream(source), n)
		isResult := func(other *node) bool { return isBeforeN && slices.Contains(results, other) }
		return slices.DeleteFunc(g.dependencies(source), isResult)
	}
	writersWaitForTable := sharesNode(reachable(dependencies, writers...), tables)
	return writersWaitForTable || g.joinsTableWithItsGroups(n)
}

// needsTablesInOrder reports whether views would not serve a processor. Delayed lookups need
// replacedRows, whose limit a table that runs ahead could exceed. A processor that shares a store
// with one upstream takes turns anyway.
func (g *flowGraph) needsTablesInOrder(processor *node) bool {
	upstream := reachable(g.predecessors, processor.parents...)
	hasDelayedLookups := processor.hasStreamTimeTimers || slices.ContainsFunc(upstream, (*node).delaysRecords)
	beforeTopics := reachable(g.predecessors, upstreamSourcesInTask(processor)...)
	isShared := func(s *storeSpec) bool { return len(usersOf(s, beforeTopics)) > 0 }
	return hasDelayedLookups || slices.ContainsFunc(processor.storesExcept(processor.tableStores), isShared)
}

// joinsTableWithItsGroups reports whether n computes its row from several tables, of which one
// receives the changes of another through a repartition topic, as the result of GroupTable does.
// Without views, the join reads the combined table, whose inputs must then stay in order. Each
// update of the first table would wait a commit for its regrouped changes.
func (g *flowGraph) joinsTableWithItsGroups(n *node) bool {
	tables := upstreamSourcesInTask(n.joinedWith...)
	regroupsAnother := func(table *node) bool {
		return g.hasTableInput(table) && sharesNode(reachable(g.sourcesFeeding, g.sourcesFeeding(table)...), tables)
	}
	return n.readsDerivedTable && slices.ContainsFunc(tables, regroupsAnother)
}

// letsTableRunAhead reports whether n reads tables, but is not affected by their later updates.
// It has views, or reads the history of a versioned table.
func (n *node) letsTableRunAhead() bool { return len(n.viewStores) > 0 || n.readsVersionHistory }

func sharesNode(a, b []*node) bool {
	return slices.ContainsFunc(a, func(n *node) bool { return slices.Contains(b, n) })
}

// orderedPeers returns the other ordered sources of the task of an ordered source.
func (g *flowGraph) orderedPeers(source *node) []*node {
	if !g.flows[source].Ordered {
		return nil
	}
	return filterNodes(g.sources, func(other *node) bool {
		return other != source && g.subOf[other] == g.subOf[source] && g.flows[other].Ordered
	})
}

// findMeetingSources sets g.inOrderWith: for each source, those of its task with which it must stay
// in order.
func (g *flowGraph) findMeetingSources() {
	g.inOrderWith = make(map[*node][]*node)
	for _, n := range g.sources {
		g.inOrderWith[n] = filterNodes(g.orderedPeers(n), func(peer *node) bool { return !g.toleratesSkew(n, peer) })
	}
}

// dependencies returns the sources for which a source has to wait.
func (g *flowGraph) dependencies(source *node) []*node {
	awaited := slices.Concat(g.sourcesFeeding(source), g.inOrderWith[source])
	for _, n := range descendantsInTask(source) {
		if n.readsVersionHistory { // with a view, it would wait for the markers of the table instead
			awaited = append(awaited, upstreamSourcesInTask(n.joinedWith...)...)
		}
	}
	return awaited
}

// markLaggingSources lets a source run ahead of another one of its task that trails it by a commit, if
// watermarks are enough to keep the results correct.
func (g *flowGraph) markLaggingSources() {
	awaited := make(map[*node][]*node)
	for _, n := range g.sources {
		awaited[n] = reachable(g.dependencies, n)
	}
	// A source trails those that it depends on and that do not depend on it. It also trails all
	// that they trail, so it has a higher count. Of two unrelated sources, the one with the higher
	// count is taken to be behind too. A wrong guess is harmless, because sources that must stay in
	// order are excluded below.
	trailed := make(map[*node]int)
	for _, n := range g.sources {
		for _, peer := range g.orderedPeers(n) {
			if slices.Contains(awaited[n], peer) && !slices.Contains(awaited[peer], n) {
				trailed[n]++
			}
		}
	}
	for _, n := range g.sources {
		for _, peer := range g.orderedPeers(n) {
			// A peer that receives the results of n, through any topics, is behind whatever the
			// counts are. It may not trail n by the rule above, because the two may depend on each
			// other.
			isBehind := trailed[peer] > trailed[n] || slices.Contains(g.downstream(n), peer)
			if isBehind && !slices.Contains(g.inOrderWith[n], peer) {
				g.flows[n].RunsAheadOf = append(g.flows[n].RunsAheadOf, g.flows[peer])
				g.flows[peer].Lagging = true
			}
		}
	}
}

// toleratesSkew reports whether the records of two sources of a task meet only in operators that
// follow watermarks, or that ignore order.
func (g *flowGraph) toleratesSkew(a, b *node) bool {
	if g.looksUpDirectly(a, b) || g.looksUpDirectly(b, a) {
		return false
	}
	var common []*node
	ofB := descendantsInTask(b)
	for _, n := range descendantsInTask(a) {
		for _, other := range ofB {
			if other == n || g.competeForStore(n, other) {
				common = append(common, g.affectedByOrder(n, other)...)
			}
		}
	}
	return !slices.ContainsFunc(reachable(g.successors, common...), func(n *node) bool {
		// holdsRecords means that n keeps its input until the watermark has passed it. A lookup or
		// a processor anywhere downstream rules out a skew, because its result may depend on the
		// exact order of the records. So does an early result, which must not include later records.
		if n.emitsEarly {
			return true
		}
		followsWatermark := n.aggregatesWindows() || n.holdsRecords()
		appliesUpdatesAtOnce := n.isTable && !followsWatermark
		isPartOfLookup := func() bool { return len(g.tablesLookedUpBy(n)) > 0 || g.isLookedUpAsStored(n) }
		return n.isUserProcessor || isPartOfLookup() || (appliesUpdatesAtOnce && g.dependsOnOrder(n))
	})
}

// affectedByOrder returns those of two nodes whose output can depend on the order in which they use a
// store. A join of two tables only reads that of the other table.
func (g *flowGraph) affectedByOrder(a, b *node) []*node {
	pair := []*node{a, b}
	// The node that applies a view's markers also has joinedWith, but it writes the view's store.
	joinsTables := func(n *node) bool { return len(n.joinedWith) > 0 && g.hasTableInput(n) && !n.appliesViewMarkers }
	if readers := filterNodes(pair, joinsTables); len(readers) > 0 {
		return readers
	}
	return pair
}

// isLookedUpAsStored reports whether a lookup reads table itself or a view of it, instead of computing
// its row from the views of the tables that it derives from.
func (g *flowGraph) isLookedUpAsStored(table *node) bool {
	isViewOfTable := func(view *storeSpec) bool { return view.auxiliaryOf == table }
	return table.isTable && slices.ContainsFunc(g.nodes, func(n *node) bool {
		tables := g.tablesLookedUpBy(n)
		if len(tables) > 0 && len(n.viewStores) > 0 {
			return slices.ContainsFunc(n.viewStores, isViewOfTable)
		}
		return slices.Contains(tables, table)
	})
}

// looksUpDirectly reports whether the records of source are looked up, without a view, in a table that
// the source table feeds.
func (g *flowGraph) looksUpDirectly(source, table *node) bool {
	return slices.ContainsFunc(descendantsInTask(source), func(n *node) bool {
		return !n.letsTableRunAhead() && slices.Contains(upstreamSourcesInTask(g.tablesLookedUpBy(n)...), table)
	})
}

// competeForStore reports whether it matters in which order two nodes use a store.
func (g *flowGraph) competeForStore(a, b *node) bool {
	if g.isStreamTableJoin(a) && g.isStreamTableJoin(b) {
		return false
	}
	ofB := b.orderedStores()
	return slices.ContainsFunc(a.orderedStores(), func(s *storeSpec) bool { return slices.Contains(ofB, s) })
}

// orderedStores returns the stores that n must use in timestamp order with other nodes.
func (n *node) orderedStores() []*storeSpec {
	switch {
	case n.recordsViewUpdates: // it only appends the table's updates to a view
		return nil
	case n.letsTableRunAhead() && n.isUserProcessor: // it may share further stores with other processors
		return n.storesExcept(n.tableStores)
	case n.letsTableRunAhead():
		return n.viewStores
	case n.otherSide != nil || n.readsDerivedTable:
		return n.storesExcept(n.storesBehindDetours())
	}
	return n.stores
}

func (n *node) storesExcept(others []*storeSpec) []*storeSpec {
	return slices.DeleteFunc(slices.Clone(n.stores), func(s *storeSpec) bool { return slices.Contains(others, s) })
}

// runsAheadOf reports whether source does not wait for the earlier records of peer, another source
// of its task.
func (g *flowGraph) runsAheadOf(source, peer *node) bool {
	return slices.Contains(g.flows[source].RunsAheadOf, g.flows[peer])
}

// inputRunsAheadOf reports whether a source of one of the nodes runs ahead of peer.
func (g *flowGraph) inputRunsAheadOf(peer *node, nodes ...*node) bool {
	runsAhead := func(source *node) bool { return g.runsAheadOf(source, peer) }
	return slices.ContainsFunc(upstreamSourcesInTask(nodes...), runsAhead)
}

// takesTurns reports whether source reads a repartition topic whose writers wait for that source.
func (g *flowGraph) takesTurns(source *node) bool {
	if source.kind != sourceNode || !source.hasInternalTopic || !g.flows[source].Ordered {
		return false
	}
	awaited := func(n *node) []*node {
		isAwaited := func(peer *node) bool { return !g.runsAheadOf(n, peer) }
		return slices.Concat(g.sourcesFeeding(n), filterNodes(g.orderedPeers(n), isAwaited))
	}
	return slices.Contains(reachable(awaited, g.sourcesFeeding(source)...), source)
}
