package streams

import (
	"slices"
	"time"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// SortInputs makes the application process its input topics in timestamp order although producers lag
// or partitions are out of order, as is the output of another application. Lookups, processors, a time
// to live and functions that are not commutative then give the answer of a batch job, live and in a
// replay. It applies to all sources except global tables, and returns b.
//
// Each record waits in a store until the watermark of the inputs that it meets has passed its timestamp
// by grace, which is how far a partition may be out of order. A partition without newer records delays
// the results for Config.IdleTimeout or longer. The records of the last grace period wait for further
// input, unless Config.AdvanceWhenIdle is set. A record that arrives after later ones were released is
// processed at once, and is counted in late_records_total.
//
// A table applies its updates by timestamp, and no longer by offset. Each input record is also written
// to a changelog, and partitions cannot be added to the input topics. An input must not result from the
// application's own output. Build rejects a SourcePattern, and New rejects ArrivalOrder.
func (b *Builder) SortInputs(grace time.Duration) *Builder {
	if grace < 0 {
		b.addError("the grace period of SortInputs, %v, must not be negative", grace)
	}
	b.deferUntilBuild(func() {
		for _, n := range b.nodes {
			if n.kind == sourceNode && !n.global && !n.hasInternalTopic {
				b.sortSource(n, grace)
			}
		}
	})
	return b
}

func (b *Builder) sortSource(source *node, grace time.Duration) {
	store := source.topic + taskrunner.SortStoreSuffix
	if source.sourceSettings.pattern != nil {
		b.addError("SortInputs does not support the pattern %s: use a Source for each topic, and Merge", source.topic)
	}
	writesTopic := func(n *node) bool { return n.kind == sinkNode && !n.hasInternalTopic && n.topic == source.topic }
	if slices.ContainsFunc(b.nodes, writesTopic) {
		b.addError("SortInputs would wait for topic %s, which the topology writes itself: use Repartition instead "+
			"of writing and reading it", source.topic)
	}
	if b.stores[store] != nil {
		b.addError("SortInputs needs the store name %s: rename that store", store)
	}
	source.sourceSettings.sort = &taskrunner.InputSort{Grace: milliseconds(grace), Store: store}
}

// sortsInputs reports whether the topology was built with SortInputs.
func (g *flowGraph) sortsInputs() bool {
	return slices.ContainsFunc(g.sources, func(source *node) bool { return source.sourceSettings.sort != nil })
}

// groupSortedSources gives the sources that may wait for each other a common watermark.
func (g *flowGraph) groupSortedSources() {
	if !g.sortsInputs() {
		return
	}
	for _, source := range g.sources {
		isInTask := func(other *node) bool { return g.subOf[other] == g.subOf[source] }
		g.mergeGroups(filterNodes(g.sources, isInTask))
	}
}

// addSortStores adds the store of each sorted source of sub.
func addSortStores(sub *taskrunner.Subtopology) {
	for _, source := range sub.Sources {
		if sort := source.Flow.Sort; sort != nil {
			sub.Stores = append(sub.Stores, taskrunner.StoreSpec{Name: sort.Store, Changelog: true})
			sub.StoreInputs[sort.Store] = []*taskrunner.Flow{source.Flow}
		}
	}
}
