package status

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/proto/ident"
)

// writeGroups writes the group coordinator's metrics (O-24).
func (s *scrape) writeGroups() {
	g := s.src.Groups()
	total := 0
	for _, n := range g.ByState {
		total += n
	}
	classic := total
	for _, n := range g.Consumers {
		total += n
	}
	const prefix = "kafka_coordinator_group_groupmetadatamanager_"
	s.gauge(prefix+"numgroups", "Groups that this broker coordinates", total)
	s.gauge(prefix+"numoffsets", "Committed offsets stored for the groups that this broker coordinates", g.Offsets)
	s.gauge("moldau_group_regex_resolutions_pending",
		"Regex subscriptions that are being resolved in the background, running or waiting", g.PendingRegexes)
	for _, state := range [...]struct {
		group.State
		name string
	}{
		{group.Empty, "empty"}, {group.Preparing, "preparingrebalance"}, {group.Completing, "completingrebalance"},
		{group.Stable, "stable"}, {group.Dead, "dead"},
	} {
		s.gauge(prefix+"numgroups"+state.name, "Classic groups in state "+string(state.State), g.ByState[state.State])
	}
	const counts = "kafka_server_group_coordinator_metrics_"
	s.gauge(counts+"group_count", "Groups by rebalance protocol", classic, "protocol", "classic")
	s.gauge(counts+"group_count", "Groups by rebalance protocol", total-classic, "protocol", "consumer")
	for _, state := range [...]group.State{group.Empty, group.Assigning, group.Reconciling, group.Stable, group.Dead} {
		s.gauge(counts+"consumer_group_count", "Consumer groups (KIP-848) by state", g.Consumers[state],
			"state", strings.ToLower(string(state)))
	}
	s.writeCoordinator("group", counts+"num_partitions", ident.OffsetsTopic, g.Coordinator)
	s.writeRebalances(g.Rebalances)
	s.writeLagInputs(g.Positions)
}

// writeLagInputs writes the two sides of consumer lag, with the names that kafka_exporter uses. A
// group's coordinator knows the committed offsets and a partition's leader the high watermark, so a
// recording rule subtracts them. A scrape therefore never waits for another broker.
func (s *scrape) writeLagInputs(positions []group.Position) {
	slices.SortFunc(positions, func(a, b group.Position) int {
		return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Topic, b.Topic),
			cmp.Compare(a.Partition, b.Partition))
	})
	for _, p := range positions {
		s.Gauge("kafka_consumergroup_current_offset",
			"Committed offset of a group that this broker coordinates", float64(p.Next),
			"consumergroup", strings.ToValidUTF8(p.Group, "\uFFFD"), "topic", p.Topic, "partition",
			strconv.Itoa(int(p.Partition)))
	}
	var led []partitionInfo
	for _, r := range s.partitions {
		meta := partitionMetadata(s.image, r.Partition)
		if meta != nil && meta.Leader == s.src.Self() && r.log != nil && !r.unwritten {
			s.Gauge("kafka_topic_partition_current_offset",
				"High watermark of a partition that this broker leads", float64(r.HighWatermark()), r.labels()...)
			led = append(led, r)
		}
	}
	for _, r := range led {
		s.Gauge("kafka_topic_partition_oldest_offset", "Log start offset of a partition that this broker leads",
			float64(r.LogStart()), r.labels()...)
	}
}
