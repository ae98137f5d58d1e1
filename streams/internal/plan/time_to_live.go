package plan

import "slices"

// An expired row is deleted when the watermark passes its expiry. The place of its tombstone among
// the updates of other rows thus depends on timing. This file rejects the lookups and aggregates
// that would depend on that. A lookup leaves out the expired rows itself, also through Filter,
// MapTable and table joins, which compute their rows from those of their parents. ToTable,
// GroupTable, TopN, Suppress and foreign-key joins cannot do that: they learn of an expiry from its
// tombstone.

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
	effects map[*Node]expiryEffect // as far as they have been computed
}

// checkExpiry records a build error for each operator whose result would depend on when rows are
// deleted.
func (b *Builder) checkExpiry() {
	if !slices.ContainsFunc(b.Nodes, (*Node).hasTimeToLive) {
		return
	}
	p := expiryPlan{flowGraph: newWaitGraph(splitSubtopologies(b.Nodes)), b: b, effects: make(map[*Node]expiryEffect)}
	for _, n := range p.nodes {
		p.checkAggregation(n)
		for _, table := range p.tablesLookedUpBy(n) {
			p.checkLookup(n, table)
		}
	}
}

// hasTimeToLive reports whether n writes a table that has the TimeToLive option.
func (n *Node) hasTimeToLive() bool { return n.timing().DeletesExpiredRows && n.usesExpiringStore() }

// usesExpiringStore reports whether n reads or writes a store that has the TimeToLive option.
func (n *Node) usesExpiringStore() bool {
	return slices.ContainsFunc(n.Stores, func(s *Store) bool { return s.TimeToLive.Length > 0 })
}

func (p expiryPlan) strongestEffect(nodes []*Node) expiryEffect {
	strongest := noExpiry
	for _, n := range nodes {
		strongest = max(strongest, p.effectOf(n))
	}
	return strongest
}

func (p expiryPlan) effectOf(n *Node) expiryEffect {
	if _, ok := p.effects[n]; !ok {
		p.effects[n] = p.computeEffect(n)
	}
	return p.effects[n]
}

func (p expiryPlan) computeEffect(n *Node) expiryEffect {
	input := p.strongestEffect(p.predecessors(n))
	isTableTableJoin := n.IsTable && p.hasTableInput(n) && len(n.Parents) > 1
	aggregatesStream := n.IsTable && !p.hasTableInput(n) && !n.Traits().LearnsExpiryFromTombstones
	hasSameUpdates := input == expiresByKey || input == copiedByKey
	switch {
	case hasSameUpdates && p.copiesTable(n):
		return copiedByKey
	case input != noExpiry && (n.Traits().LearnsExpiryFromTombstones || isTableTableJoin):
		return updatesVary
	case n.hasTimeToLive():
		return expiresByKey
	case aggregatesStream:
		return noExpiry
	case hasSameUpdates && (n.Traits().IgnoresTombstones || p.isStreamTableJoin(n)):
		return noExpiry
	}
	return input
}

// copiesTable reports whether n is a ToTable that receives the updates of one table with their keys, and
// adds no expiry of its own.
func (p expiryPlan) copiesTable(n *Node) bool {
	if !n.Traits().LearnsExpiryFromTombstones || p.hasTableInput(n) || n.hasTimeToLive() {
		return false
	}
	// A new key would need a repartition topic, whose source has no parent.
	for len(n.Parents) == 1 && !n.Traits().IsUserProcessor {
		n = n.Parents[0]
		if n.IsTable {
			return true
		}
	}
	return false
}

// checkAggregation rejects n if it aggregates or stores a stream whose records differ from run to
// run.
func (p expiryPlan) checkAggregation(n *Node) {
	if p.hasTableInput(n) || p.strongestEffect(n.Parents) != updatesVary {
		return
	}
	isBuiltInWithState := len(n.Stores) > 0 && !n.Traits().IsUserProcessor
	if isBuiltInWithState && !n.Traits().LearnsExpiryFromTombstones && !p.isStreamTableJoin(n) {
		p.b.AddError("%s receives updates that depend on when the rows of %s are deleted, so a replay would "+
			"give other results: aggregate the table with GroupTable instead of ToStream",
			n.Name, p.expiringUpstreamOf(n).Name)
	}
}

// checkLookup rejects reader if it could find expired rows in table, or in those that it is computed from.
func (p expiryPlan) checkLookup(reader, table *Node) {
	switch {
	case p.effectOf(table) <= expiresByKey:
	case !table.Traits().LearnsExpiryFromTombstones:
		for _, parent := range table.Parents {
			p.checkLookup(reader, parent)
		}
	default:
		p.b.AddError("%s looks up %s, which cannot tell when the rows of %s expire, so a replay would give "+
			"other results: to accept that, write the table to a topic and read it with TableSource",
			reader.Name, table.Name, p.expiringUpstreamOf(table).Name)
	}
}

// expiringUpstreamOf returns the nearest table with a time to live upstream of n. There must be one.
func (p expiryPlan) expiringUpstreamOf(n *Node) *Node {
	return filterNodes(reachable(p.predecessors, p.predecessors(n)...), (*Node).hasTimeToLive)[0]
}
