package streams

import "github.com/moldau/moldau/streams/internal/taskrunner"

// Filter keeps the records for which f returns true. Records with a null value pass through.
func (s Stream[K, V]) Filter(f func(K, V) bool, opts ...Option) Stream[K, V] {
	f = isolate2(f)
	n := s.b.addNode(processorNode, "KSTREAM-FILTER-", s.b.parseOptions(optNamed, opts))
	to := newStream(s.b, n, s.keys, s.values, s.repartitionRequired)
	s.out.addChild(n, func(t *taskrunner.Task) func(*Record[K, V]) {
		next := to.out.open(t)
		return func(r *Record[K, V]) {
			if r.NullValue || f(r.Key, r.Value) {
				next(r)
			}
		}
	})
	return to
}

// FilterNot keeps the records for which f returns false. Records with a null value pass through.
func (s Stream[K, V]) FilterNot(f func(K, V) bool, opts ...Option) Stream[K, V] {
	return s.Filter(func(k K, v V) bool { return !f(k, v) }, opts...)
}
