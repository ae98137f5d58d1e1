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
		sorted := g.downstream(sort)
		for _, join := range filterNodes(g.nodes, g.isStreamTableJoin) {
			delaysTable := sharesNode(sorted, g.tablesLookedUpBy(join))
			delaysStream := slices.Contains(sorted, join)
			needsCommonOrder := delaysTable && delaysStream && !join.buffersRecords
			switch {
			case needsCommonOrder && g.hasTopicBetween(sort, join):
				b.addError("%s would find wrong rows, because each task of %s releases its records at its own "+
					"pace, and some are then repartitioned: use Builder.SortInputs instead", join.name, sort.name)
			case delaysTable == delaysStream:
			case delaysTable && !join.buffersRecords:
				b.addError("%s would miss the rows that %s still holds: make its table Versioned, and give the "+
					"join a Grace", join.name, sort.name)
			case delaysStream && !join.readsVersionedTable:
				b.addError("%s would find later rows for the records that %s has held: make its table Versioned, "+
					"or join before the sort", join.name, sort.name)
			}
		}
	}
}

// hasTopicBetween reports whether the records of sort pass an internal topic, and no further sort, on
// their way to join or to its table.
func (g *flowGraph) hasTopicBetween(sort, join *node) bool {
	sorted := reachable(g.successorsUnlessSorted, sort.children...)
	topics := filterNodes(sorted, func(n *node) bool { return n.hasInternalTopic })
	interleaved := reachable(g.successorsUnlessSorted, topics...)
	return slices.Contains(interleaved, join) || sharesNode(interleaved, g.tablesLookedUpBy(join))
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
