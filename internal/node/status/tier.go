package status

import (
	"maps"
	"slices"

	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/tier"
)

var remoteTopicCounters = [...]topicCounter{
	{"remotecopybytes", "Bytes of batches uploaded to the remote store", func(s *partition.TopicStats) int64 { return s.RemoteCopyBytes.Load() }},
	{"remotecopyrequests", "Segment uploads that were started", func(s *partition.TopicStats) int64 { return s.RemoteCopyRequests.Load() }},
	{"remotecopyerrors", "Segment uploads that failed", func(s *partition.TopicStats) int64 { return s.RemoteCopyErrors.Load() }},
	{"remotedeleterequests", "Requests to delete a segment from the remote store", func(s *partition.TopicStats) int64 { return s.RemoteDeleteRequests.Load() }},
	{"remotedeleteerrors", "Failed requests to delete a segment from the remote store", func(s *partition.TopicStats) int64 { return s.RemoteDeleteErrors.Load() }},
	{"buildremotelogauxstaterequests", "Downloads of a producer snapshot for a replica that restarts from the remote log", func(s *partition.TopicStats) int64 { return s.RemoteSnapshotRequests.Load() }},
	{"buildremotelogauxstateerrors", "Failed downloads of a producer snapshot", func(s *partition.TopicStats) int64 { return s.RemoteSnapshotErrors.Load() }},
}

// writeTier writes the metrics of tiered storage, among them the Remote* BrokerTopicMetrics (O-20).
// Only tiered topics get a series.
func (s *scrape) writeTier(t tier.Status) {
	const prefix = "kafka_server_brokertopicmetrics_"
	topics := slices.Sorted(maps.Keys(t.Topics))
	s.writeTopicCounters(remoteTopicCounters[:], func(topic string) bool { return t.Topics[topic] != nil })
	for _, g := range [...]struct {
		name, help string
		value      func(*tier.TopicStatus) int64
	}{
		{prefix + "remotelogsizebytes", "Bytes in the remote logs of the partitions that this broker leads", func(t *tier.TopicStatus) int64 { return t.RemoteBytes }},
		{prefix + "remotelogmetadatacount", "Segments in the remote logs of the partitions that this broker leads", func(t *tier.TopicStatus) int64 { return t.RemoteSegments }},
		{prefix + "remotecopylagbytes", "Bytes of sealed segments that are not uploaded yet", func(t *tier.TopicStatus) int64 { return t.CopyLagBytes }},
		{prefix + "remotecopylagsegments", "Sealed segments that are not uploaded yet", func(t *tier.TopicStatus) int64 { return t.CopyLagSegments }},
		{prefix + "remotedeletelagbytes", "Bytes of expired segments whose objects are not deleted yet", func(t *tier.TopicStatus) int64 { return t.DeleteLagBytes }},
		{prefix + "remotedeletelagsegments", "Expired segments whose objects are not deleted yet", func(t *tier.TopicStatus) int64 { return t.DeleteLagSegments }},
		{"moldau_tier_local_bytes", "Bytes in the local logs of a tiered topic's replicas on this broker", func(t *tier.TopicStatus) int64 { return t.LocalBytes }},
	} {
		for _, topic := range topics {
			s.Gauge(g.name, g.help, float64(g.value(t.Topics[topic])), "topic", topic)
		}
	}
	s.gauge("moldau_tier_store_up", "1 if the remote store responded to the last probe", boolToInt(t.StoreUp))
	s.gauge("moldau_tier_failing_partitions", "Partitions with a tiered storage task whose last attempt failed", t.FailingPartitions)
	s.gauge("moldau_tier_foreign_partitions", "Partitions whose uploads and deletions are stopped because another cluster owns their objects", t.ForeignPartitions)
	s.gauge("moldau_tier_deleted_topics", "Deleted topics whose objects this broker is removing", t.DeletedTopics)
	s.Counter("moldau_tier_orphans_deleted_total", "Objects that only a listing found to be garbage", t.OrphansDeleted)
	for _, q := range t.Queues {
		const help = "Tiered storage tasks that are running, or due and waiting for a slot"
		s.gauge("moldau_tier_tasks", help, q.Running, "kind", q.Kind, "state", "running")
		s.gauge("moldau_tier_tasks", help, q.Waiting, "kind", q.Kind, "state", "waiting")
	}
}
