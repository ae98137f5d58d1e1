package streams

import (
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// describeLookupOrder marks the stores and nodes that check the order of lookups and updates.
func (g *flowGraph) describeLookupOrder() {
	for _, n := range g.nodes {
		n.feedsLookedUpStore = slices.ContainsFunc(g.downstream(n)[1:], g.hasLookedUpStore)
		n.mergesTopics = n.storesRecords && n.receivesSeveralTopics()
		n.isBufferLookedUp = n.isSuppression && len(g.lookupsInStoreOf(n)) > 0
	}
	for _, writer := range g.nodes {
		table := writer
		if writer.cogroup != nil {
			table = writer.cogroup
		}
		if !table.isTable || len(writer.stores) == 0 {
			continue
		}
		// An aggregate that can end depends on the order of its records, even without lookups.
		endsAggregates := table.restartsAggregates || table.deletesAggregates
		// A downstream store cannot tell from the updates of these tables that their input was out of order.
		hidesDisorder := table.storesRecords || table.regroupsRows
		checksForOtherStore := hidesDisorder && table.feedsLookedUpStore
		if endsAggregates || checksForOtherStore || g.hasLookedUpStore(writer) {
			writer.stores[0].lookedUpTable = table
		}
	}
}

// receivesSeveralTopics reports whether the input of n may come from more than one topic.
func (n *node) receivesSeveralTopics() bool {
	sources := upstreamSourcesInTask(n)
	hasPattern := func(source *node) bool { return source.sourceSettings.pattern != nil }
	return len(sources) > 1 || slices.ContainsFunc(sources, hasPattern)
}

// hasLookedUpStore reports whether n writes the rows of a table to a store that lookups read.
func (g *flowGraph) hasLookedUpStore(n *node) bool {
	writesRows := (n.isTable || n.cogroup != nil) && len(n.stores) > 0
	return writesRows && !n.hasDerivation && slices.ContainsFunc(g.nodes, func(reader *node) bool {
		return len(g.tablesLookedUpBy(reader)) > 0 && slices.Contains(reader.stores, n.stores[0])
	})
}

// describePreviews chooses the input topics of tables in which a task looks for stragglers.
func (g *flowGraph) describePreviews() {
	looksUp := func(n *node) bool { return len(g.tablesLookedUpBy(n)) > 0 }
	for _, source := range g.sources {
		inTask := descendantsInTask(source)
		// A record that looks up a table itself must not be processed early.
		if source.hasInternalTopic || slices.ContainsFunc(g.descendantsThroughDetours(source), looksUp) {
			continue
		}
		readers := filterNodes(g.nodes, func(n *node) bool {
			waitsForWatermark := n.buffersRecords
			return !waitsForWatermark && sharesNode(g.tablesLookedUpBy(n), inTask)
		})
		if len(readers) == 0 {
			continue
		}
		flow := g.flows[source]
		tables := filterNodes(inTask, g.hasLookedUpStore)
		hasOneTopic := source.sourceSettings.pattern == nil
		suppliesRows := len(tables) == 1 && tables[0].storesRecordsOf(source)
		readsCurrentRows := func(n *node) bool { return !n.readsVersionedTable }
		switch {
		case hasOneTopic && suppliesRows:
			flow.Stragglers = taskrunner.IndexStragglers
			tables[0].indexesStragglers = true
		case slices.ContainsFunc(inTask, g.mergesSourcesInOrder): // running ahead would change that order
			continue
		case slices.ContainsFunc(readers, readsCurrentRows):
			flow.Stragglers = taskrunner.RunAheadToMany
		default:
			flow.Stragglers = taskrunner.RunAheadToStragglers
		}
		flow.PreviewedFor = g.sourceFlows(ancestorsInTask(readers...))
	}
}

// descendantsThroughDetours is like descendantsInTask, but continues behind the detours.
func (g *flowGraph) descendantsThroughDetours(source *node) []*node {
	next := func(n *node) []*node {
		return slices.Concat(n.children, filterNodes(g.otherEndOfTopic(n, sourceNode), (*node).isDetour))
	}
	return reachable(next, source)
}

// mergesSourcesInOrder reports whether n needs the records of several sources in timestamp order.
func (g *flowGraph) mergesSourcesInOrder(n *node) bool {
	sharesStore := func(other *node) bool { return other.isUserProcessor && g.competeForStore(n, other) }
	meeting := []*node{n}
	if n.isUserProcessor {
		meeting = append(meeting, filterNodes(g.nodes, sharesStore)...)
	}
	return g.dependsOnOrder(n) && len(upstreamSourcesInTask(meeting...)) > 1
}

// storesRecordsOf reports whether each record of source replaces a row of the table n.
func (n *node) storesRecordsOf(source *node) bool { return n.storesRecords && n.parents[0] == source }
