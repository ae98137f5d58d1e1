package streams

// Repartition routes the records through an internal topic that is partitioned by key. Use it with
// Partitions to change the number of downstream tasks. Records with a null key are dropped (S-26).
func (s Stream[K, V]) Repartition(opts ...Option) Stream[K, V] {
	o := s.b.parseOptions(optNamed|optPartitions, opts)
	if o.name != "" {
		return s.repartition(o.name, false, o.partitions)
	}
	return s.repartition(s.b.generateName("KSTREAM-REPARTITION-"), true, o.partitions)
}
