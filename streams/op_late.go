package streams

import (
	"fmt"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// Late makes an operator set *to to the stream of the records that arrive too late for it, like a
// side output in Flink. The records are unchanged, and the metrics still count those that the
// operator dropped. K and V must be the types of the operator's input.
//
//	var late streams.Stream[string, string]
//	counts := streams.CountWindows(byPage, minutes, streams.Late(&late))
//	late.To("late-views")
//
// A record is late in these cases:
//   - Tumbling and hopping windows: a window that contains it has closed. It still counts in the
//     windows that are open.
//   - Sliding windows and sessions: every window that could contain it has closed.
//   - Join, LeftJoin and OuterJoin: its join window has closed, so it may have missed matches. It
//     is still joined with the buffered records, or emitted as unmatched. Late selects the left
//     input, and LateRight the right one.
//   - A Versioned table: it is older than the history retention.
//   - Deduplicate: the records that it could duplicate have expired. It is then not forwarded.
//
// A record that is out of order by more than the grace period can also miss some sliding windows, a
// closed session or expired join partners without being in this stream. The metric late_records_total
// counts those too.
//
// Build rejects a late stream that nothing reads. Cogroups do not support Late, because their inputs
// have different types.
func Late[K, V any](to *Stream[K, V]) interface {
	TableSourceOption
	ToTableOption
	WindowCountOption
	WindowAggregateOption
	JoinOption
	OuterJoinOption
	DeduplicateByKeyOption
	DeduplicateOption
} {
	ensureUsable(to)
	return optionFunc(func(o *options) { o.late[leftSide] = to })
}

// LateRight is like Late for the right input of a stream-stream join.
func LateRight[K, V any](to *Stream[K, V]) interface {
	JoinOption
	OuterJoinOption
} {
	ensureUsable(to)
	return optionFunc(func(o *options) { o.late[rightSide] = to })
}

// ensureUsable makes *s a placeholder if it is the zero Stream. The caller of Late adds operators to
// *s even if the operator has recorded a build error instead of setting it.
func ensureUsable[K, V any](s *Stream[K, V]) {
	if s.b == nil {
		*s = newStream[K, V](NewBuilder(), &node{}, nil, nil, false /* repartitionRequired */)
	}
}

// lateOutput is the stream of an operator's late records. It is nil if none was requested.
type lateOutput[K, V any] struct{ out *nodeOutput[K, V] }

// addLateOutput adds the stream of the records of in that are late for node n, and stores it in
// target, the value of a Late option. The new node uses no name index, so the option does not shift
// generated names.
func addLateOutput[K, V any](n *node, in Stream[K, V], target any) *lateOutput[K, V] {
	if target == nil {
		return nil
	}
	late := newStream(in.b, in.b.addNamedNode(processorNode, n.name+"-late"), in.keys, in.values,
		in.repartitionRequired)
	connect(n, late.out.node)
	late.out.node.toStream = true
	in.b.lateStreams = append(in.b.lateStreams, late.out.node)
	if to, ok := target.(*Stream[K, V]); ok {
		*to = late
	} else {
		in.b.addError("the stream for late records is a %T, but the operator needs a %T", target, to)
	}
	return &lateOutput[K, V]{late.out}
}

// checkLateStreams rejects a stream of late records that nothing reads. Its variable was probably
// used before the operator set it, or was overwritten by another operator.
func (b *Builder) checkLateStreams() error {
	for _, n := range b.lateStreams {
		if len(n.children) == 0 {
			return fmt.Errorf("nothing reads the late records of %s: give each Late and LateRight option its own "+
				"variable, and use that stream after the operator", n.parents[0].name)
		}
	}
	return nil
}

// open returns the handler of the late records in task t.
func (l *lateOutput[K, V]) open(t *taskrunner.Task) func(*Record[K, V]) {
	if l == nil {
		return func(*Record[K, V]) {}
	}
	return l.out.open(t)
}
