package streams

import (
	"math"
	"slices"

	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// replacedRowsSpec describes the store of a table's replacedRows.
type replacedRowsSpec struct {
	name        string
	table       *node
	readers     []*node // the joins and processors whose lookups may be delayed
	isScanned   bool    // one of them is a processor
	runsAhead   bool    // the table does not wait for the records of one of them
	isUnlimited bool    // the application sorts its input, and so prefers exact results to small state
}

// replacedRowsSegmentInterval is in milliseconds. It is part of the format of the store.
const replacedRowsSegmentInterval = 30_000

// addReplacedRows adds a store to sub for each table among its nodes that has delayed lookups.
func (g *flowGraph) addReplacedRows(sub *taskrunner.Subtopology, nodes []*node) {
	var stores []*storeSpec
	for _, n := range filterNodes(nodes, func(n *node) bool { return !n.global }) {
		n.hasDelayedInput = slices.ContainsFunc(reachable(g.predecessors, n.parents...), (*node).delaysRecords)
		for _, s := range n.stores {
			if s.lookedUpTable != nil && !slices.Contains(stores, s) {
				stores = append(stores, s)
			}
		}
	}
	for _, s := range stores {
		name := s.name + "-replaced"
		readers := filterNodes(usersOf(s, nodes), func(n *node) bool { return g.readsReplacedRows(n, s) })
		if len(readers) == 0 || !g.isValidNewStoreName(name) {
			continue
		}
		s.replacedRows = &replacedRowsSpec{
			name:        name,
			table:       s.lookedUpTable,
			readers:     readers,
			isScanned:   hasProcessor(readers),
			runsAhead:   slices.ContainsFunc(readers, (*node).letsTableRunAhead),
			isUnlimited: g.sortsInputs(),
		}
		g.describeReplacedRows(sub, s)
	}
	sub.InexactLookups = g.inexactLookups(nodes)
}

// delaysRecords reports whether n emits records only when the watermark has passed them.
func (n *node) delaysRecords() bool {
	return n.holdsRecords() || (n.hasStreamTimeTimers && n.timersMayForward)
}

// needsReplacedRows reports whether the lookups of n, if it has any, may trail their tables.
func (n *node) needsReplacedRows() bool {
	isDelayed := n.hasDelayedInput || n.hasStreamTimeTimers
	return isDelayed && !n.readsVersionedTable
}

// readsReplacedRows reports whether reader should see the rows of s as of an earlier time.
func (g *flowGraph) readsReplacedRows(reader *node, s *storeSpec) bool {
	if !reader.needsReplacedRows() {
		return false
	}
	tables := filterNodes(g.tablesLookedUpBy(reader), func(table *node) bool {
		return slices.Contains(ancestorsInTask(table), s.lookedUpTable)
	})
	lacksRowsByTime := func(table *node) bool { return g.whyNoRowsByTime(reader, table) != "" }
	return len(tables) > 0 && !slices.ContainsFunc(tables, lacksRowsByTime)
}

// whyNoRowsByTime says why replaced rows would not tell what reader should find in table, with a
// remedy. It returns "" if they do. A final window that looks up the total of its window, for example,
// means the total at the close, and not at its own last record.
func (g *flowGraph) whyNoRowsByTime(reader, table *node) string {
	for _, n := range reachable(g.predecessors, table) {
		readsBuffer := n.isSuppression && slices.Contains(reader.stores, n.stores[0])
		if readsBuffer && g.canKeepSuppressedRows(n, reader, table) {
			continue
		}
		joinsExpiringRows := n.hasExpiringInput() && !n.regroupsRows
		switch {
		case n.aggregatesWindows():
			return n.name + " aggregates windows: look up the windowed table itself, and only windows " +
				"that have ended by the record's timestamp, or join two windowed tables"
		case readsBuffer || n.holdsRecords():
			return describeHeldUpdates(n)
		case joinsExpiringRows && slices.Contains(ancestorsInTask(table), n):
			return n.name + " is a foreign-key join of expiring rows: look up the left table, select the " +
				"foreign key, and look up the right table"
		}
	}
	return ""
}

// canKeepSuppressedRows reports whether the due times of a suppression alone decide which of its
// changes reader should find in table.
func (g *flowGraph) canKeepSuppressedRows(suppression, reader, table *node) bool {
	hasOnlyTimeLimit := !suppression.holdsUntilWindowCloses && !suppression.hasMaxRecords
	behind := g.downstream(suppression)[1:]
	stored := filterNodes(reachable(g.predecessors, table), g.hasLookedUpStore)
	readsStoredResults := len(suppression.stores) > 1 || sharesNode(behind, stored)
	receivesResults := slices.Contains(behind, reader) // each must find its own row, which is due later
	return hasOnlyTimeLimit && !readsStoredResults && !receivesResults
}

func (g *flowGraph) isValidNewStoreName(name string) bool {
	hasName := func(s *storeSpec) bool { return s.name == name }
	isTaken := slices.ContainsFunc(g.nodes, func(n *node) bool {
		return n.name == name || slices.ContainsFunc(n.stores, hasName)
	})
	return !isTaken && ident.CheckTopicName(name+"-changelog") == nil
}

func (g *flowGraph) describeReplacedRows(sub *taskrunner.Subtopology, table *storeSpec) {
	spec := table.replacedRows
	sub.Stores = append(sub.Stores, taskrunner.StoreSpec{
		Name:            spec.name,
		Changelog:       table.changelog,
		Auxiliary:       true,
		TimeSuffixLen:   sessionLayout.suffixSize,
		SegmentInterval: replacedRowsSegmentInterval,
	})
	sub.AuxiliaryInputs[spec.name] = g.sourceFlows(upstreamSourcesInTask(spec.table))
	inputs := ancestorsInTask(spec.readers...)
	// The task knows the deadlines of its own timers. Of other held records it knows only the origin.
	holders := filterNodes(reachable(g.predecessors, spec.readers...), func(n *node) bool {
		return n.holdsRecords() || (n.delaysRecords() && g.reachesThroughTopic(n, inputs))
	})
	sub.Operators[spec.name] = &taskrunner.OperatorTime{
		Index:       math.MaxInt, // its clock follows those of all operators
		Watermark:   g.watermarkInputs(inputs),
		HeldSources: g.sourceFlows(reachable(g.predecessors, holders...)),
	}
	sub.Clocks[spec.name] = false
	sub.CommittedTimes = append(sub.CommittedTimes, spec.name)
	spec.table.showAddedStore(spec.name)
}

// reachesThroughTopic reports whether the output of n reaches a source among the nodes.
func (g *flowGraph) reachesThroughTopic(n *node, nodes []*node) bool {
	return sharesNode(g.downstream(n), upstreamSourcesInTask(nodes...))
}

// tablesReadByTimers returns the sources of the tables that the stream-time timers among the nodes
// look up in their task, themselves or through the records that they forward.
func (g *flowGraph) tablesReadByTimers(nodes []*node) []*taskrunner.Flow {
	var sources []*node
	for _, n := range filterNodes(nodes, func(n *node) bool { return n.hasStreamTimeTimers }) {
		sources = append(sources, g.tableSources(n)...)
	}
	return g.sourceFlows(sources)
}
