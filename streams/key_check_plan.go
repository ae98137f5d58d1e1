package streams

import (
	"reflect"
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// Tasks check that keys are in the partitions where joins and queries look for them. This file
// decides where. A detour is a topic that Build adds to return records to their own task. It keeps
// their partitions, so parentsWithoutDetours looks through it, to the node before it.

// keyGroup is a set of sources whose records meet by key, in joins or after a merge.
type keyGroup struct {
	sources []*node
}

// keyCheck describes the check of the keys that a node emits. That node is the last one before an
// operator that keeps state by key, so records that a filter drops are not checked. If a sort precedes the
// operator, the check precedes the sort, because a released record has no topic and offset.
type keyCheck struct {
	group *keyGroup
	// joinedOrMerged is set if the keys are looked up in another input, or the reverse, or if they
	// share a store with the keys of another topic.
	joinedOrMerged bool
	// queried has the named stores in which queries look these keys up. isQueriedAsTable is set if
	// one is a table's, whose keys certainly are those of its input.
	queried          []string
	isQueriedAsTable bool
	// store, if not nil, has keys that have passed this node, and came from storeSources. When a
	// task opens, it checks a sample of them, which an earlier run may have placed differently. One
	// store is enough for a sample. It is never a processor's, which may store keys of its own
	// choice.
	store        *storeSpec
	storeKeys    boxedSerde // the key serde of store
	storeSources []*node
}

// isKeyed reports whether n is a built-in operator that keeps or reads state by the key of its input.
func (n *node) isKeyed() bool {
	usesState := n.isTable || len(n.stores) > 0 || len(n.joinedWith) > 0
	return usesState && !n.isUserProcessor && !n.global && !n.isSort()
}

// hasCheckedInput reports whether the keys on which n or a later operator depends are checked before n.
func (n *node) hasCheckedInput() bool { return n.isKeyed() || n.isSort() }

// isPlacedByKey reports whether n is a source whose records are partitioned by key. Those of a
// detour, and the responses of a foreign-key join, instead return to the partition that they came
// from.
func (n *node) isPlacedByKey() bool {
	if n.sourceSettings == nil || n.isDetour() {
		return false
	}
	// Only the topics whose records are sent to an explicit partition use this serde.
	_, routed := n.sourceSettings.keys.unwrap().(borrowedBytes)
	return !routed
}

// needsCopartitioning reports whether the sources of n must have the same partition count and
// partitioner: n is a join, or keeps state for a merge. The exception is a merge of input topics with
// SkipKeyCheck, which may have no key in common.
func (n *node) needsCopartitioning() bool {
	if len(n.joinedWith) > 0 {
		return true
	}
	ancestors := reachable((*node).parentsWithoutDetours, n)
	sources := filterNodes(ancestors, func(n *node) bool { return n.sourceSettings != nil })
	isChecked := slices.ContainsFunc(sources, func(n *node) bool {
		return n.hasInternalTopic || !n.sourceSettings.skipKeyCheck
	})
	return n.isKeyed() && len(n.stores) > 0 && len(sources) > 1 && isChecked
}

// upstream returns n and the nodes whose records it receives or looks up, without crossing a topic
// or a change of the key.
func (n *node) upstream() []*node {
	all := []*node{n}
	for i := 0; i < len(all); i++ {
		for _, from := range slices.Concat(all[i].parentsWithoutDetours(), all[i].joinedWith) {
			if !from.rekeyed && !slices.Contains(all, from) {
				all = append(all, from)
			}
		}
	}
	return all
}

// planKeyChecks chooses the key encoding of each source of a sub-topology, and the nodes that check
// their keys.
func planKeyChecks(nodes []*node) {
	sources := filterNodes(nodes, func(n *node) bool { return n.kind == sourceNode })
	meets := func(n *node) bool {
		keepsStateByKey := n.isKeyed() && len(n.stores) > 0
		return n.sourceSettings != nil || len(n.joinedWith) > 0 || keepsStateByKey
	}
	// Each group has the indexes of the sources that are connected through such nodes.
	for _, indexes := range groupSources(nodes, meets) {
		g := &keyGroup{}
		for _, at := range indexes {
			sources[at].sourceSettings.group = g
			if sources[at].isPlacedByKey() {
				g.sources = append(g.sources, sources[at])
			}
		}
		g.chooseEncodings()
	}
	for _, n := range nodes {
		n.keyCheck = nil
		n.querySources = make(map[*storeSpec][]*node)
		n.checkedStores = nil
	}
	owned := storesByOwner(nodes)
	for _, n := range nodes {
		addKeyChecks(n, owned[n])
		for _, s := range owned[n] {
			planQueryRouting(s, n, nodes)
		}
	}
}

// planQueryRouting sets querySources and checkedStores in the nodes that may write s.
func planQueryRouting(s *storeSpec, owner *node, nodes []*node) {
	if s.query == nil {
		return
	}
	keyType := s.query.keys.valueType()
	hasStoreKeys := func(n *node) bool { return n.isPlacedByKey() && n.sourceSettings.keys.valueType() == keyType }
	if !owner.isUserProcessor {
		// The keys of a table's sources can differ only by windows, which do not affect the partition.
		owner.querySources[s] = filterNodes(keySources(owner), hasStoreKeys)
		return
	}
	// Build cannot tell which processors write the store, or with which keys. So queries go by the
	// nearest source with the store's key type, and tasks check each new key against that source.
	inputs := func(n *node) []*node { return slices.Concat(n.parentsWithoutDetours(), n.joinedWith) }
	candidates := filterNodes(reachable(inputs, owner), hasStoreKeys)
	if len(candidates) == 0 {
		return
	}
	processors := filterNodes(nodes, func(n *node) bool { return slices.Contains(n.stores, s) })
	isChecked := !slices.ContainsFunc(processors, func(n *node) bool { return n.skipsKeyCheck })
	for _, n := range processors {
		n.querySources[s] = candidates[:1]
		if isChecked {
			n.checkedStores = append(n.checkedStores, s)
		}
	}
}

// storesByOwner assigns each store to the node that receives all records that fill it.
func storesByOwner(nodes []*node) map[*node][]*storeSpec {
	owned := make(map[*node][]*storeSpec)
	seen := make(map[*storeSpec]bool)
	for _, n := range nodes {
		for _, s := range n.stores {
			// Skip a store that only hides a table's latest updates from a join. It has that
			// table's keys.
			if seen[s] || s.viewOf != "" {
				continue
			}
			seen[s] = true
			owner := n
			if n.cogroup != nil { // all inputs of a cogroup fill its store, and meet in this node
				owner = n.cogroup
			}
			owned[owner] = append(owned[owner], s)
		}
	}
	return owned
}

// chooseEncodings gives the sources of each key type one encoding. An encoding says which serde
// gives the bytes that are hashed to find a key's partition.
func (g *keyGroup) chooseEncodings() {
	// The encoding is that of the source with the lowest rank: an input topic if there is one.
	rank := func(n *node) int {
		switch {
		case n.hasInternalTopic:
			return 2
		case n.sourceSettings.pattern != nil: // its serde cannot be bound to one topic
			return 1
		}
		return 0
	}
	encodings := make(map[reflect.Type]*keyEncoding)
	byRank := func(a, b *node) int { return rank(a) - rank(b) }
	for _, n := range slices.SortedStableFunc(slices.Values(g.sources), byRank) {
		keyType := n.sourceSettings.keys.valueType()
		e := encodings[keyType]
		if e == nil {
			// The key serde of the model is used. If it fails, that of the fallback is.
			e = &keyEncoding{model: n}
			encodings[keyType] = e
		}
		if n.hasInternalTopic && !e.model.hasInternalTopic && e.fallback == nil {
			e.fallback = n
		}
		n.sourceSettings.encoding = e
	}
}

// addKeyChecks adds the checks on which the results of n, and queries of its stores, depend.
func addKeyChecks(n *node, stores []*storeSpec) {
	if !n.isKeyed() && !n.isUserProcessor {
		return
	}
	upstream := n.upstream()
	sources := filterNodes(upstream, (*node).isPlacedByKey)
	for _, source := range sources {
		source.sourceSettings.feedsStateByKey = source.sourceSettings.feedsStateByKey || n.isKeyed()
	}
	hasSeveralTopics := len(sources) > 1 || (len(sources) == 1 && sources[0].sourceSettings.pattern != nil)
	// A site is an upstream node whose output is checked. upstream[0] is n itself.
	for _, site := range upstream[1:] {
		// n counts even if it is a processor, which may keep state or look up a table by these
		// keys.
		feedsUserOfKeys := slices.ContainsFunc(upstream, func(child *node) bool {
			needsCheck := child.hasCheckedInput() || child == n
			return needsCheck && slices.Contains(child.parentsWithoutDetours(), site)
		})
		source := site.findUncheckedSource()
		if !feedsUserOfKeys || source == nil {
			continue
		}
		if site.keyCheck == nil {
			site.keyCheck = &keyCheck{group: source.sourceSettings.group}
		}
		c := site.keyCheck
		isJoin := len(n.joinedWith) > 0
		storesMerge := n.isKeyed() && len(stores) > 0 && hasSeveralTopics
		c.joinedOrMerged = c.joinedOrMerged || isJoin || storesMerge
		for _, s := range stores {
			// The key serde is known for the buffer of a stream-stream join and for a queryable
			// store.
			keys := s.joinKeys
			if s.query != nil {
				keys = s.query.keys
			}
			if keys == nil || keys.valueType() != source.sourceSettings.keys.valueType() {
				continue
			}
			// The name has no generated operator index, so the user has named the store.
			if s.query != nil && taskrunner.GeneratedPrefix(s.name) == "" {
				c.queried = append(c.queried, s.name)
				c.isQueriedAsTable = c.isQueriedAsTable || !n.isUserProcessor
			}
			if !n.isUserProcessor && c.store == nil {
				c.store = s
				c.storeKeys = keys
				c.storeSources = sources
			}
		}
	}
}

// findUncheckedSource returns a source whose records reach the output of n with their keys, without
// passing a sort or an operator that keeps state by key. It returns nil if there is none.
func (n *node) findUncheckedSource() *node {
	pending := []*node{n}
	for i := 0; i < len(pending); i++ {
		switch at := pending[i]; {
		case at.isPlacedByKey():
			return at
		case !at.hasCheckedInput() && !at.rekeyed:
			pending = append(pending, filterNodes(at.parentsWithoutDetours(), func(p *node) bool {
				return !slices.Contains(pending, p)
			})...)
		}
	}
	return nil
}
