package streams

// Repartition sends the records through a topic of the topology's own, partitioned by their keys: so that more tasks share what follows,
// or that it begins with another number of them. Records without a key are left out. (S-26)
func (s Stream[K, V]) Repartition(opts ...Option) Stream[K, V] {
	o := s.b.parseOptions(optNamed|optPartitions, opts)
	if o.name != "" {
		return s.repartition(o.name, false, o.partitions)
	}
	return s.repartition(s.b.generateName("KSTREAM-REPARTITION-"), true, o.partitions)
}
