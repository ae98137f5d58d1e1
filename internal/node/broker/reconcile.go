package broker

import (
	"maps"
	"sync"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/logmanager"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// reconcile applies a metadata delta to this broker's partitions. It runs on the quorum's loop, so
// logs are opened and removed in the background. Only the leftover directory of a deleted topic
// with the same name is renamed synchronously.
func (b *Broker) reconcile(delta *metadata.Delta) {
	c := reconciler{b: b, im: delta.New, settings: make(map[string]*partition.Settings), logs: b.logs.BeginUpdate()}
	defer c.logs.Commit()
	synced := len(b.flushingTopics) > 0
	for _, step := range delta.Steps(b.config.NodeID) {
		switch s := step.(type) {
		case metadata.BecomeLeader:
			c.becomeLeader(s)
		case metadata.BecomeFollower:
			// A single broker is never a follower. Replication will implement this step.
		case metadata.Delete:
			b.resignCoordinator(s.Topic, s.Partition)
			c.logs.DeletePartition(s.TopicID, s.Partition)
			if s.Partition == 0 {
				b.deleteTopicOffsets(s.Topic)
			}
			b.stats.retire(s.Topic)
			delete(b.flushingTopics, s.Topic)
		case metadata.Reconfigure:
			c.reconfigure(s.Resource)
		}
	}
	if len(b.flushingTopics) > 0 != synced {
		c.reconfigureInternal()
	}
}

// reconciler holds the state needed while one metadata delta is applied.
type reconciler struct {
	b        *Broker
	im       *metadata.Image
	live     *config.Broker                 // cached result of brokerConfig
	settings map[string]*partition.Settings // by topic
	logs     *logmanager.Update
}

// brokerConfig returns the broker config with the delta's dynamic overrides applied.
func (c *reconciler) brokerConfig() *config.Broker {
	if c.live == nil {
		c.live = c.b.dynamic.Broker(c.im)
	}
	return c.live
}

// topicSettings returns the partition settings of a topic, and tracks the topics that have
// flush.messages=1.
func (c *reconciler) topicSettings(topic string) *partition.Settings {
	if s := c.settings[topic]; s != nil {
		return s
	}
	s := c.b.resolveSettings(c.im, topic, c.brokerConfig())
	switch {
	case moldau.IsInternalTopic(topic):
		if len(c.b.flushingTopics) > 0 && c.im.Config(metadata.Resource{Type: schema.TopicResource, Name: topic})["flush.messages"] == "" {
			s.FlushMessages = 1
		}
	case s.FlushMessages == 1:
		c.b.flushingTopics[topic] = true
	default:
		delete(c.b.flushingTopics, topic)
	}
	if t := c.im.Topic(topic); t != nil {
		s = c.logs.ConfigureTopic(t.ID, s)
	}
	c.settings[topic] = s
	return s
}

// reconfigureInternal recomputes the settings of the internal topics, which flush every write as
// long as any user topic does. A transaction on such a topic is only as durable as its outcome and
// its committed offsets.
func (c *reconciler) reconfigureInternal() {
	clear(c.settings)
	for _, p := range c.b.partitions.All() {
		if moldau.IsInternalTopic(p.Name.Topic) {
			p.Reconfigure(c.topicSettings(p.Name.Topic))
		}
	}
}

func (c *reconciler) becomeLeader(s metadata.BecomeLeader) {
	b := c.b
	p := b.partitions.Get(s.TopicID, s.Partition)
	if p == nil {
		tp := moldau.TopicPartition{Topic: s.Topic, Partition: s.Partition}
		p = c.logs.AddPartition(tp, s.TopicID, s.Directory, b.stats.forTopic(s.Topic), c.topicSettings(s.Topic))
	}
	err := p.BecomeLeader(partition.Leadership{
		Self: b.config.NodeID, Epoch: s.LeaderEpoch, PartitionEpoch: s.PartitionEpoch, Replicas: s.Replicas, InSync: s.ISR,
	})
	if err != nil {
		b.logger.Error("failed to become leader; the partition is offline", "partition", p.Name.String(), "error", err)
		return
	}
	b.electCoordinator(p)
}

// reconfigure applies the changed config of a topic or broker to the affected partitions.
func (c *reconciler) reconfigure(r metadata.Resource) {
	if r.Type != schema.TopicResource && r.Type != schema.BrokerResource {
		return
	}
	defer c.b.logs.WakeCleaner()
	if r.Type == schema.BrokerResource {
		c.b.server.SetConnectionLimits(connectionLimits(c.brokerConfig()))
	}
	for _, p := range c.b.partitions.All() {
		if topic := p.Name.Topic; r.Type == schema.BrokerResource || topic == r.Name {
			p.Reconfigure(c.topicSettings(topic))
		}
	}
}

// resolveSettings converts a topic's config into partition settings.
func (b *Broker) resolveSettings(im *metadata.Image, topic string, live *config.Broker) *partition.Settings {
	t := b.dynamic.Topic(im, topic)
	s := &partition.Settings{
		Log: commitlog.Config{
			SegmentBytes: int64(t.SegmentBytes), SegmentMs: t.SegmentMs, SegmentJitterMs: t.SegmentJitterMs,
			IndexIntervalBytes: int64(t.IndexIntervalBytes), IndexBytesMax: int64(t.SegmentIndexBytes),
			RetentionMs: t.RetentionMs, RetentionBytes: t.RetentionBytes, DeleteEnabled: t.CleanupPolicy.Has(config.CleanupDelete),
			CompactEnabled: t.CleanupPolicy.Has(config.CleanupCompact), MinCompactionLagMs: t.MinCompactionLagMs,
			MaxCompactionLagMs: t.MaxCompactionLagMs, DeleteRetentionMs: t.DeleteRetentionMs,
			FileDeleteDelayMs: t.FileDeleteDelayMs, ProducerExpirationMs: live.ProducerIDExpiration.Milliseconds(),
		},
		MinInSync: int(t.MinInSyncReplicas), LogAppendTime: t.TimestampType == config.LogAppendTime,
		DirtyRatioMin: t.MinCleanableDirtyRatio, SkipTxnVerification: !live.Transactions.VerifyPartitions,
		FlushMessages: t.FlushMessages, FlushMs: t.FlushMs,
		DeleteAllowed: !t.CleanupPolicy.Has(config.CleanupCompact) || t.CleanupPolicy.Has(config.CleanupDelete),
		Checks: record.Policy{
			MessageBytesMax:      max(int(t.MaxMessageBytes), 1), // a Policy reads 0 as no limit
			SegmentBytesMax:      int(t.SegmentBytes),
			LogAppendTime:        t.TimestampType == config.LogAppendTime,
			TimestampBeforeMaxMs: t.TimestampBeforeMaxMs, TimestampAfterMaxMs: t.TimestampAfterMaxMs,
			Compacted: t.CleanupPolicy.Has(config.CleanupCompact), RecordBytesMax: t.MaxDecompressedBytes,
			Codecs: &b.codecs,
		},
	}
	if t.CompressionType != "producer" {
		s.Checks.Compression = compression(t)
	}
	return s
}

// compression returns the codec and level with which the topic's batches are recompressed (L-7).
func compression(t config.Topic) *record.Compression {
	name := t.CompressionType
	if name == "uncompressed" {
		return &record.Compression{Codec: record.Uncompressed}
	}
	codec, err := record.ParseCodec(name)
	if err != nil {
		return nil // unreachable: ResolveTopic validates the name
	}
	level := map[record.Codec]int{record.Gzip: t.CompressionGzipLevel, record.LZ4: t.CompressionLZ4Level, record.Zstd: t.CompressionZstdLevel}[codec]
	return &record.Compression{Codec: codec, Level: level}
}

// topicStats holds the counters of each topic. The counters of deleted topics are merged into one
// set, so that totals never decrease.
type topicStats struct {
	mu      sync.Mutex
	byName  map[string]*partition.TopicStats
	deleted partition.TopicStats
}

func (s *topicStats) forTopic(topic string) *partition.TopicStats {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byName == nil {
		s.byName = make(map[string]*partition.TopicStats)
	}
	if s.byName[topic] == nil {
		s.byName[topic] = new(partition.TopicStats)
	}
	return s.byName[topic]
}

// retire merges the counters of a deleted topic, if it has any, into s.deleted.
func (s *topicStats) retire(topic string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if stats := s.byName[topic]; stats != nil {
		s.deleted.Add(stats)
		delete(s.byName, topic)
	}
}

// all returns the counters by topic; those of deleted topics are under the empty name.
func (s *topicStats) all() map[string]*partition.TopicStats {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := maps.Clone(s.byName)
	if all == nil {
		all = make(map[string]*partition.TopicStats, 1)
	}
	all[""] = &s.deleted
	return all
}
