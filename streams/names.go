package streams

import (
	"hash/fnv"
	"slices"
	"strings"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// numberedNames returns the numbered names, such as KSTREAM-AGGREGATE-STATE-STORE-0000000003, of a
// sub-topology's stores and of the repartition topics that it reads. Each comes with a fingerprint
// of the external topics upstream and downstream, which identifies the operator if its number
// changes (ST-94).
func (t *Topology) numberedNames(sub []*node) (names []taskrunner.Name) {
	add := func(n *node, name string) {
		// This is the name up to the end of its ten-digit number, or "" if it has none.
		generated := taskrunner.GeneratedPrefix(name)
		hasSameName := func(other taskrunner.Name) bool { return other.Name == name }
		if generated == "" || slices.ContainsFunc(names, hasSameName) {
			return
		}
		// Explicit marks a name that the user chose and that only looks generated. From is a hash
		// of the upstream topics. Each downstream topic sets one of the 32 bits of To, so that the
		// name is still recognized if a later version of the topology writes more topics.
		entry := taskrunner.Name{Name: name, Explicit: !t.generated[generated]}
		entry.From = hash(strings.Join(t.reachableTopics(n, sourceNode, func(n *node) []*node {
			return n.parents
		}), "\n"))
		for _, topic := range t.reachableTopics(n, sinkNode, func(n *node) []*node { return n.children }) {
			entry.To |= 1 << (hash(topic) % 32)
		}
		names = append(names, entry)
	}
	for _, n := range sub {
		if n.kind == sourceNode && n.hasInternalTopic {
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
	_, _ = h.Write([]byte(s)) // hash writes never fail
	return h.Sum32()
}

// reachableTopics returns the sorted external topics of the nodes of kind end that are reachable
// from a node, following next and passing through repartition topics.
func (t *Topology) reachableTopics(from *node, end nodeKind, next func(*node) []*node) (topics []string) {
	seen := make(map[*node]bool)
	var walk func(*node)
	walk = func(n *node) {
		if seen[n] {
			return
		}
		seen[n] = true
		if n.kind == end && !n.hasInternalTopic {
			topics = append(topics, n.topic)
		}
		for _, other := range t.nodes {
			sharesInternalTopic := n.hasInternalTopic && other.hasInternalTopic && other.topic == n.topic
			if sharesInternalTopic || slices.Contains(next(n), other) {
				walk(other)
			}
		}
	}
	walk(from)
	slices.Sort(topics)
	return slices.Compact(topics)
}
