package plan

import (
	"maps"
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// Topology is a complete graph of operators. It implements streams.Topology.
type Topology struct {
	Plan  *taskrunner.Plan // the runtime's representation
	Nodes []*Node
	subs  [][]*Node // nodes by sub-topology, in creation order
}

func newTopology(nodes []*Node) *Topology {
	t := &Topology{Nodes: nodes, subs: splitSubtopologies(nodes)}
	orderAsyncNodes(nodes) // keeps other records from overtaking those that AsyncMapValues holds
	for _, sub := range t.subs {
		planKeyChecks(sub) // decides where tasks verify that keys are in their expected partitions
	}
	t.Plan = t.buildPlan()
	return t
}

// splitSubtopologies returns the sets of nodes that are connected by edges or share a state store. As
// in Kafka Streams, they are numbered in creation order (ST-96).
func splitSubtopologies(nodes []*Node) (subs [][]*Node) {
	subOf := make(map[*Node]int)
	var visit func(n *Node)
	visit = func(n *Node) {
		if _, ok := subOf[n]; ok {
			return
		}
		subOf[n] = len(subs) - 1
		for _, neighbor := range slices.Concat(n.Parents, n.Children) {
			visit(neighbor)
		}
		isStoreOfN := func(s *Store) bool { return slices.Contains(n.Stores, s) }
		for _, other := range nodes {
			if slices.ContainsFunc(other.Stores, isStoreOfN) {
				visit(other)
			}
		}
	}
	for _, n := range nodes {
		if _, ok := subOf[n]; !ok && n.Kind == SourceNode {
			subs = append(subs, nil)
			visit(n)
		}
	}
	for _, n := range nodes {
		if at, ok := subOf[n]; ok {
			subs[at] = append(subs[at], n)
		}
	}
	return subs
}

// HasInternalTopics reports whether the topology has a repartition or changelog topic.
func (t *Topology) HasInternalTopics() bool {
	return t.Plan.SortsInputs || slices.ContainsFunc(t.Nodes, func(n *Node) bool {
		return n.HasInternalTopic || slices.ContainsFunc(n.Stores, func(s *Store) bool { return s.Changelog })
	})
}

func (t *Topology) buildPlan() *taskrunner.Plan {
	// The graph derives how records are ordered by event time. It has a Flow for each source, which
	// says for which other sources its records wait.
	graph := newFlowGraph(t.subs)
	graph.markUnskippableNodes() // those whose failures Config.OnFailure cannot skip
	plan := &taskrunner.Plan{}
	plan.SortsInputs = graph.sortsInputs()
	plan.InputTables = graph.inputTables()
	plan.RepartitionDepth = graph.repartitionDepth()
	plan.Outputs = graph.outputs
	plan.ConcurrencyLimits = concurrencyLimits(t.Nodes)
	plan.InconsistentJoins = graph.joinsOfOneSourceBeforeDecisions()
	plan.DerivedStores = derivedStores(t.Nodes)
	for _, nodes := range t.subs {
		// The sub-topology of a global table gets no sources, and so no tasks.
		sub := taskrunner.Subtopology{RepartitionSinks: make(map[string]*taskrunner.Flow)}
		graph.describeTime(&sub, nodes) // fills in how the clock of each operator advances
		hasStore := func(n *Node) bool { return !n.Global && len(n.Stores) > 0 }
		sourcesOfStores := UpstreamSourcesInTask(filterNodes(nodes, hasStore)...)
		var sources []*Source
		for _, n := range nodes {
			if n.Global {
				for _, s := range n.Stores {
					plan.Globals = append(plan.Globals, taskrunner.Global{
						Topic:   n.Parents[0].Topic,
						Store:   taskrunner.StoreSpec{Name: s.Name},
						Convert: s.ConvertRow,
					})
				}
				continue
			}
			if n.Kind == SourceNode {
				sub.Sources = append(sub.Sources, taskrunner.Source{
					Topic:            n.Topic,
					Pattern:          n.Source.Pattern,
					Internal:         n.HasInternalTopic,
					Partitions:       n.Partitions,
					Latest:           n.Source.Latest,
					IsTable:          !n.HasInternalTopic && (n.Source.IsTable || graph.flows[n].LoadsFirst),
					FeedsStoredTable: !n.HasInternalTopic && graph.feedsStoredTable(n),
					ReachesStore:     slices.Contains(sourcesOfStores, n),
					Flow:             graph.flows[n],
					Lossless:         n.Source.MustNotLoseRecords,
					UserHeaders:      n.Source.UserHeaders, // removes the headers that operators add
					HasTableChanges:  n.Source.HasTableChanges,
					PartitionOf:      n.declaredPartition,
					Fields:           n.internalFields(),
				})
				sources = append(sources, n.Source)
			}
			if n.Kind == SinkNode && n.Topic == "" {
				sub.HasDynamicSink = true // ToFunc chooses the topic per record
			} else if n.Kind == SinkNode && !n.HasInternalTopic {
				sub.Sinks = append(sub.Sinks, n.Topic)
			}
			for _, s := range n.Stores {
				hasSameName := func(spec taskrunner.StoreSpec) bool { return spec.Name == s.Name }
				if !slices.ContainsFunc(sub.Stores, hasSameName) {
					sub.Stores = append(sub.Stores, taskrunner.StoreSpec{
						Name:              s.Name,
						Changelog:         s.Changelog,
						Auxiliary:         s.AuxiliaryOf != nil,
						NeedsTableRows:    s.needsTableRows(n),
						Timestamped:       s.Timestamped,
						IndexesTimestamps: s.IndexesTimestamps,
						TimeSuffixLen:     s.TimeSuffixSize,
						SegmentInterval:   s.SegmentInterval,
						AppendExpiryKey:   s.AppendExpiryKey,
						Headers:           s.Headers,
						Format:            s.Format,
					})
				}
			}
		}
		sub.StoreInputs = graph.storeInputs(nodes)
		sub.AuxiliaryInputs = graph.auxiliaryInputs(nodes)
		addSortStores(&sub)
		sub.CopartitionGroups = copartitionGroups(nodes)
		sub.Open = func(task *taskrunner.Task) []func(topic string) taskrunner.SourceHandler {
			handlers := make([]func(topic string) taskrunner.SourceHandler, len(sources))
			for i, s := range sources {
				handlers[i] = s.Open(task)
			}
			return handlers
		}
		plan.Subs = append(plan.Subs, sub)
	}
	return plan
}

// storeInputs returns, for each store of the nodes, the sources whose records reach an operator that
// uses it.
func (g *flowGraph) storeInputs(nodes []*Node) map[string][]*taskrunner.Flow {
	byStore := make(map[string][]*taskrunner.Flow)
	for _, n := range nodes {
		for _, s := range n.Stores {
			byStore[s.Name] = append(byStore[s.Name], g.sourceFlows(UpstreamSourcesInTask(n))...)
		}
	}
	return byStore
}

// auxiliaryInputs returns, for each auxiliary store of the nodes, the sources whose records update
// it. Build adds such a store only while an operator needs it. It starts empty again if a version
// of the topology without it has processed records of those sources.
func (g *flowGraph) auxiliaryInputs(nodes []*Node) map[string][]*taskrunner.Flow {
	byStore := make(map[string][]*taskrunner.Flow)
	for _, n := range nodes {
		for _, s := range n.Stores {
			if s.AuxiliaryOf == nil || byStore[s.Name] != nil {
				continue
			}
			for _, source := range UpstreamSourcesInTask(s.AuxiliaryOf) {
				byStore[s.Name] = append(byStore[s.Name], g.flows[source])
			}
		}
	}
	return byStore
}

// copartitionGroups returns the groups of sources whose records meet by key and must be
// co-partitioned. A source is identified by its index among the source nodes (ST-92).
func copartitionGroups(nodes []*Node) [][]int {
	return groupSources(nodes, func(n *Node) bool { return n.needsCopartitioning(nodes) })
}

// groupSources returns the sets of sources that are connected through nodes for which meets is true.
func groupSources(nodes []*Node, meets func(*Node) bool) (groups [][]int) {
	var sources []*Node
	for _, n := range nodes {
		if n.Kind == SourceNode {
			sources = append(sources, n)
		}
	}
	for _, n := range nodes {
		if !meets(n) {
			continue
		}
		group := make(map[int]bool)
		var addSources func(*Node)
		addSources = func(n *Node) {
			if at := slices.Index(sources, n); at >= 0 {
				group[at] = true
			}
			for _, p := range n.Parents {
				addSources(p)
			}
		}
		addSources(n)
		for _, other := range slices.Concat(n.JoinedWith, n.processorsSharingStores(nodes)) {
			addSources(other)
		}
		groups = slices.DeleteFunc(groups, func(other []int) bool { // merge groups that share a source
			if !slices.ContainsFunc(other, func(at int) bool { return group[at] }) {
				return false
			}
			for _, at := range other {
				group[at] = true
			}
			return true
		})
		groups = append(groups, slices.Sorted(maps.Keys(group)))
	}
	return groups
}
