package streams

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode/utf16"
)

// Describe returns the topology in the text format of Kafka Streams' Topology.describe, so existing
// visualizers can read it. The order of a node's predecessors and successors may occasionally
// differ from that of Kafka Streams (ST-97).
func (t *Topology) Describe() string {
	var out strings.Builder
	out.WriteString("Topologies:\n ") // the first sub-topology is indented one more space
	sizes, predecessors, successors := t.describeOrder()
	// t.subs has the nodes of each sub-topology. A global one fills a GlobalTable.
	for i, nodes := range t.subs {
		fmt.Fprintf(&out, "  Sub-topology: %d%s\n", i, globalSuffix[nodes[0].global])
		sorted := slices.SortedFunc(slices.Values(nodes), func(a, b *node) int {
			return cmp.Or(sizes[b]-sizes[a], strings.Compare(a.name, b.name))
		})
		for _, n := range sorted {
			n.describe(&out, predecessors[n], successors[n])
		}
		// Kafka Streams prints no empty line after a global sub-topology.
		if !nodes[0].global {
			out.WriteString("\n")
		}
	}
	return out.String()
}

// globalSuffix maps whether a sub-topology is global to the suffix of its heading.
var globalSuffix = map[bool]string{true: " for global store (will not generate tasks)"}

// describeOrder returns each node's subtree size and its sorted predecessors and successors. Nodes
// sort by descending subtree size, then by name. Kafka Streams sorts neighbors while iterating over
// a Java HashMap, when subtree sizes are still incomplete; this function reproduces that order.
func (t *Topology) describeOrder() (sizes map[*node]int, predecessors, successors map[*node][]*node) {
	sizes = make(map[*node]int)
	predecessors = make(map[*node][]*node)
	successors = make(map[*node][]*node)
	for _, n := range t.nodes {
		sizes[n] = 1
	}
	insert := func(into []*node, n *node) []*node {
		if slices.Contains(into, n) { // a stream merged with itself
			return into
		}
		// Find the first node that sorts after n, by the sizes so far.
		at := slices.IndexFunc(into, func(other *node) bool {
			return cmp.Or(sizes[other]-sizes[n], strings.Compare(n.name, other.name)) < 0
		})
		if at < 0 {
			at = len(into)
		}
		return slices.Insert(into, at, n)
	}
	var grow func(n *node, by int)
	grow = func(n *node, by int) {
		sizes[n] += by
		for _, p := range predecessors[n] {
			grow(p, by)
		}
	}
	for _, nodes := range t.subs {
		for _, n := range javaHashOrder(nodes, func(n *node) string { return n.name }) {
			for _, p := range n.parents {
				predecessors[n] = insert(predecessors[n], p)
				successors[p] = insert(successors[p], n)
				grow(p, sizes[n])
			}
		}
	}
	return sizes, predecessors, successors
}

// javaHashOrder returns items in the iteration order of a Java HashMap keyed by their names.
func javaHashOrder[T any](items []T, name func(T) string) []T {
	// A HashMap starts with 16 buckets, and doubles them when it is more than three quarters full.
	buckets := uint32(16)
	for len(items) > int(buckets)*3/4 {
		buckets *= 2
	}
	bucket := func(item T) uint32 {
		// This is String.hashCode, followed by HashMap's spreading of the high bits.
		var h uint32
		for _, c := range utf16.Encode([]rune(name(item))) {
			h = 31*h + uint32(c)
		}
		return (h ^ h>>16) & (buckets - 1)
	}
	return slices.SortedStableFunc(slices.Values(items), func(a, b T) int { return cmp.Compare(bucket(a), bucket(b)) })
}

func (n *node) describe(out *strings.Builder, predecessors, successors []*node) {
	switch n.kind {
	case sourceNode:
		topics := "[" + n.topic + "]"
		if n.sourceSettings != nil && n.sourceSettings.pattern != nil {
			topics = n.topic // the text of the pattern
		}
		fmt.Fprintf(out, "    Source: %s (topics: %s)\n", n.name, topics)
	case sinkNode:
		to := "topic: " + n.topic
		if n.topic == "" { // the sink is ToFunc, which chooses a topic for each record
			to = "extractor class: ToFunc"
		}
		fmt.Fprintf(out, "    Sink: %s (%s)\n", n.name, to)
	default:
		stores := javaHashOrder(n.storeNames(), func(name string) string { return name })
		fmt.Fprintf(out, "    Processor: %s (stores: [%s])\n", n.name, strings.Join(stores, ", "))
	}
	if n.kind != sinkNode {
		fmt.Fprintf(out, "      --> %s\n", joinNodeNames(successors))
	}
	if n.kind != sourceNode {
		fmt.Fprintf(out, "      <-- %s\n", joinNodeNames(predecessors))
	}
}

func joinNodeNames(nodes []*node) string {
	if len(nodes) == 0 {
		return "none"
	}
	all := make([]string, len(nodes))
	for i, n := range nodes {
		all[i] = n.name
	}
	return strings.Join(all, ", ")
}
