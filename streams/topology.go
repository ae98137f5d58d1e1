package streams

import (
	"maps"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
)

// Topology is a plan that is complete. It does not change, and may be run by many.
type Topology struct {
	*plan     // as the runtime takes it
	nodes     []*node
	subs      [][]*node       // what has to be in one place, in the order of building
	generated map[string]bool // the names that number has made
}

// newTopology cuts the plan where topics lie between operators. What is left in one piece, or shares a store, is a sub-topology.
// They are numbered in the order of building, as in Kafka Streams. (S-96)
func newTopology(nodes []*node, generated map[string]bool) *Topology {
	t := &Topology{nodes: nodes, generated: generated}
	subOf := make(map[*node]int)
	var visit func(n *node)
	visit = func(n *node) {
		if _, ok := subOf[n]; ok {
			return
		}
		subOf[n] = len(t.subs) - 1
		for _, neighbor := range slices.Concat(n.parents, n.children) {
			visit(neighbor)
		}
		for _, other := range nodes {
			if slices.ContainsFunc(other.stores, func(s *storeSpec) bool { return slices.Contains(n.stores, s) }) {
				visit(other)
			}
		}
	}
	for _, n := range nodes {
		if _, ok := subOf[n]; !ok && n.kind == sourceNode {
			t.subs = append(t.subs, nil)
			visit(n)
		}
	}
	for _, n := range nodes {
		if at, ok := subOf[n]; ok {
			t.subs[at] = append(t.subs[at], n)
		}
	}
	t.plan = t.buildPlan()
	return t
}

// plan is embedded so that package streamtest gets it by Plan, and users of a Topology do not see it.
type plan = run.Plan

func (t *Topology) buildPlan() *run.Plan {
	plan := &run.Plan{}
	for _, nodes := range t.subs {
		sub := run.Subtopology{RepartitionSinks: make(map[string]moldau.Timestamp)} // of a global table it has no tasks
		delay := make(map[*node]moldau.Timestamp)
		var sources []*source
		for _, n := range nodes {
			if n.global {
				for _, s := range n.stores {
					plan.Globals = append(plan.Globals, run.Global{Topic: n.parents[0].topic, Store: run.StoreSpec{Name: s.name}})
				}
				continue
			}
			for _, from := range n.parents { // which are there before it
				delay[n] = max(delay[n], delay[from]+n.maxDelay)
			}
			if n.kind == sourceNode {
				sub.Sources = append(sub.Sources, run.Source{Topic: n.topic, Pattern: n.source.pattern, Internal: n.internal, Partitions: n.partitions, Latest: n.source.latest})
				sources = append(sources, n.source)
			}
			if n.kind == sinkNode && n.internal {
				sub.RepartitionSinks[n.topic] = max(sub.RepartitionSinks[n.topic], delay[n])
			}
			if n.kind == sinkNode && n.topic == "" {
				sub.HasDynamicSink = true
			} else if n.kind == sinkNode && !n.internal {
				sub.Sinks = append(sub.Sinks, n.topic)
			}
			for _, s := range n.stores {
				if !slices.ContainsFunc(sub.Stores, func(spec run.StoreSpec) bool { return spec.Name == s.name }) {
					sub.Stores = append(sub.Stores, run.StoreSpec{Name: s.name, Changelog: s.changelog, Timestamped: s.timestamped, TimeSuffixLen: s.keySuffixSize, SegmentInterval: s.segmentInterval, AppendExpiryKey: s.appendExpiryKey, Headers: s.headers})
				}
			}
		}
		sub.CopartitionGroups, sub.Names = copartitionGroups(nodes), t.numberedNames(nodes)
		sub.Open = func(task *run.Task) []func() run.SourceHandler {
			heads := make([]func() run.SourceHandler, len(sources))
			for i, s := range sources {
				heads[i] = s.open(task)
			}
			return heads
		}
		plan.Subs = append(plan.Subs, sub)
	}
	t.markTimeAligned(plan)
	return plan
}

// markTimeAligned finds the sub-topologies whose tasks are to go on in step: those in front of others where the order of times counts.
func (t *Topology) markTimeAligned(plan *run.Plan) {
	ordered := make([]bool, len(t.subs))
	for i, nodes := range t.subs {
		ordered[i] = slices.ContainsFunc(nodes, func(n *node) bool {
			return len(n.joinedWith) > 0 || slices.ContainsFunc(n.stores, func(s *storeSpec) bool { return s.keySuffixSize > 0 || s.timers })
		})
	}
	for changed := true; changed; {
		changed = false
		for i := range plan.Subs {
			from := &plan.Subs[i]
			for j, to := range plan.Subs {
				if !from.TimeAligned && (ordered[j] || to.TimeAligned) && slices.ContainsFunc(to.Sources, from.WritesTo) {
					from.TimeAligned, changed = true, true
				}
			}
		}
	}
}

// copartitionGroups groups the sources among nodes whose records meet in joins, by their index among the sources. (S-92)
func copartitionGroups(nodes []*node) (groups [][]int) {
	var sources []*node
	for _, n := range nodes {
		if n.kind == sourceNode {
			sources = append(sources, n)
		}
	}
	for _, n := range nodes {
		if len(n.joinedWith) == 0 {
			continue
		}
		group := make(map[int]bool)
		var addSources func(*node)
		addSources = func(n *node) {
			if at := slices.Index(sources, n); at >= 0 {
				group[at] = true
			}
			for _, p := range n.parents {
				addSources(p)
			}
		}
		addSources(n)
		for _, other := range n.joinedWith {
			addSources(other)
		}
		groups = slices.DeleteFunc(groups, func(other []int) bool { // one that shares a source is part of it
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
