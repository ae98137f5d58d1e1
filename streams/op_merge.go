package streams

import "github.com/moldau/moldau/streams/internal/taskrunner"

// Merge returns a stream with the records of both streams. The order within each input is
// preserved; the order between them is unspecified (ST-25).
func (s Stream[K, V]) Merge(other Stream[K, V], opts ...Option) Stream[K, V] {
	return s.mergeAt(s.b.addNode(processorNode, "KSTREAM-MERGE-", parseOptions(opts)), other)
}

// mergeAt makes n the node that merges s and other.
func (s Stream[K, V]) mergeAt(n *node, other Stream[K, V]) Stream[K, V] {
	eitherRekeyed := s.repartitionRequired || other.repartitionRequired
	// If the inputs' topics have different partitioners, one key may be in two tasks.
	repartitionRequired := eitherRekeyed || !partitionedAlike(s.out.node, other.out.node)
	to := newStream(s.b, n, s.keys, s.values, repartitionRequired)
	// Both parents share one downstream handler in each task.
	open := oncePerTask(n, func(t *taskrunner.Task) func(*Record[K, V]) { return to.out.open(t) })
	// The task merges the inputs by timestamp, and downstream results may depend on that. If one
	// input is repartitioned from the other, each record of the other would wait a commit for it.
	// Build then sends that input through a topic too, which gets one of these names.
	s.addOrderSensitiveChild(n, n.name+"-1", open)
	other.addOrderSensitiveChild(n, n.name+"-2", open)
	return to
}
