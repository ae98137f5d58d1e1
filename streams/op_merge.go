package streams

import "github.com/moldau/moldau/streams/internal/run"

// Merge is all records of both streams. Those of each stay in order, and nothing is said about the two. (S-25)
func (s Stream[K, V]) Merge(other Stream[K, V], opts ...Option) Stream[K, V] {
	n := s.b.addNode(processorNode, "KSTREAM-MERGE-", s.b.parseOptions(optNamed, opts))
	to := newStream(s.b, n, s.keys, s.values, s.repartitionRequired || other.repartitionRequired)
	open := oncePerTask(n, func(t *run.Task) func(*Record[K, V]) { return to.out.open(t) })
	s.out.addChild(n, open)
	other.out.addChild(n, open)
	return to
}
