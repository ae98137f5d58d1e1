package streams

import "github.com/moldau/moldau/streams/internal/taskrunner"

// Late returns the records of g that arrive too late for the windowed aggregation that returned
// result, like a side output in Flink. The records are unchanged, and the metrics still count those
// that the aggregation dropped.
//
//	counts := streams.CountWindows(byPage, minutes)
//	byPage.Late(counts).To("late-views")
//
// With tumbling and hopping windows, a record is late if a window that contains it has closed. It
// still counts in the windows that are open. With sliding windows and sessions, it is late if every
// window that could contain it has closed. A record that misses only some of them is not in this
// stream, but the metric late_records_total counts it.
//
// Build rejects a result that is not an aggregation of g. Cogroups have no late records.
func (g GroupedStream[K, V]) Late(result TableWithKey[Windowed[K]]) Stream[K, V] {
	return g.stream.lateFor(result.tableNode(Windowed[K]{}), "a windowed aggregation")
}

// Late returns the records of s that arrive too late for the stream-stream join or the deduplication
// that returned result. See also [GroupedStream.Late].
//
//	paid := streams.Join(orders, payments, window, settle)
//	payments.Late(paid).To("late-payments")
//
// For Join, LeftJoin and OuterJoin, a record is late if its join window has closed, so it may have
// missed matches. It is still joined with the buffered records, or emitted as unmatched. For a
// deduplication, it is late if the records that it could duplicate have expired. It is then in this
// stream instead of result. A record for which only some partners have expired is not in this stream,
// but the metric late_records_total counts it.
//
// Build rejects a result that is not a join or a deduplication of s.
func (s Stream[K, V]) Late(result StreamWithKey[K]) Stream[K, V] {
	var key K
	return s.lateFor(result.streamNode(key), "a stream-stream join or a deduplication")
}

// Late returns the updates that a Versioned table drops because they are older than its history
// retention. t must be the result of TableSource or ToTable. See also [GroupedStream.Late].
func (t Table[K, V]) Late() Stream[K, V] {
	// A table that Filter or MapTable derives from a versioned one has versions, but no late
	// output.
	if t.versions == nil || t.versions.late == nil {
		t.b.addError("Late requires a table with the option Versioned: no update is too late for another table")
		return placeholderStream[K, V]()
	}
	return t.versions.late.stream()
}

// TableWithKey is a [Table] with keys of type K and any values.
type TableWithKey[K any] interface{ tableNode(K) *node }

// StreamWithKey is a [Stream] with keys of type K and any values.
type StreamWithKey[K any] interface{ streamNode(K) *node }

func (t Table[K, V]) tableNode(K) *node   { return t.out.node }
func (s Stream[K, V]) streamNode(K) *node { return s.out.node }

// lateFor returns the records of s that are late for the operator whose output is the node result.
// expected names the operators that the caller supports.
func (s Stream[K, V]) lateFor(result *node, expected string) Stream[K, V] {
	var found []*lateOutput[K, V]
	for _, output := range result.lateOutputs {
		if late, ok := output.(*lateOutput[K, V]); ok && late.input == s.out {
			found = append(found, late)
		}
	}
	switch len(found) {
	case 0:
		s.b.addError("Late was given the result of %s, which is not %s of this stream", result.name, expected)
		return placeholderStream[K, V]()
	case 1:
		return found[0].stream()
	}
	return found[0].mergedWith(found[1]) // the stream is joined with itself
}

// placeholderStream returns a stream to which the caller can add operators after a build error.
func placeholderStream[K, V any]() Stream[K, V] {
	return newStream[K, V](NewBuilder(), &node{}, nil /* keys */, nil /* values */, false /* repartitionRequired */)
}

// lateOutput is where an operator sends the late records of one input.
type lateOutput[K, V any] struct {
	input       *nodeOutput[K, V] // the stream that the operator was applied to
	partitioned Stream[K, V]      // that stream behind the operator's repartition topic, if it has one
	from        *node             // the node that finds the records late
	late        Opt[Stream[K, V]] // None until Late asks for it
	bothSides   Opt[Stream[K, V]] // the late records of both sides of a self-join; None until asked for
}

// offerLateOutput lets Late find the records of input that are late for the node from. result is the
// node that emits the operator's result.
func offerLateOutput[K, V any](
	result, from *node, input *nodeOutput[K, V], partitioned Stream[K, V],
) *lateOutput[K, V] {
	l := &lateOutput[K, V]{input: input, partitioned: partitioned, from: from}
	result.lateOutputs = append(result.lateOutputs, l)
	return l
}

// stream returns the late records. Their node takes no number from the counter of generated names,
// so the names of later operators do not shift.
func (l *lateOutput[K, V]) stream() Stream[K, V] {
	if !l.late.ok {
		in := l.partitioned
		n := in.b.addNamedNode(processorNode, l.from.name+"-late")
		n.convertsToStream = true // it emits plain records even if its parent is a table
		n.emitsLateRecords = true
		connect(l.from, n)
		l.late = Some(newStream(in.b, n, in.keys, in.values, in.repartitionRequired))
	}
	return l.late.value
}

// mergedWith returns the late records of both sides of a self-join. Its node takes no number
// either.
func (l *lateOutput[K, V]) mergedWith(other *lateOutput[K, V]) Stream[K, V] {
	if !l.bothSides.ok {
		left := l.stream()
		right := other.stream()
		n := left.b.addNamedNode(processorNode, l.from.name+"-late-merge")
		l.bothSides = Some(left.mergeAt(n, right))
	}
	return l.bothSides.value
}

// open returns the handler of the late records in task t.
func (l *lateOutput[K, V]) open(t *taskrunner.Task) func(*Record[K, V]) {
	if !l.late.ok {
		return func(*Record[K, V]) {}
	}
	return l.late.value.out.open(t)
}
