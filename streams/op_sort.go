package streams

import (
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// SortByTime puts the records of each partition in timestamp order, like ORDER BY on a time attribute in
// Flink SQL. It is for input that is out of order, such as the output of another application, before an
// operator whose result depends on the order: a processor, ToTable, or an aggregation that has a TimeToLive
// or is not commutative. For a stream-table join, use a Versioned table and Grace instead.
//
// Each record waits in a store until the watermark has passed its timestamp by the Grace period. Records with
// the same timestamp keep their order. A record that is further behind is forwarded at once, and is
// counted in late_records_total.
//
// The stream needs serdes, and is repartitioned first if its keys have changed. Sort after the last
// change of the keys and the last Merge, which would lose the order; Build rejects that.
func (s Stream[K, V]) SortByTime(opts ...SortOption) Stream[K, V] {
	b := s.b
	o := parseOptions(opts)
	grace, problem := o.windowGrace()
	if problem != "" {
		b.addError("%s", problem)
	}
	store := o.store
	if store == "" {
		store = b.generateName("KSTREAM-SORT-STATE-STORE-")
	}
	if s.repartitionRequired {
		s = s.repartition(store, o.store == "" /* generated */, 0 /* partitions */)
		s.out.node.keepNullKeys = true
	}
	n := b.addNode(processorNode, "KSTREAM-SORT-", o)
	sorted := newStream(b, n, s.keys, s.values, false /* repartitionRequired */)
	openBuffer := addRecordBuffer(s, n, store, grace)
	s.out.addChild(n, func(task *taskrunner.Task) func(*Record[K, V]) {
		buffer := openBuffer(task, sorted.out.open(task))
		buffer.sequence = task.CommittedTime(store)
		dropped := task.DropCounters(n.name)
		return failOnError(task, n, func(r *Record[K, V]) error {
			at := r.Timestamp
			if err := buffer.process(r); err != nil {
				return err
			}
			if at < buffer.due.Now() {
				dropped.PartlyLate()
			}
			return nil
		})
	})
	return sorted
}

func (n *node) isSort() bool { return n.buffersRecords && len(n.joinedWith) == 0 }

// checkSorts records a build error for each sort that would make results wrong. Each task releases its
// records in bursts, so they are not in order with those of other tasks or inputs.
func (b *Builder) checkSorts() {
	sorts := filterNodes(b.nodes, (*node).isSort)
	if len(sorts) == 0 {
		return
	}
	g := newWaitGraph(splitSubtopologies(b.nodes))
	for _, sort := range sorts {
		if lostAt := g.whereOrderIsLost(sort); lostAt != nil {
			b.addError("the order of %s is lost at %s: call SortByTime after the last Merge and the last change "+
				"of the keys, as in Merge, SelectKey, SortByTime, GroupByKey, which also replaces Cogroup",
				sort.name, lostAt.name)
		}
		for _, reader := range g.nodes {
			for _, table := range g.tablesLookedUpBy(reader) {
				if cause := g.whyLookupIsWrong(sort, reader, table); cause != "" {
					b.addError("%s %s", reader.name, cause)
				}
			}
		}
	}
}

// whyLookupIsWrong returns why sort would make a join or a processor find wrong rows in table, or "".
func (g *flowGraph) whyLookupIsWrong(sort, reader, table *node) string {
	if reader.buffersRecords { // a join with Grace waits for its table, and reads its history
		return ""
	}
	sorted := g.downstream(sort)
	delaysTable := slices.Contains(sorted, table)
	delaysStream := slices.Contains(sorted, reader)
	switch {
	case delaysTable && !delaysStream && reader.isUserProcessor:
		return "would miss the rows that " + sort.name + " still holds: use Builder.SortInputs instead"
	case delaysTable && !delaysStream:
		return "would miss the rows that " + sort.name + " still holds: use Builder.SortInputs instead, " +
			"or a join with Grace and a Versioned table"
	case delaysTable && hasUnsortedInput(reader, table):
		return "would find wrong rows, because each task of " + sort.name + " releases its records at its own " +
			"pace, and some are then repartitioned or meet other input: use Builder.SortInputs instead"
	case delaysStream && !delaysTable && !g.mayTrailTable(reader, table):
		return "would find later rows for the records that " + sort.name + " has held: make its table " +
			"Versioned (and use GetAsOf in a processor), or look it up before the sort"
	}
	return ""
}

// hasUnsortedInput reports whether records reach one of the nodes from a topic without passing a sort.
func hasUnsortedInput(nodes ...*node) bool {
	parentsUnlessSorted := func(n *node) []*node {
		if n.isSort() {
			return nil
		}
		return n.parents
	}
	isSource := func(n *node) bool { return n.kind == sourceNode && !n.global }
	return slices.ContainsFunc(reachable(parentsUnlessSorted, nodes...), isSource)
}

// mayTrailTable reports whether a sort may hold the records of reader while table moves on. Besides
// versions, a processor reads replacedRows, which a table behind a sort does not keep.
func (g *flowGraph) mayTrailTable(reader, table *node) bool {
	if !reader.isUserProcessor {
		return reader.readsVersionedTable
	}
	return reader.readsHistoryOf(table) || !slices.ContainsFunc(reachable(g.predecessors, table), (*node).isSort)
}

// readsHistoryOf reports whether n reads table from a versioned store.
func (n *node) readsHistoryOf(table *node) bool {
	return slices.ContainsFunc(n.stores, func(s *storeSpec) bool {
		return s.history != nil && len(usersOf(s, ancestorsInTask(table))) > 0
	})
}

// whereOrderIsLost returns a merge or an internal topic between sort and an operator that needs its order, or
// nil. Once the records have passed other state, only an expiring aggregate counts as one.
func (g *flowGraph) whereOrderIsLost(sort *node) *node {
	keepsState := func(n *node) bool { return n.isUserProcessor || n.isKeyed() }
	untilState := func(n *node) []*node {
		if keepsState(n) {
			return nil
		}
		return g.successorsUnlessSorted(n)
	}
	beforeState := reachable(untilState, sort.children...)
	inTask := descendantsInTask(sort)
	isOtherInput := func(parent *node) bool { return !slices.Contains(inTask, parent) }
	for _, n := range reachable(g.successorsUnlessSorted, sort.children...) {
		interleaves := n.hasInternalTopic || slices.ContainsFunc(n.parents, isOtherInput)
		needsOrder := func(d *node) bool {
			isFirstState := keepsState(d) && slices.Contains(beforeState, d)
			return d.restartsAggregates || (isFirstState && g.dependsOnOrder(d))
		}
		if interleaves && slices.ContainsFunc(reachable(g.successorsUnlessSorted, n), needsOrder) {
			return n
		}
	}
	return nil
}

// successorsUnlessSorted returns the nodes that get the records of n in the order in which n gets them.
func (g *flowGraph) successorsUnlessSorted(n *node) []*node {
	if n.isSort() {
		return nil
	}
	return g.successors(n)
}
