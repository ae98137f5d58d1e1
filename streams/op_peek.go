package streams

import "github.com/moldau/moldau/streams/internal/taskrunner"

// Peek calls f for each record with a non-null value and forwards all records unchanged. After a
// failure, f may see a record again.
func (s Stream[K, V]) Peek(f func(K, V), opts ...Option) Stream[K, V] {
	n := s.b.addNode(processorNode, "KSTREAM-PEEK-", parseOptions(opts))
	return s.addPeek(n, f)
}

// ForEach is like Peek, but is a terminal operator. It drops records with a null value.
func (s Stream[K, V]) ForEach(f func(K, V), opts ...Option) {
	s.addPeek(s.b.addNode(processorNode, "KSTREAM-FOREACH-", parseOptions(opts)), f).countNullValues()
}

// countNullValues counts the tombstones in s as dropped. s is the output of a terminal operator,
// whose function is not called for them. It adds no node to the topology.
func (s Stream[K, V]) countNullValues() {
	s.out.children = append(s.out.children, func(t *taskrunner.Task) func(*Record[K, V]) {
		dropped := t.DropCounters(s.out.node.name)
		return func(r *Record[K, V]) {
			if r.NullValue {
				dropped.NullValue()
			}
		}
	})
}

func (s Stream[K, V]) addPeek(n *node, f func(K, V)) Stream[K, V] {
	copyKey, copyValue := copier[K](), copier[V]() // f receives deep copies
	to := newStream(s.b, n, s.keys, s.values, s.repartitionRequired)
	s.out.addChild(n, func(t *taskrunner.Task) func(*Record[K, V]) {
		next := to.out.open(t)
		return func(r *Record[K, V]) {
			if !r.NullValue {
				f(copyKey(r.Key), copyValue(r.Value))
			}
			next(r)
		}
	})
	return to
}
