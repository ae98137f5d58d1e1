package streams

import "slices"

// An expired row is deleted when the watermark, the event time that all input has reached, passes
// its expiry. The place of its tombstone among the updates of other rows thus depends on timing.
// This file makes sure that no lookup and no aggregate depends on that. It makes lookups leave out
// the expired rows themselves, and rejects the operators that would still give another result in a
// live run than in a replay. Filter, MapTable and table joins can compute their rows from those of
// their parents. ToTable, GroupTable, TopN, Suppress and foreign-key joins cannot: they learn of an
// expiry from its tombstone. See docs/adr/0062.

// expiryEffect says how a time to live shows in the output of a node. A higher value guarantees
// less.
type expiryEffect int

const (
	// noExpiry means that no row upstream expires, or that the tombstones have been dropped.
	noExpiry expiryEffect = iota
	// expiresByKey means that each key has the same updates and tombstones in every run. The rows of
	// a table have the timestamps from which they expire.
	expiresByKey
	// copiedByKey is like expiresByKey for a copy of such a table that ToStream and ToTable have made. It
	// does not know when its rows expire.
	copiedByKey
	// updatesVary means that only the final rows are the same in every run.
	updatesVary
)

// expiryPlan has the effect of expiry on each node of a topology.
type expiryPlan struct {
	*flowGraph
	b       *Builder
	effects map[*node]expiryEffect // as far as they have been computed
}

// planExpiry records a build error for each operator whose result would depend on when rows are
// deleted.
func (b *Builder) planExpiry() {
	if !slices.ContainsFunc(b.nodes, (*node).hasTimeToLive) {
		return
	}
	p := expiryPlan{flowGraph: newFlowGraph(splitSubtopologies(b.nodes)), b: b, effects: make(map[*node]expiryEffect)}
	for _, n := range p.nodes {
		p.checkAggregation(n)
		for _, table := range p.tablesLookedUpBy(n) {
			p.prepareLookup(n, table)
		}
	}
	for _, n := range p.nodes {
		p.checkExpiryCanAdvance(n)
	}
}

// hasTimeToLive reports whether n writes a table that has the TimeToLive option.
func (n *node) hasTimeToLive() bool { return n.deletesExpiredRows && n.usesExpiringStore() }

// usesExpiringStore reports whether n reads or writes a store that has the TimeToLive option.
func (n *node) usesExpiringStore() bool {
	return slices.ContainsFunc(n.stores, func(s *storeSpec) bool { return s.timeToLive.length > 0 })
}

func (p expiryPlan) strongestEffect(nodes []*node) expiryEffect {
	strongest := noExpiry
	for _, n := range nodes {
		strongest = max(strongest, p.effectOf(n))
	}
	return strongest
}

func (p expiryPlan) effectOf(n *node) expiryEffect {
	if _, ok := p.effects[n]; !ok {
		p.effects[n] = p.computeEffect(n)
	}
	return p.effects[n]
}

func (p expiryPlan) computeEffect(n *node) expiryEffect {
	input := p.strongestEffect(p.predecessors(n))
	isTableTableJoin := n.isTable && p.hasTableInput(n) && len(n.parents) > 1
	aggregatesStream := n.isTable && !p.hasTableInput(n) && !n.learnsExpiryFromTombstones
	hasSameUpdates := input == expiresByKey || input == copiedByKey
	switch {
	case hasSameUpdates && p.copiesTable(n):
		return copiedByKey
	case input != noExpiry && (n.learnsExpiryFromTombstones || isTableTableJoin):
		return updatesVary
	case n.hasTimeToLive():
		return expiresByKey
	case aggregatesStream:
		return noExpiry
	case hasSameUpdates && (n.ignoresTombstones || p.isStreamTableJoin(n)):
		return noExpiry
	}
	return input
}

// copiesTable reports whether n is a ToTable that receives the updates of one table with their keys, and
// adds no expiry of its own.
func (p expiryPlan) copiesTable(n *node) bool {
	if !n.learnsExpiryFromTombstones || p.hasTableInput(n) || n.hasTimeToLive() {
		return false
	}
	// A new key would need a repartition topic, whose source has no parent.
	for len(n.parents) == 1 && !n.isUserProcessor {
		// A detour is a topic that Build adds to return records to their own task. Unlike a
		// repartition topic it keeps the keys, so the walk continues before it.
		n = n.parentsWithoutDetours()[0]
		if n.isTable {
			return true
		}
	}
	return false
}

// checkAggregation rejects n if it aggregates or stores a stream whose records differ from run to
// run.
func (p expiryPlan) checkAggregation(n *node) {
	if p.hasTableInput(n) || p.strongestEffect(n.parents) != updatesVary {
		return
	}
	if len(n.stores) > 0 && !n.isUserProcessor && !n.learnsExpiryFromTombstones && !p.isStreamTableJoin(n) {
		p.b.addError("%s would give other results in a live run than in a replay, because it receives each update "+
			"of a table whose updates depend on when the rows of %s are deleted, as they do behind a join, "+
			"GroupTable, TopN, Suppress, or ToTable with new keys: aggregate that table with GroupTable instead "+
			"of ToStream, or use windows instead of TimeToLive; to accept the difference, write the updates to "+
			"a topic and read that", n.name, p.expiringUpstreamOf(n).name)
	}
}

// prepareLookup makes sure that reader finds no expired rows in table, or in those that it is
// computed from.
func (p expiryPlan) prepareLookup(reader, table *node) {
	switch {
	case p.effectOf(table) <= expiresByKey:
	case !table.learnsExpiryFromTombstones:
		for _, parent := range table.parents {
			p.prepareLookup(reader, parent)
		}
	// A GroupTable, TopN or foreign-key join can leave out the expired rows of the tables that it
	// derives from, provided that those rows still have the timestamps from which they expire.
	case table.hasExpiringInput() && p.strongestEffect(table.derivedFrom) == expiresByKey:
		table.trackExpiry()
	default:
		p.b.addError("%s would give other results in a live run than in a replay, because it looks up %s, which "+
			"cannot tell when the rows of %s expire: between a table with TimeToLive and a lookup there can be "+
			"one GroupTable, TopN or foreign-key join, with only Filter and MapTable before it, and no ToTable "+
			"or Suppress; to accept the difference, write the table to a topic and read that with TableSource",
			reader.name, table.name, p.expiringUpstreamOf(table).name)
	}
}

// checkExpiryCanAdvance rejects n if it holds back the expiry of a table, and its own input waits for
// that expiry.
func (p expiryPlan) checkExpiryCanAdvance(n *node) {
	// Only the node of a foreign-key join that reads the right table holds back an expiry.
	if !n.holdsBackExpiry {
		return
	}
	// A node waits for its input. A table's expiry also waits for the input of the lookups in it.
	awaited := func(a *node) []*node { return slices.Concat(p.predecessors(a), p.inputsOfLookups(a)) }
	held := filterNodes(ancestorsInTask(n.joinedWith...), (*node).hasTimeToLive)
	if sharesNode(reachable(awaited, n), held) {
		p.b.addError("a lookup in a foreign-key join would give other results in a live run than in a replay, "+
			"because its left table depends on the right one, %s, which has TimeToLive: look the records up in "+
			"the left table, select the foreign key, and look them up in the right table", held[0].name)
	}
}

// expiringUpstreamOf returns the nearest table with a time to live upstream of n. There must be one.
func (p expiryPlan) expiringUpstreamOf(n *node) *node {
	return filterNodes(reachable(p.predecessors, p.predecessors(n)...), (*node).hasTimeToLive)[0]
}
