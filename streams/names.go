package streams

import (
	"hash/fnv"
	"slices"
	"strings"

	"github.com/moldau/moldau/streams/internal/run"
)

// numberedNames are the names with numbers that the stores of a sub-topology have, and the topics of the topology's own that it reads, each with what it
// stands for. (S-94)
func (t *Topology) numberedNames(sub []*node) (names []run.Name) {
	add := func(n *node, name string) {
		generated := run.GeneratedPrefix(name)
		if generated == "" || slices.ContainsFunc(names, func(other run.Name) bool { return other.Name == name }) {
			return
		}
		entry := run.Name{Name: name, Explicit: !t.generated[generated]}
		entry.From = hash(strings.Join(t.reachableTopics(n, sourceNode, func(n *node) []*node { return n.parents }), "\n"))
		for _, topic := range t.reachableTopics(n, sinkNode, func(n *node) []*node { return n.children }) {
			entry.To |= 1 << (hash(topic) % 32)
		}
		names = append(names, entry)
	}
	for _, n := range sub {
		if n.kind == sourceNode && n.internal {
			add(n, strings.TrimSuffix(n.topic, "-repartition"))
		}
		for _, s := range n.stores {
			add(n, s.name)
		}
	}
	return names
}

func hash(s string) uint32 {
	h := fnv.New32a()
	_, _ = h.Write([]byte(s)) // it takes everything
	return h.Sum32()
}

// reachableTopics are the topics of others that one comes to from a node, through those that are the topology's own.
func (t *Topology) reachableTopics(from *node, end nodeKind, next func(*node) []*node) (topics []string) {
	seen := make(map[*node]bool)
	var walk func(*node)
	walk = func(n *node) {
		if seen[n] {
			return
		}
		seen[n] = true
		if n.kind == end && !n.internal {
			topics = append(topics, n.topic)
		}
		for _, other := range t.nodes {
			if n.internal && other.internal && other.topic == n.topic || slices.Contains(next(n), other) {
				walk(other)
			}
		}
	}
	walk(from)
	slices.Sort(topics)
	return slices.Compact(topics)
}
