package streams

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/moldau/moldau/internal/proto/ident"
)

// A task processes its sources in timestamp order. If source A writes a repartition topic that
// source B of the same task reads, each record of A waits until B has delivered the results of the
// earlier ones, which takes a commit. A and B then take turns. A detour can end this: it sends an
// operator's input from A through a topic to the same task, so that only the source of that topic
// waits for B. This file chooses the detours among those that the operators have offered.
//
// In the graph, a detour is represented by the source of its topic, which has detourFrom set. An
// operator's clock is its event time, by which it releases held records or deletes expired rows.
// The copies of a detour's records are the results of the same input that reach the task through
// other topics, such as that of B. Operators may have transformed them on the way. At equal
// timestamps a copy must not overtake its original, or a stream could find its own update in a
// table. A Flow describes a source to the runtime.

// addDetours adds detours to each sub-topology in which they end the turns, and keep the results.
func (b *Builder) addDetours() {
	// The upstream detours are preferred. They can more often share a topic, and fewer operators
	// precede them that could make them unsuitable.
	downstreamFirst := b.possibleDetours()
	slices.Reverse(downstreamFirst)
	useful := b.omitUselessDetours(downstreamFirst)
	slices.Reverse(useful)
	groups := b.withSharedTopics(useful)
	if len(groups) == 0 {
		return
	}
	causes := b.whyUnsuitable(groups)
	for _, detours := range groups {
		if causes[detours[0].to] == "" {
			detours.add(b)
		}
	}
}

// whyUnsuitable returns, for each node, why its sub-topology cannot have its detours among groups, or "".
// A sub-topology gets all of them or none.
func (b *Builder) whyUnsuitable(groups []detourGroup) map[*node]string {
	before := newWaitGraph(splitSubtopologies(b.nodes))
	wereSynchronous := synchronousNodes(b.nodes)
	g, undo := b.previewDetours(groups)
	defer undo()
	bySub := make(map[int]string)
	report := func(n *node, cause string) { bySub[g.subOf[n]] = cmp.Or(bySub[g.subOf[n]], cause) }
	for _, source := range filterNodes(g.sources, g.takesTurns) {
		report(source, g.describeLoop(source))
	}
	for _, source := range filterNodes(g.sources, (*node).isDetour) {
		report(source, whyInvalidTopic(source.topic))
		report(source, g.whyOrderChanges(source))
	}
	for _, source := range g.sources {
		if g.changesTies(source, before) {
			report(source, fmt.Sprintf("a detour would change the order of %s and its table at equal "+
				"timestamps: %s", source.topic, directBranchRemedy))
		}
	}
	// An asynchronous operator must neither lose its concurrency, nor gain some that a timer would
	// notice.
	areSynchronous := synchronousNodes(g.nodes)
	for _, n := range g.nodes {
		if slices.Contains(wereSynchronous, n) != slices.Contains(areSynchronous, n) {
			report(n, "a detour would change whether the calls of "+n.name+" overlap: "+directBranchRemedy)
		}
	}
	for _, n := range b.targetsOfConflictingDetours(groups) {
		report(n, "the detour before "+n.name+" would share its name or its schema subject with another: "+
			"name operators and stores differently, and give the branches the same serdes")
	}
	causes := make(map[*node]string)
	for _, n := range g.nodes {
		causes[n] = bySub[g.subOf[n]]
	}
	return causes
}

// targetsOfConflictingDetours returns the operators whose detours would share a name or a schema subject
// with another one. A detour is named after an operator or a store, and those may have the same name.
func (b *Builder) targetsOfConflictingDetours(groups []detourGroup) (targets []*node) {
	isTaken := maps.Clone(b.names)
	for _, detours := range groups {
		for _, d := range detours {
			if isTaken[d.sinkName()] || detours.mixesSchemas() {
				targets = append(targets, d.to)
			}
			isTaken[d.sinkName()] = true
		}
	}
	return targets
}

func withSeparateTopics(detours []*detour) (groups []detourGroup) {
	for _, d := range detours {
		groups = append(groups, detourGroup{d})
	}
	return groups
}

// withSharedTopics puts the detours into one group that get their records from the same sources, and
// that must stay in order with each other.
func (b *Builder) withSharedTopics(detours []*detour) (groups []detourGroup) {
	if len(detours) == 0 {
		return nil
	}
	g, undo := b.previewDetours(withSeparateTopics(detours)) // a detour may be the source of another
	defer undo()
	sources := filterNodes(g.nodes, func(n *node) bool { return n.isDetour() && !slices.Contains(b.nodes, n) })
	partners := func(source *node) []*node {
		return filterNodes(g.inOrderWith[source], func(other *node) bool {
			return slices.Contains(sources, other) && slices.Equal(g.flows[other].Feeders, g.flows[source].Feeders)
		})
	}
	var members [][]*node // the sources of each group
	for i, d := range detours {
		at := slices.IndexFunc(members, func(group []*node) bool { return slices.Contains(group, sources[i]) })
		if at < 0 {
			groups = append(groups, detourGroup{d})
			members = append(members, reachable(partners, sources[i]))
		} else {
			groups[at] = append(groups[at], d)
		}
	}
	return groups
}

// possibleDetours returns the offeredDetours that can carry their records.
func (b *Builder) possibleDetours() []*detour {
	g := newWaitGraph(splitSubtopologies(b.nodes))
	return slices.DeleteFunc(g.offeredDetours(), func(d *detour) bool { return g.whyImpossible(d) != "" })
}

// offeredDetours returns the detours that the sub-topologies with turns offer, upstream ones first.
func (g *flowGraph) offeredDetours() (offered []*detour) {
	takingTurns := filterNodes(g.sources, g.takesTurns)
	for _, n := range g.nodes {
		if n.otherSide != nil && !g.joinsOwnResults(n) {
			continue
		}
		if slices.ContainsFunc(takingTurns, func(source *node) bool { return g.subOf[source] == g.subOf[n] }) {
			offered = append(offered, n.offeredDetours...)
		}
	}
	return offered
}

// whyImpossible returns why d cannot carry its records, or "".
func (g *flowGraph) whyImpossible(d *detour) string {
	if g.separatesUpdatesFromLookup(d) {
		return "the input of " + d.to.name + " has the updates of an expiring or suppressed table, and looks it up"
	}
	if len(d.to.sideStores) > 0 {
		if reader := g.readerAheadOfJoin(d.to); reader != nil {
			return reader.name + " needs a table to agree with its join" + joinCopyRemedy(d.from)
		}
	}
	if lost, method := d.findLostType(); lost != nil {
		return fmt.Sprintf("the input of %s has no serde that is known to restore all of a %v: declare one with %s; "+
			"serde.JSON will do unless the type has fields that JSON omits, or interfaces with methods or in a key",
			d.to.name, lost, method)
	}
	return whyInvalidTopic(detourGroup{d}.topic())
}

func whyInvalidTopic(topic string) string {
	if err := ident.CheckTopicName(topic); err != nil { // the name may be too long
		return fmt.Sprintf("a detour cannot have the topic %s: %v; rename its operator", topic, err)
	}
	return ""
}

// omitUselessDetours returns detours of which none can be omitted without more sources taking
// turns. It tries to omit them in the given order.
func (b *Builder) omitUselessDetours(detours []*detour) []*detour {
	for len(detours) > 0 {
		useful := b.omitUselessGroups(detours, withSeparateTopics(detours))
		if len(useful) == len(detours) {
			// Detours may be needed only for each other, as on both sides of a self-join.
			useful = b.omitUselessGroups(detours, b.withSharedTopics(detours))
		}
		if len(useful) == len(detours) {
			break
		}
		detours = useful
	}
	return detours
}

// omitUselessGroups tries once to omit each of the groups from detours.
func (b *Builder) omitUselessGroups(detours []*detour, groups []detourGroup) []*detour {
	fewest := b.countSourcesTakingTurns(detours)
	for _, group := range groups {
		others := slices.DeleteFunc(slices.Clone(detours), func(d *detour) bool { return slices.Contains(group, d) })
		if count := b.countSourcesTakingTurns(others); count <= fewest {
			detours = others
			fewest = count
		}
	}
	return detours
}

// separatesUpdatesFromLookup reports whether d lies between a table that changes by its clock and a lookup
// in that table. Such a lookup must get each update at once, because the clock cannot wait for it.
func (g *flowGraph) separatesUpdatesFromLookup(d *detour) bool {
	return slices.ContainsFunc(ancestorsInTask(d.from), func(n *node) bool {
		changesByClock := n.deletesExpiredRows || n.suppressesWindows()
		return changesByClock && sharesNode(g.lookupsInStoreOf(n), descendantsInTask(d.to))
	})
}

func (b *Builder) countSourcesTakingTurns(detours []*detour) int {
	g, undo := b.previewDetours(withSeparateTopics(detours))
	defer undo()
	return len(filterNodes(g.sources, g.takesTurns))
}

// previewDetours returns the graph that the topology would have with the detours. The edges of the nodes
// stay changed until undo is called.
func (b *Builder) previewDetours(groups []detourGroup) (_ *flowGraph, undo func()) {
	nodes := b.nodes
	var undos []func()
	for _, detours := range groups {
		added, undo := detours.preview(len(nodes))
		nodes = slices.Concat(nodes, added)
		undos = append(undos, undo)
	}
	return newWaitGraph(splitSubtopologies(nodes)), func() {
		for _, undo := range slices.Backward(undos) { // two detours may have changed the same node
			undo()
		}
	}
}

// mergesWithOwnOrigin reports whether the records of the detour source must stay in order with others
// from the same input partition. The task would merge them by timestamp, but without the detour they
// have the order of their offsets, also if their timestamps are equal or decrease.
func (g *flowGraph) mergesWithOwnOrigin(source *node) bool {
	beforeDetour := func(n *node) []*node {
		if !n.isDetour() {
			return nil
		}
		return g.sourcesFeeding(n)
	}
	return sharesNode(reachable(beforeDetour, source), reachable(beforeDetour, g.inOrderWith[source]...))
}

// changesTies reports whether a record of source and an update of a table that it looks up have
// another order at equal timestamps than in before, which is the graph without the new detours.
func (g *flowGraph) changesTies(source *node, before *flowGraph) bool {
	isNew := func(n *node) bool { return before.flows[n] == nil }
	feedersIfNew := func(n *node) []*node {
		if !isNew(n) {
			return nil
		}
		return g.sourcesFeeding(n)
	}
	origins := func(n *node) []*node { return slices.DeleteFunc(reachable(feedersIfNew, n), isNew) }
	isOfTable := func(peer *node) bool { return g.looksUpDirectly(source, peer) }
	for _, peer := range filterNodes(g.inOrderWith[source], isOfTable) {
		isFirst := g.flows[source].Rank < g.flows[peer].Rank
		for _, own := range origins(source) {
			for _, other := range origins(peer) {
				wasFirst := before.flows[own].Rank < before.flows[other].Rank
				if wasFirst != isFirst {
					return true
				}
			}
		}
	}
	return false
}

// whyOrderChanges returns why the detour source would change when records are processed, or "".
func (g *flowGraph) whyOrderChanges(source *node) string {
	cause := cmp.Or(g.whyClockCannotPrecede(source), g.whyCausesAreLost(source), g.whyCopiesReadAhead(source))
	if cause != "" {
		return cause
	}
	target := source.children[0].name
	if g.letsTimersSplitRecords(source) {
		return "a timer of Process could fire between " + target + " and another branch: " + directBranchRemedy
	}
	if g.mergesWithOwnOrigin(source) {
		return target + " must stay in offset order with another branch of its input: " + directBranchRemedy
	}
	return ""
}

// whyClockCannotPrecede returns why an operator that emits records by its clock rules out the
// detour behind it, or "". The watermark of the detour waits for that clock. Other clocks can then
// only wait for the detour as a whole, and some must not, because they could end up waiting for
// each other.
func (g *flowGraph) whyClockCannotPrecede(detour *node) string {
	const remedy = ": put Repartition behind it, before the stream branches"
	for _, n := range ancestorsInTask(detour.detourFrom...) {
		switch {
		case n.isSort():
			return n.name + " emits records by a clock: use Builder.SortInputs, or sort behind the loop"
		case n.maxOutputDelay == 0 && !n.timersMayForward:
		case slices.Contains(g.awaitedBy(n), detour):
			return n.name + " emits records by a clock that would wait for those records" + remedy
		case slices.ContainsFunc(g.nodes, func(table *node) bool { return g.overtakesLookups(table, detour) }):
			return n.name + " emits records by a clock, and a table that they look up cannot wait for it" + remedy
		}
	}
	return ""
}

// overtakesLookups reports whether the records of a delayed detour look up a table that changes by
// its clock, and that does not always wait for them.
func (g *flowGraph) overtakesLookups(table, detour *node) bool {
	behind := descendantsInTask(detour)
	if table.suppressesWindows() {
		return sharesNode(g.lookupsInStoreOf(table), behind)
	}
	if sharesNode(g.lookupsInOtherTasks(table), behind) && !slices.Contains(g.inputsOfRemoteLookups(table), detour) {
		return true
	}
	if !sharesNode(g.lookupsInSameTask(table), behind) {
		return false
	}
	// At the end of App.RunToEnd, an expiry does not wait for held records that depend on another.
	isHeld := slices.ContainsFunc(ancestorsInTask(detour.detourFrom...), (*node).holdsRecords)
	return (isHeld && g.dependsOnExpiry(detour)) || !slices.Contains(g.nodesAwaitedByClock(table), detour)
}

func hasProcessor(nodes []*node) bool {
	return slices.ContainsFunc(nodes, func(n *node) bool { return n.isUserProcessor })
}

// letsTimersSplitRecords reports whether a timer could notice that only some branches of a shared detour
// have got a record. Each branch has a record of its own in the topic, and timers fire between records.
func (g *flowGraph) letsTimersSplitRecords(detour *node) bool {
	// Before a processor, the task postpones the timers until each branch has got the record.
	if len(detour.detourFrom) == 1 || hasProcessor(descendantsInTask(detour)) {
		return false
	}
	return slices.ContainsFunc(g.nodes, func(n *node) bool {
		return n.timersMayForward && g.subOf[n] == g.subOf[detour] && !g.inputRunsAheadOf(detour, n)
	})
}
