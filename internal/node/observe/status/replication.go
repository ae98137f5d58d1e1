package status

import "github.com/moldau/moldau/internal/core/metadata"

// writePartitionReplicas writes Kafka's Partition metrics for the partitions that this broker
// leads. It omits partitions that were never written and whose replicas are all in sync.
func (s *scrape) writePartitionReplicas() {
	for _, g := range [...]struct {
		name, help string
		value      func(p *metadata.Partition, minISR int) int
	}{
		{
			name:  "replicascount",
			help:  "Replicas of a partition that this broker leads",
			value: func(p *metadata.Partition, _ int) int { return len(p.Replicas) },
		},
		{
			name:  "insyncreplicascount",
			help:  "In-sync replicas of a partition that this broker leads",
			value: func(p *metadata.Partition, _ int) int { return len(p.ISR) },
		},
		{
			name:  "underreplicated",
			help:  "1 if this broker leads the partition and it has an out-of-sync replica",
			value: func(p *metadata.Partition, _ int) int { return boolToInt(isUnderReplicated(p)) },
		},
		{
			name:  "underminisr",
			help:  "1 if the ISR is smaller than min.insync.replicas",
			value: func(p *metadata.Partition, minISR int) int { return boolToInt(len(p.ISR) < minISR) },
		},
		{
			name:  "atminisr",
			help:  "1 if the ISR size equals min.insync.replicas",
			value: func(p *metadata.Partition, minISR int) int { return boolToInt(len(p.ISR) == minISR) },
		},
	} {
		for _, p := range s.partitions {
			meta := partitionMetadata(s.image, p.Partition)
			if meta == nil || meta.Leader != s.src.Self() {
				continue
			}
			isFullyReplicated := len(meta.ISR) == len(meta.Replicas)
			if !p.unwritten || !isFullyReplicated {
				minISR := meta.MinISR(p.Settings().MinInSync)
				s.IntGauge("kafka_cluster_partition_"+g.name, g.help, g.value(meta, minISR), p.labels()...)
			}
		}
	}
}

// writeLeaders writes the totals over the partitions that this broker leads (O-21).
func (s *scrape) writeLeaders() {
	const prefix = "kafka_server_replicamanager_"
	led := countLed(s.image, s.src.Self(), s.src.Partitions())
	s.IntGauge(prefix+"leadercount", "Partitions that this broker leads", led.total)
	s.IntGauge(prefix+"underreplicatedpartitions", "Under-replicated partitions that this broker leads",
		led.underReplicated.total())
	for _, c := range [...]cause{brokerDown, replicaOffline, lagging} {
		s.IntGauge("moldau_partitions_under_replicated",
			"Under-replicated partitions that this broker leads, by cause", led.underReplicated[c], "cause", c.String())
	}
	s.IntGauge(prefix+"underminisrpartitioncount",
		"Partitions that this broker leads whose ISR is smaller than min.insync.replicas", led.underMinISR)
	s.IntGauge(prefix+"atminisrpartitioncount",
		"Partitions that this broker leads whose ISR size equals min.insync.replicas", led.atMinISR)
	s.IntGauge(prefix+"reassigningpartitions",
		"Partitions that this broker leads and that are being reassigned", led.reassigning)
}

// writeLeaderOffsets writes the high watermarks and log start offsets, with the names that
// kafka_exporter uses. A group's coordinator writes the committed offsets, and a Prometheus
// recording rule computes the consumer lag from the two.
func (s *scrape) writeLeaderOffsets() {
	var led []partitionInfo
	for _, p := range s.partitions {
		meta := partitionMetadata(s.image, p.Partition)
		isLeader := meta != nil && meta.Leader == s.src.Self()
		if isLeader && p.log != nil && !p.unwritten { // the log is open and has been written
			s.Gauge("kafka_topic_partition_current_offset",
				"High watermark of a partition that this broker leads", float64(p.HighWatermark()), p.labels()...)
			led = append(led, p)
		}
	}
	for _, p := range led {
		s.Gauge("kafka_topic_partition_oldest_offset", "Log start offset of a partition that this broker leads",
			float64(p.LogStart()), p.labels()...)
	}
	for _, p := range led {
		s.Gauge("moldau_partition_records_end_offset", "High watermark without the transaction markers at the end",
			float64(min(p.HighWatermark(), p.log.RecordsEnd())), p.labels()...)
	}
}

// writeOffline writes the partitions that have no working leader. The active controller counts those
// that the metadata shows, and each broker the others, so that the sum is right. Those are the
// partitions whose replica has failed on the broker that the metadata still names as the leader.
// isController means that the node has the controller role, whether or not it is the active one.
// Only such a node has Kafka's metric, so with dedicated controllers only moldau_partitions_offline
// adds up.
func (s *scrape) writeOffline(isController bool) {
	var offline causeCounts
	if s.src.IsActiveController() {
		offline = countOffline(s.image)
	}
	offline[replicaOffline] += countOfflineLeaders(s.image, s.src.Self(), s.src.Partitions())
	if isController {
		s.IntGauge("kafka_controller_kafkacontroller_offlinepartitionscount",
			"Partitions without a working leader", offline.total())
	}
	for _, c := range [...]cause{brokerDown, replicaOffline, noEligibleLeader} {
		s.IntGauge("moldau_partitions_offline", "Partitions without a working leader, by cause", offline[c],
			"cause", c.String())
	}
}
