package status

import "github.com/moldau/moldau/internal/core/metadata"

// writePartitionReplicas writes Kafka's Partition metrics for the partitions that this broker
// leads. It omits partitions that were never written and whose replicas are all in sync.
func (s *scrape) writePartitionReplicas() {
	for _, g := range [...]struct {
		name, help string
		value      func(p *metadata.Partition, minISR int) int
	}{
		{"replicascount", "Replicas of a partition that this broker leads", func(p *metadata.Partition, _ int) int {
			return len(p.Replicas)
		}},
		{"insyncreplicascount", "In-sync replicas of a partition that this broker leads", func(
			p *metadata.Partition, _ int,
		) int {
			return len(p.ISR)
		}},
		{"underreplicated", "1 if this broker leads the partition and it has an out-of-sync replica", func(
			p *metadata.Partition, _ int,
		) int {
			return boolToInt(isUnderReplicated(p))
		}},
		{"underminisr", "1 if the ISR is smaller than min.insync.replicas", func(
			p *metadata.Partition, minISR int,
		) int {
			return boolToInt(len(p.ISR) < minISR)
		}},
		{"atminisr", "1 if the ISR size equals min.insync.replicas", func(p *metadata.Partition, minISR int) int {
			return boolToInt(len(p.ISR) == minISR)
		}},
	} {
		for _, r := range s.partitions {
			meta := partitionMetadata(s.image, r.Partition)
			if meta != nil && meta.Leader == s.src.Self() && !(r.unwritten && len(meta.ISR) == len(meta.Replicas)) {
				minISR := meta.MinISR(r.Settings().MinInSync)
				s.gauge("kafka_cluster_partition_"+g.name, g.help, g.value(meta, minISR), r.labels()...)
			}
		}
	}
}

// writeLeaders writes the totals over the partitions that this broker leads (O-21).
func (s *scrape) writeLeaders() {
	const prefix = "kafka_server_replicamanager_"
	led := countLed(s.image, s.src.Self(), s.src.Partitions())
	s.gauge(prefix+"leadercount", "Partitions that this broker leads", led.total)
	s.gauge(prefix+"underreplicatedpartitions", "Under-replicated partitions that this broker leads",
		led.underReplicated.total())
	for _, c := range [...]cause{brokerDown, replicaOffline, lagging} {
		s.gauge("moldau_partitions_under_replicated",
			"Under-replicated partitions that this broker leads, by cause", led.underReplicated[c], "cause", c.String())
	}
	s.gauge(prefix+"underminisrpartitioncount",
		"Partitions that this broker leads whose ISR is smaller than min.insync.replicas", led.underMinISR)
	s.gauge(prefix+"atminisrpartitioncount",
		"Partitions that this broker leads whose ISR size equals min.insync.replicas", led.atMinISR)
	s.gauge(prefix+"reassigningpartitions",
		"Partitions that this broker leads and that are being reassigned", led.reassigning)
}

// writeReplication writes the traffic between brokers, the ISR changes and the repairs.
func (s *scrape) writeReplication() {
	r := s.src.Replication()
	var sent, sentToAdding int64
	for _, stats := range s.src.Topics() {
		sent += stats.ReplicationBytesOut.Load()
		sentToAdding += stats.ReassignmentBytesOut.Load()
	}
	const traffic, manager = "kafka_server_brokertopicmetrics_", "kafka_server_replicamanager_"
	s.Counter(traffic+"replicationbytesin_total", "Bytes replicated from other brokers", r.Fetchers.Bytes)
	s.Counter(traffic+"replicationbytesout_total", "Bytes replicated to other brokers", sent)
	s.Counter(traffic+"reassignmentbytesin_total", "Bytes replicated from other brokers by reassignments",
		r.Fetchers.ReassignmentBytes)
	s.Counter(traffic+"reassignmentbytesout_total", "Bytes replicated to other brokers by reassignments", sentToAdding)
	s.Counter(manager+"isrshrinks_total",
		"ISR shrinks that this broker requested; the controller itself removes fenced brokers", r.ISRShrinks)
	s.Counter(manager+"isrexpands_total", "ISR expansions", r.ISRExpands)
	s.Counter(manager+"failedisrupdates_total",
		"ISR updates that the controller rejected or did not answer", r.ISRFailures)
	s.Gauge("kafka_server_replicafetchermanager_maxlag",
		"Maximum lag of this broker's follower replicas, in records", float64(r.Fetchers.MaxLag), "clientId", "Replica")
	s.Counter("moldau_follower_truncations_total",
		"Truncations of records that a new leader does not have", r.Fetchers.Truncations)
	s.Counter("moldau_follower_restarts_total",
		"Logs that were discarded and copied from the leader's log start offset", r.Fetchers.Restarts)
	s.Gauge("moldau_replica_repairs_pending",
		"Faulty replicas that wait for the controller or for another broker to lead", float64(r.UnfinishedRepairs))
	s.Counter("moldau_replica_repairs_total",
		"Faulty replicas that were set aside to be copied from another broker", r.ReplacedLogs)
}
