package streams

// Repartition routes the records through an internal topic that is partitioned by key. Use it with
// Partitions to change the number of downstream tasks, or with HashPartitioner to choose the task
// of each key. To choose it with a function, call [Stream.WithPartitioner] on the result. Records
// with a null key are kept, and may go to any partition (ST-26).
func (s Stream[K, V]) Repartition(opts ...RepartitionOption) Stream[K, V] {
	o := parseOptions(opts)
	name := o.name
	if name == "" {
		name = s.b.generateName("KSTREAM-REPARTITION-")
	}
	s = s.repartition(name, o.name == "" /* generated */, o.partitions)
	s.out.node.keepNullKeys = true
	s.b.applyHashPartitioner(s.out.node, o) // if opts has HashPartitioner
	return s
}
