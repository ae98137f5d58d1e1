package status

import (
	"maps"
	"slices"

	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/remotereader"
	"github.com/moldau/moldau/internal/node/tier"
)

var remoteTopicCounters = [...]topicCounter{
	{"remotecopybytes", "Bytes of batches uploaded to the remote store", func(s *partition.TopicStats) int64 {
		return s.RemoteCopyBytes.Load()
	}},
	{"remotecopyrequests", "Segment uploads that were started", func(s *partition.TopicStats) int64 {
		return s.RemoteCopyRequests.Load()
	}},
	{"remotecopyerrors", "Segment uploads that failed", func(s *partition.TopicStats) int64 {
		return s.RemoteCopyErrors.Load()
	}},
	{"remotedeleterequests", "Requests to delete a segment from the remote store", func(s *partition.TopicStats) int64 {
		return s.RemoteDeleteRequests.Load()
	}},
	{"remotedeleteerrors", "Failed requests to delete a segment from the remote store", func(
		s *partition.TopicStats,
	) int64 {
		return s.RemoteDeleteErrors.Load()
	}},
	{"buildremotelogauxstaterequests",
		"Downloads of a producer snapshot for a replica that restarts from the remote log", func(
			s *partition.TopicStats,
		) int64 {
			return s.RemoteSnapshotRequests.Load()
		}},
	{"buildremotelogauxstateerrors", "Failed downloads of a producer snapshot", func(s *partition.TopicStats) int64 {
		return s.RemoteSnapshotErrors.Load()
	}},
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
		{prefix + "remotelogsizebytes", "Bytes in the remote logs of the partitions that this broker leads", func(
			t *tier.TopicStatus,
		) int64 {
			return t.RemoteBytes
		}},
		{prefix + "remotelogmetadatacount",
			"Segments in the remote logs of the partitions that this broker leads", func(
				t *tier.TopicStatus,
			) int64 {
				return t.RemoteSegments
			}},
		{prefix + "remotecopylagbytes", "Bytes of sealed segments that are not uploaded yet", func(
			t *tier.TopicStatus,
		) int64 {
			return t.CopyLagBytes
		}},
		{prefix + "remotecopylagsegments", "Sealed segments that are not uploaded yet", func(
			t *tier.TopicStatus,
		) int64 {
			return t.CopyLagSegments
		}},
		{prefix + "remotedeletelagbytes", "Bytes of expired segments whose objects are not deleted yet", func(
			t *tier.TopicStatus,
		) int64 {
			return t.DeleteLagBytes
		}},
		{prefix + "remotedeletelagsegments", "Expired segments whose objects are not deleted yet", func(
			t *tier.TopicStatus,
		) int64 {
			return t.DeleteLagSegments
		}},
		{"moldau_tier_due_bytes",
			"Bytes of sealed segments whose upload waits neither for remote.copy.lag.* nor for a transaction", func(
				t *tier.TopicStatus,
			) int64 {
				return t.DueBytes
			}},
		{"moldau_tier_local_bytes", "Bytes in the local logs of a tiered topic's replicas on this broker", func(
			t *tier.TopicStatus,
		) int64 {
			return t.LocalBytes
		}},
	} {
		for _, topic := range topics {
			s.Gauge(g.name, g.help, float64(g.value(t.Topics[topic])), "topic", topic)
		}
	}
	s.gauge("moldau_tier_store_up", "1 if the remote store responded to the last probe", boolToInt(t.StoreUp))
	s.gauge("moldau_tier_failing_partitions",
		"Partitions with a tiered storage task whose last attempt failed", t.FailingPartitions)
	s.gauge("moldau_tier_foreign_partitions",
		"Partitions whose uploads and deletions are stopped because another cluster owns their objects",
		t.ForeignPartitions)
	s.gauge("moldau_tier_deleted_topics", "Deleted topics whose objects this broker is removing", t.DeletedTopics)
	s.Counter("moldau_tier_orphans_deleted_total", "Objects that only a listing found to be garbage", t.OrphansDeleted)
	s.Counter("moldau_tier_objects_repaired_total",
		"Lost or corrupt objects that this broker has uploaded again", t.ObjectsRepaired)
	for _, q := range t.Queues {
		const help = "Tiered storage tasks that are running, or due and waiting for a slot"
		s.gauge("moldau_tier_tasks", help, q.Running, "kind", q.Kind, "state", "running")
		s.gauge("moldau_tier_tasks", help, q.Waiting, "kind", q.Kind, "state", "waiting")
	}
}

// writeRemoteReads writes the metrics of reads from remote storage (O-20, O-25).
func (s *scrape) writeRemoteReads(r *remotereader.Reader) {
	stats := r.Stats(func(topic string) bool { return s.image.Topic(topic) != nil })
	for _, c := range [...]struct {
		name, help string
		value      func(remotereader.TopicStats) int64
	}{
		{"remotefetchbytes", "Bytes of batches sent to consumers from the remote log", func(
			t remotereader.TopicStats,
		) int64 {
			return t.Bytes
		}},
		{"remotefetchrequests", "Downloads from the remote store for consumers", func(t remotereader.TopicStats) int64 {
			return t.Requests
		}},
		{"remotefetcherrors", "Failed downloads from the remote store for consumers", func(
			t remotereader.TopicStats,
		) int64 {
			return t.Errors
		}},
	} {
		name := "kafka_server_brokertopicmetrics_" + c.name + "_total"
		s.Counter(name, c.help, c.value(stats.Total))
		for _, t := range stats.Topics {
			s.Counter(name, c.help, c.value(t), "topic", t.Topic)
		}
	}
	const cacheHelp, downloadsHelp = "Memory of the remote read cache", "Downloads for consumers that are running, " +
		"or waiting for a thread, memory or the quota"
	s.Gauge("moldau_tier_read_cache_bytes", cacheHelp, float64(stats.CacheBytes), "kind", "batches")
	s.Gauge("moldau_tier_read_cache_bytes", cacheHelp, float64(stats.IndexCacheBytes), "kind", "indexes")
	s.gauge("moldau_tier_read_downloads", downloadsHelp, stats.Running, "state", "running")
	s.gauge("moldau_tier_read_downloads", downloadsHelp, stats.Queued, "state", "waiting")
	s.gauge("moldau_tier_read_ahead_streams",
		"Sequential readers of a partition for which the broker reads ahead", stats.Streams)
	s.gauge("moldau_tier_unreadable_objects",
		"Segment objects that a read has found missing or corrupt in the last five minutes", stats.UnreadableObjects)
	s.Counter("moldau_tier_read_downloaded_bytes_total",
		"Bytes downloaded for consumers, including indexes and read-ahead", stats.DownloadedBytes)
	s.Counter("moldau_tier_read_reloads_total",
		"Chunks that were evicted before a slow consumer had received them", stats.Reloads)
}
