package streams

import "github.com/moldau/moldau/streams/internal/run"

// Filter keeps the records for which f is true, and those without a value.
func (s Stream[K, V]) Filter(f func(K, V) bool, opts ...Option) Stream[K, V] {
	n := s.b.addNode(processorNode, "KSTREAM-FILTER-", s.b.parseOptions(optNamed, opts))
	to := newStream(s.b, n, s.keys, s.values, s.repartitionRequired)
	s.out.addChild(n, func(t *run.Task) func(*Record[K, V]) {
		next := to.out.open(t)
		return func(r *Record[K, V]) {
			if r.NullValue || f(r.Key, r.Value) {
				next(r)
			}
		}
	})
	return to
}

// FilterNot keeps the records for which f is false, and those without a value.
func (s Stream[K, V]) FilterNot(f func(K, V) bool, opts ...Option) Stream[K, V] {
	return s.Filter(func(k K, v V) bool { return !f(k, v) }, opts...)
}
