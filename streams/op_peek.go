package streams

import "github.com/moldau/moldau/streams/internal/run"

// Peek shows each record to f on its way. After a failure f may see it again.
func (s Stream[K, V]) Peek(f func(K, V), opts ...Option) Stream[K, V] {
	n := s.b.addNode(processorNode, "KSTREAM-PEEK-", s.b.parseOptions(optNamed, opts))
	return s.addPeek(n, f)
}

// ForEach shows each record to f, and ends there. After a failure f may see it again.
func (s Stream[K, V]) ForEach(f func(K, V), opts ...Option) {
	s.addPeek(s.b.addNode(processorNode, "KSTREAM-FOREACH-", s.b.parseOptions(optNamed, opts)), f)
}

func (s Stream[K, V]) addPeek(n *node, f func(K, V)) Stream[K, V] {
	to := newStream(s.b, n, s.keys, s.values, s.repartitionRequired)
	s.out.addChild(n, func(t *run.Task) func(*Record[K, V]) {
		next := to.out.open(t)
		return func(r *Record[K, V]) {
			if !r.NullValue {
				f(r.Key, r.Value)
			}
			next(r)
		}
	})
	return to
}
