package streams

import (
	"reflect"
	"slices"

	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// A detour sends the input of an operator through an internal topic, back to the same task.
//
// An operator may receive a stream directly, and also records that result from that stream and have
// passed a repartition topic. For example, a cogroup receives each payment by payer and by payee. If
// the operator depends on timestamp order, each direct record must wait for the repartitioned copy of
// its predecessor, and that takes a commit. With a detour, the task writes both topics without
// waiting, and merges them by timestamp. Build decides which inputs get one; see docs/adr/0074.
type detour struct {
	name     string // starts the names of its nodes and its topic
	from, to *node  // the edge of the graph that it replaces
	// findLostType returns the type of the keys or values if no serde carries them unchanged, and the
	// method that declares one. It may call the serdes.
	findLostType func() (lost reflect.Type, method string)
	// boundKeys and boundValues are the serdes if they depend on their topic, and otherwise nil.
	boundKeys, boundValues any
	// route makes the records of the edge pass the topic, and returns what reads them from it.
	route func(detourEnds) sourceOpener
}

// detourEnds has the nodes that write and read the topic of a detour.
type detourEnds struct {
	sink, source *node
	isShared     bool // other detours use the topic too
}

// addOrderSensitiveChild is like addChild for an operator whose result can depend on the order
// between its inputs. Build may give this input a detour.
func (s Stream[K, V]) addOrderSensitiveChild(
	n *node, detourName string, open func(*taskrunner.Task) func(*Record[K, V]),
) {
	s.out.addChild(n, open)
	s.detourOfLastChild().offerToBuild(n, detourName)
}

// detourOfLastChild returns a detour for the handler that was last added to s.
func (s Stream[K, V]) detourOfLastChild() *detour {
	b := s.b
	out := s.out
	keys := serdeOrDefault(b, s.keys)
	values := serdeOrDefault(b, s.values)
	child := len(out.children) - 1
	d := newDetour(out.node, keys, values)
	// Without a declared serde, Builder.UseJSON may supply JSON. A type that encodes itself can
	// lose data that way, so only some standard ones are accepted unless the user has chosen the serde.
	isKeySerdeDeclared := s.keys != nil
	isValueSerdeDeclared := s.values != nil
	d.findLostType = func() (reflect.Type, string) {
		return findLostType(keys, isKeySerdeDeclared, detourValueSerde(b, values, isValueSerdeDeclared))
	}
	d.route = func(ends detourEnds) sourceOpener {
		values := detourValueSerde(b, values, isValueSerdeDeclared)
		out.children[child] = routeDetour(b, d, ends, keys, values, out.children[child])
		return ends.source.sourceSettings.open
	}
	return d
}

func newDetour[K, V any](from *node, keys serde.Serde[K], values serde.Serde[V]) *detour {
	d := &detour{from: from}
	if keys != nil && dependsOnTopic(keys) {
		d.boundKeys = keys
	}
	if values != nil && dependsOnTopic(values) {
		d.boundValues = values
	}
	return d
}

// findLostType implements detour.findLostType. values is the result of detourValueSerde.
func findLostType[K, V any](
	keys serde.Serde[K], isKeySerdeDeclared bool, values serde.Serde[V],
) (lost reflect.Type, method string) {
	switch {
	case keys == nil || !survivesRoundTrip(keys, isKeySerdeDeclared):
		return reflect.TypeFor[K](), "WithKeySerde"
	case values == nil:
		return reflect.TypeFor[V](), "WithValueSerde"
	}
	return nil, ""
}

// routeDetour makes an operator a child of the source of d. It returns the handler for its old
// place, which writes to the topic. Both share one instance of the operator per task.
func routeDetour[K, V any](
	b *Builder,
	d *detour,
	ends detourEnds,
	keys serde.Serde[K],
	values serde.Serde[V],
	openOperator func(*taskrunner.Task) func(*Record[K, V]),
) func(*taskrunner.Task) func(*Record[K, V]) {
	sink := ends.sink
	openOperator = oncePerTask(sink, openOperator)
	returned := initSource(b, ends.source, keys, values, &options{})
	returned.children = append(returned.children, openOperator)
	return func(t *taskrunner.Task) func(*Record[K, V]) {
		operator := openOperator(t)
		detour := t.NewDetourWriter(sink.topic)
		w := newDetourSinkWriter(t, sink, detour, keys, values)
		if ends.isShared {
			w.route = addBranchHeader(d.name, w.route)
		}
		return func(r *Record[K, V]) {
			if detour.IsBypassed() { // as it is with Config.ArrivalOrder
				operator(r)
			} else {
				w.writeOrFail(t, sink, r)
			}
		}
	}
}

func newDetourSinkWriter[K, V any](
	t *taskrunner.Task, sink *node, detour *taskrunner.DetourWriter, keys serde.Serde[K], values serde.Serde[V],
) *sinkWriter[K, V] {
	w := newSinkWriter(t, sink.topic, true /* internal */, keys, values)
	checkedKeys := checkRoundTrips(w.keys, "key")
	checkedValues := checkRoundTrips(w.values, "value")
	w.keys, w.values = checkedKeys, checkedValues
	deletion := taskDeletionTime(t)
	w.route = func(r *Record[K, V], to *taskrunner.Topic, raw *record.Record) error {
		var locations taskrunner.Locations
		if !r.NullKey {
			locations.Key = checkedKeys.description
		}
		if !r.NullValue {
			locations.Value = checkedValues.description
		}
		return detour.Send(to, raw, locations, deletion.ok /* isExpiry */)
	}
	return w
}

// offerToBuild lets Build put d before the node to. It does nothing if d is nil.
func (d *detour) offerToBuild(to *node, name string) {
	if d == nil {
		return
	}
	d.name = name
	d.to = to
	to.offeredDetours = append(to.offeredDetours, d)
}

// detourGroup has the detours that use one topic. Each has a sink, and they have one source. Most groups
// have a single detour; see op_detour_shared.go for the others.
type detourGroup []*detour

// topic returns the name of the topic. It changes with the format of the records, because an instance
// refuses to start if it no longer has a topic in which records are left.
func (detours detourGroup) topic() string {
	name := detours[0].name
	if len(detours) > 1 {
		name += "-shared"
	}
	return name + taskrunner.DetourTopicSuffix
}

// mixesSchemas reports whether the detours may register different schemas for their topic, which a
// registry would reject as incompatible versions of one subject.
func (detours detourGroup) mixesSchemas() bool {
	mayDiffer := func(a, b any) bool {
		if a == nil || b == nil {
			return false
		}
		return !reflect.ValueOf(a).Comparable() || a != b
	}
	for i, d := range detours {
		for _, other := range detours[:i] {
			if mayDiffer(d.boundKeys, other.boundKeys) || mayDiffer(d.boundValues, other.boundValues) {
				return true
			}
		}
	}
	return false
}

func (d *detour) sinkName() string { return d.name + "-detour-sink" }

// add puts the nodes and the topic of the detours into the topology.
func (detours detourGroup) add(b *Builder) {
	var sinks []*node
	for _, d := range detours {
		sinks = append(sinks, b.addNamedNode(sinkNode, d.sinkName()))
		d.to.parentsBeforeDetours = d.to.parentsWithoutDetours()
		d.to.offeredDetours = slices.DeleteFunc(d.to.offeredDetours, func(other *detour) bool { return other == d })
	}
	source := b.addNamedNode(sourceNode, detours[0].name+"-detour-source")
	detours.replaceEdges(sinks, source)
	b.registerSource(source, detours.topic())
	isShared := len(detours) > 1
	var openers []sourceOpener
	for i, d := range detours {
		openers = append(openers, d.route(detourEnds{sink: sinks[i], source: source, isShared: isShared}))
	}
	source.sourceSettings.mustNotLoseRecords = true
	isTable := func(n *node) bool { return n.isTable }
	source.sourceSettings.hasTableChanges = slices.ContainsFunc(source.detourFrom, isTable)
	if isShared {
		detours.shareSource(source, openers)
	}
}

// replaceEdges makes the edge of each detour lead to its sink, and continue from source.
func (detours detourGroup) replaceEdges(sinks []*node, source *node) {
	source.topic = detours.topic()
	source.hasInternalTopic = true
	for i, d := range detours {
		sinks[i].topic = source.topic
		sinks[i].hasInternalTopic = true
		source.detourFrom = append(source.detourFrom, d.from)
		source.children = append(source.children, d.to)
		d.to.parents = slices.Clone(d.to.parents)
		d.to.parents[slices.Index(d.to.parents, d.from)] = source
		disconnectChild(d.from, d.to)
		connect(d.from, sinks[i])
	}
}

// preview changes the edges of the graph as add does, without affecting any handler. It returns the
// new nodes, which get the indexes from firstIndex, and a function that undoes the change.
func (detours detourGroup) preview(firstIndex int) (added []*node, undo func()) {
	// replaceEdges replaces these slices instead of modifying them, so undo only needs to put them back.
	var children, parents [][]*node
	for _, d := range detours {
		children = append(children, d.from.children)
		parents = append(parents, d.to.parents)
		added = append(added, &node{kind: sinkNode, index: firstIndex + len(added)})
	}
	source := &node{kind: sourceNode, index: firstIndex + len(added), sourceSettings: &sourceSettings{}}
	detours.replaceEdges(added, source)
	return append(added, source), func() {
		for i, d := range detours {
			d.from.children = children[i]
			d.to.parents = parents[i]
		}
	}
}

// isDetour reports whether n is the source of a detour.
func (n *node) isDetour() bool { return len(n.detourFrom) > 0 }

// parentsWithoutDetours returns the parents that n had before Build added detours. A detour keeps
// each record in its partition, so these determine how the input of n is partitioned.
func (n *node) parentsWithoutDetours() []*node {
	if n.parentsBeforeDetours != nil {
		return n.parentsBeforeDetours
	}
	return n.parents
}
