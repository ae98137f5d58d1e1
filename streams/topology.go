package streams

import (
	"maps"
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// Topology is a complete graph of operators. It is immutable, and several Apps may run it.
type Topology struct {
	*plan     // the runtime's representation
	nodes     []*node
	subs      [][]*node       // nodes by sub-topology, in creation order
	generated map[string]bool // names returned by Builder.generateName
}

func newTopology(nodes []*node, generated map[string]bool) *Topology {
	t := &Topology{nodes: nodes, subs: splitSubtopologies(nodes), generated: generated}
	orderAsyncNodes(nodes) // keeps other records from overtaking those that AsyncMapValues holds
	for _, sub := range t.subs {
		planKeyChecks(sub) // decides where tasks verify that keys are in their expected partitions
	}
	t.plan = t.buildPlan()
	return t
}

// splitSubtopologies returns the sets of nodes that are connected by edges or share a state store. As
// in Kafka Streams, they are numbered in creation order (ST-96).
func splitSubtopologies(nodes []*node) (subs [][]*node) {
	subOf := make(map[*node]int)
	var visit func(n *node)
	visit = func(n *node) {
		if _, ok := subOf[n]; ok {
			return
		}
		subOf[n] = len(subs) - 1
		for _, neighbor := range slices.Concat(n.parents, n.children) {
			visit(neighbor)
		}
		isStoreOfN := func(s *storeSpec) bool { return slices.Contains(n.stores, s) }
		for _, other := range nodes {
			// A detour is a topic that Build puts before an operator, so that its input can be
			// merged with repartitioned results of that input without waiting a commit per record.
			// It returns each record to the task that wrote it, so unlike a repartition topic it
			// does not end a sub-topology.
			isOnDetour := slices.Contains(other.detourFrom, n) || slices.Contains(n.detourFrom, other)
			if isOnDetour || slices.ContainsFunc(other.stores, isStoreOfN) {
				visit(other)
			}
		}
	}
	for _, n := range nodes {
		if _, ok := subOf[n]; !ok && n.kind == sourceNode {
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

// hasInternalTopics reports whether the topology has a repartition or changelog topic.
func (t *Topology) hasInternalTopics() bool {
	return t.plan.SortsInputs || slices.ContainsFunc(t.nodes, func(n *node) bool {
		return n.hasInternalTopic || slices.ContainsFunc(n.stores, func(s *storeSpec) bool { return s.changelog })
	})
}

// plan is embedded under an unexported name, so that package streamtest can call its Plan method
// while the field stays hidden from users.
type plan = taskrunner.Plan

func (t *Topology) buildPlan() *taskrunner.Plan {
	// The graph derives how records are ordered by event time. It has a Flow for each source, which
	// says for which other sources its records wait.
	graph := newFlowGraph(t.subs)
	graph.markUnskippableNodes() // those whose failures Config.OnFailure cannot skip
	plan := &taskrunner.Plan{AdaptFailureHandler: func(f any) func(taskrunner.Failure) taskrunner.FailureAction {
		return adaptFailureHandler(f.(func(Failure) FailureAction))
	}}
	plan.SortsInputs = graph.sortsInputs()
	plan.Outputs = graph.outputs
	plan.OperatorStores = t.operatorStores()
	for _, nodes := range t.subs {
		// The sub-topology of a global table gets no sources, and so no tasks.
		sub := taskrunner.Subtopology{RepartitionSinks: make(map[string]*taskrunner.Flow)}
		graph.describeTime(&sub, nodes) // fills in how the clock of each operator advances
		hasStore := func(n *node) bool { return !n.global && len(n.stores) > 0 }
		sourcesOfStores := upstreamSourcesInTask(filterNodes(nodes, hasStore)...)
		var sources []*sourceSettings
		for _, n := range nodes {
			if n.global {
				for _, s := range n.stores {
					plan.Globals = append(plan.Globals, taskrunner.Global{
						Topic:   n.parents[0].topic,
						Store:   taskrunner.StoreSpec{Name: s.name},
						Convert: s.convertRow,
					})
				}
				continue
			}
			if n.kind == sourceNode {
				sub.Sources = append(sub.Sources, taskrunner.Source{
					Topic:           n.topic,
					Pattern:         n.sourceSettings.pattern,
					Internal:        n.hasInternalTopic,
					Partitions:      n.partitions,
					Latest:          n.sourceSettings.latest,
					ReachesStore:    slices.Contains(sourcesOfStores, n),
					Flow:            graph.flows[n],
					Lossless:        n.sourceSettings.mustNotLoseRecords,
					UserHeaders:     n.sourceSettings.userHeaders, // removes the headers that operators add
					HasTableChanges: n.sourceSettings.hasTableChanges,
					PartitionOf:     n.declaredPartition,
				})
				sources = append(sources, n.sourceSettings)
			}
			if n.kind == sinkNode && n.topic == "" {
				sub.HasDynamicSink = true // ToFunc chooses the topic per record
			} else if n.kind == sinkNode && !n.hasInternalTopic {
				sub.Sinks = append(sub.Sinks, n.topic)
			}
			for _, s := range n.stores {
				hasSameName := func(spec taskrunner.StoreSpec) bool { return spec.Name == s.name }
				if !slices.ContainsFunc(sub.Stores, hasSameName) {
					sub.Stores = append(sub.Stores, taskrunner.StoreSpec{
						Name:              s.name,
						Changelog:         s.changelog,
						Auxiliary:         s.auxiliaryOf != nil,
						Timestamped:       s.timestamped,
						IndexesTimestamps: s.indexesTimestamps,
						TimeSuffixLen:     s.timeSuffixSize,
						SegmentInterval:   s.segmentInterval,
						AppendExpiryKey:   s.appendExpiryKey,
						Headers:           s.headers,
						Format:            s.format,
					})
				}
			}
		}
		sub.StoreInputs = graph.storeInputs(nodes)
		sub.AuxiliaryInputs = graph.auxiliaryInputs(nodes)
		graph.addCausesStores(&sub, nodes)
		graph.addReplacedRows(&sub, nodes)
		addSortStores(&sub)
		sub.CopartitionGroups = copartitionGroups(nodes)
		sub.Names = t.numberedNames(nodes) // to detect generated names that shift between versions
		sub.Open = func(task *taskrunner.Task) []func(topic string) taskrunner.SourceHandler {
			handlers := make([]func(topic string) taskrunner.SourceHandler, len(sources))
			for i, s := range sources {
				handlers[i] = s.open(task)
			}
			return handlers
		}
		plan.Subs = append(plan.Subs, sub)
	}
	return plan
}

// operatorStores returns the first store that the user has named, for each operator with a generated name.
func (t *Topology) operatorStores() map[string]string {
	byOperator := make(map[string]string)
	isNamedByUser := func(s *storeSpec) bool { return !t.generated[taskrunner.GeneratedPrefix(s.name)] }
	for _, n := range t.nodes {
		if at := slices.IndexFunc(n.stores, isNamedByUser); at >= 0 && t.generated[n.name] {
			byOperator[n.name] = n.stores[at].name
		}
	}
	return byOperator
}

// storeInputs returns, for each store of the nodes, the sources whose records reach an operator that
// uses it. A detour keeps the partitions of its records, so the sources before it count instead.
func (g *flowGraph) storeInputs(nodes []*node) map[string][]*taskrunner.Flow {
	byStore := make(map[string][]*taskrunner.Flow)
	for _, n := range nodes {
		for _, s := range n.stores {
			for _, upstream := range reachable((*node).parentsWithoutDetours, n) {
				if upstream.kind == sourceNode {
					byStore[s.name] = append(byStore[s.name], g.flows[upstream])
				}
			}
		}
	}
	return byStore
}

// auxiliaryInputs returns, for each auxiliary store of the nodes, the sources whose records update
// it. Build adds such a store only while an operator needs it. It starts empty again if a version
// of the topology without it has processed records of those sources.
func (g *flowGraph) auxiliaryInputs(nodes []*node) map[string][]*taskrunner.Flow {
	byStore := make(map[string][]*taskrunner.Flow)
	for _, n := range nodes {
		for _, s := range n.stores {
			if s.auxiliaryOf == nil || byStore[s.name] != nil {
				continue
			}
			for _, source := range upstreamSourcesInTask(s.auxiliaryOf) {
				byStore[s.name] = append(byStore[s.name], g.flows[source])
			}
		}
	}
	return byStore
}

// copartitionGroups returns the groups of sources whose records meet by key and must be
// co-partitioned. A source is identified by its index among the source nodes (ST-92).
func copartitionGroups(nodes []*node) [][]int {
	return groupSources(nodes, (*node).needsCopartitioning)
}

// groupSources returns the sets of sources that are connected through nodes for which meets is true.
func groupSources(nodes []*node, meets func(*node) bool) (groups [][]int) {
	var sources []*node
	for _, n := range nodes {
		if n.kind == sourceNode {
			sources = append(sources, n)
		}
	}
	for _, n := range nodes {
		if !meets(n) {
			continue
		}
		group := make(map[int]bool)
		var addSources func(*node)
		addSources = func(n *node) {
			if at := slices.Index(sources, n); at >= 0 {
				group[at] = true
			}
			// A detour returns the records of the nodes before it to their partition.
			for _, p := range slices.Concat(n.parents, n.detourFrom) {
				addSources(p)
			}
		}
		addSources(n)
		for _, other := range n.joinedWith {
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
