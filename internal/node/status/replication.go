package status

// writePartitionReplicas writes Kafka's Partition metrics for the partitions that this broker
// leads. It omits partitions that were never written and whose replicas are all in sync.
func (s *scrape) writePartitionReplicas() {
	for _, g := range [...]struct {
		name, help string
		value      func(replicas, inSync, minISR int) int
	}{
		{"replicascount", "Replicas of a partition that this broker leads", func(replicas, _, _ int) int { return replicas }},
		{"insyncreplicascount", "In-sync replicas of a partition that this broker leads", func(_, inSync, _ int) int { return inSync }},
		{"underreplicated", "1 if this broker leads the partition and it has an out-of-sync replica", func(replicas, inSync, _ int) int { return boolToInt(inSync < replicas) }},
		{"underminisr", "1 if the ISR is smaller than min.insync.replicas", func(_, inSync, minISR int) int { return boolToInt(inSync < minISR) }},
		{"atminisr", "1 if the ISR size equals min.insync.replicas", func(_, inSync, minISR int) int { return boolToInt(inSync == minISR) }},
	} {
		for _, r := range s.partitions {
			if meta := s.partitionMetadata(r.Partition); meta != nil && meta.Leader == s.src.Self() && !(r.unwritten && len(meta.ISR) == len(meta.Replicas)) {
				minISR := min(r.Settings().MinInSync, len(meta.Replicas))
				s.gauge("kafka_cluster_partition_"+g.name, g.help, g.value(len(meta.Replicas), len(meta.ISR), minISR), r.labels()...)
			}
		}
	}
}

// writeReplication writes the inter-broker replication metrics. They are always zero, because there
// is only one broker. Exporting them lets dashboards and alerts distinguish zero from an
// unreachable broker.
func (s *scrape) writeReplication() {
	for _, c := range [...]struct{ name, help string }{
		{"kafka_server_brokertopicmetrics_replicationbytesin_total", "Bytes replicated from other brokers"},
		{"kafka_server_brokertopicmetrics_replicationbytesout_total", "Bytes replicated to other brokers"},
		{"kafka_server_brokertopicmetrics_reassignmentbytesin_total", "Bytes replicated from other brokers by reassignments"},
		{"kafka_server_brokertopicmetrics_reassignmentbytesout_total", "Bytes replicated to other brokers by reassignments"},
		{"kafka_server_replicamanager_isrshrinks_total", "ISR shrinks"},
		{"kafka_server_replicamanager_isrexpands_total", "ISR expansions"},
		{"kafka_server_replicamanager_failedisrupdates_total", "ISR updates that the controller rejected"},
		{"kafka_controller_kafkacontroller_timedoutbrokerheartbeatcount", "Broker heartbeats that timed out"},
	} {
		s.Counter(c.name, c.help, 0)
	}
	s.gauge("kafka_server_replicamanager_reassigningpartitions", "Partitions that are being reassigned", 0)
	s.gauge("kafka_server_replicafetchermanager_maxlag", "Maximum lag of this broker's follower replicas, in records", 0, "clientId", "Replica")
}
