package streams

import (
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
	// chooseSerdes reports whether there are serdes that can carry the records unchanged, and sets
	// usesExactSerde. It may call the serdes of the stream.
	chooseSerdes   func() bool
	usesExactSerde bool
	// route makes the records of the edge pass sink and source. The edge must have been cut.
	route func(sink, source *node)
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
	chooseKeys := detourSerdeChooser(b, s.keys)
	chooseValues := detourSerdeChooser(b, s.values)
	child := len(out.children) - 1
	d := &detour{from: out.node}
	var keys serde.Serde[K]
	var values serde.Serde[V]
	d.chooseSerdes = func() bool {
		keys = chooseKeys()
		values = chooseValues()
		d.usesExactSerde = isExactSerde(keys) || isExactSerde(values)
		return keys != nil && values != nil
	}
	d.route = func(sink, source *node) {
		sink.topic = d.topic()
		connect(out.node, sink)
		// The operator becomes a child of source. In its old place, a handler writes to the topic.
		// Both share one instance of the operator per task.
		openOperator := oncePerTask(source, out.children[child])
		returned := newSourceOutput(b, source, sink.topic, keys, values, &options{})
		source.sourceSettings.mustNotLoseRecords = true
		returned.children = append(returned.children, openOperator)
		out.children[child] = func(t *taskrunner.Task) func(*Record[K, V]) {
			return openDetourSink(t, sink, keys, values, openOperator(t))
		}
	}
	return d
}

// topic returns the name of the topic of d. It changes with the kind of its serdes, so that an
// instance refuses to start if records of the other kind are left.
func (d *detour) topic() string {
	if d.usesExactSerde {
		return d.name + "-exact" + taskrunner.DetourTopicSuffix
	}
	return d.name + taskrunner.DetourTopicSuffix
}

// openDetourSink returns a handler that writes records to the detour of sink. It passes them to
// operator instead if the task bypasses the detour, which it does with Config.ArrivalOrder.
func openDetourSink[K, V any](
	t *taskrunner.Task, sink *node, keys serde.Serde[K], values serde.Serde[V], operator func(*Record[K, V]),
) func(*Record[K, V]) {
	detour := t.NewDetourWriter(sink.topic)
	w := newSinkWriter(t, sink.topic, true /* internal */, keys, values)
	w.keys = checkRoundTrips(w.keys, "key")
	w.values = checkRoundTrips(w.values, "value")
	w.route = func(_ *Record[K, V], to *taskrunner.Topic, raw *record.Record) error { return detour.Send(to, raw) }
	return func(r *Record[K, V]) {
		if detour.IsBypassed() {
			operator(r)
		} else {
			w.writeOrFail(t, sink, r)
		}
	}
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

// add puts the nodes and the topic of d into the topology.
func (d *detour) add(b *Builder) {
	sink := b.addNamedNode(sinkNode, d.name+"-detour-sink")
	sink.hasInternalTopic = true
	source := b.addNamedNode(sourceNode, d.name+"-detour-source")
	d.cutEdge(source)
	d.route(sink, source)
	d.to.offeredDetours = slices.DeleteFunc(d.to.offeredDetours, func(other *detour) bool { return other == d })
}

// cutEdge makes source the parent of d.to, in place of d.from.
func (d *detour) cutEdge(source *node) {
	source.hasInternalTopic = true
	source.detourFrom = d.from
	source.children = []*node{d.to}
	d.to.parents = slices.Clone(d.to.parents)
	d.to.parents[slices.Index(d.to.parents, d.from)] = source
	disconnectChild(d.from, d.to)
}

// preview changes the edges of the graph as add does, without affecting any handler. It returns the
// new nodes, which get the indexes from firstIndex, and a function that undoes the change.
func (d *detour) preview(firstIndex int) (added []*node, undo func()) {
	// cutEdge replaces these slices instead of modifying them, so undo only needs to put them back.
	children, parents := d.from.children, d.to.parents
	topic := d.topic()
	sink := &node{kind: sinkNode, index: firstIndex, topic: topic, hasInternalTopic: true}
	returned := &node{kind: sourceNode, index: firstIndex + 1, topic: topic, sourceSettings: &sourceSettings{}}
	d.cutEdge(returned)
	connect(d.from, sink)
	return []*node{sink, returned}, func() {
		d.from.children = children
		d.to.parents = parents
	}
}

// parentsWithoutDetours returns the parents that n had before Build added detours. A detour keeps
// each record in its partition, so these determine how the input of n is partitioned.
func (n *node) parentsWithoutDetours() []*node {
	parents := slices.Clone(n.parents)
	for i, parent := range parents {
		if parent.detourFrom != nil {
			parents[i] = parent.detourFrom
		}
	}
	return parents
}
