package broker

import (
	"maps"
	"strconv"
	"sync"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// reconcile makes the partitions of this broker what the metadata says. It runs on the quorum's loop: logs are opened and
// removed in the background, and only a directory that another topic of the same name has left behind is renamed here.
func (b *Broker) reconcile(delta *metadata.Delta) {
	c := reconciler{b: b, im: delta.New, settings: make(map[string]*partition.Settings), toLoad: make(map[*logDir]*loadBatch)}
	b.syncedTopics.mu.Lock()
	defer b.syncedTopics.mu.Unlock()
	synced := len(b.flushingTopics) > 0
	for _, step := range delta.Steps(b.config.NodeID) {
		switch s := step.(type) {
		case metadata.BecomeLeader:
			c.becomeLeader(s)
		case metadata.BecomeFollower:
			// A single broker never follows; the step comes with replication.
		case metadata.Delete:
			b.resignCoordinator(s.Topic, s.Partition)
			if p := b.partitions.Remove(s.TopicID, s.Partition); p != nil {
				b.storage.deleteLog(p)
			}
			if s.Partition == 0 {
				b.deleteTopicOffsets(s.Topic)
			}
			b.stats.retire(s.Topic)
			delete(b.flushingTopics, s.Topic)
			b.syncedTopics.forgetLocked(s.TopicID)
		case metadata.Reconfigure:
			c.reconfigure(s.Resource)
		}
	}
	if len(b.flushingTopics) > 0 != synced {
		c.reconfigureInternal()
	}
	b.syncedTopics.saveLocked()
	for dir, a := range c.toLoad {
		b.storage.loadLogs(dir, a)
	}
	b.storage.initialReconcile.Do(func() { // the first change is all that the metadata has
		b.storage.warnUnknownPartitions()
		for _, d := range b.storage.dirs {
			b.storage.dropUnclaimedCheckpoints(d)
			b.storage.pruneManifest(d)
			b.storage.shrinkStartupMaps(d)
			b.storage.finishLoad(d)
		}
	})
}

// reconciler is one delta on its way into the partitions.
type reconciler struct {
	b        *Broker
	im       *metadata.Image
	live     *config.Broker                 // what broker returns; nil before somebody asked
	settings map[string]*partition.Settings // by topic
	toLoad   map[*logDir]*loadBatch
}

// brokerConfig is the settings of this broker with those that were changed while it runs. Where these do not fit together any more,
// since the file is another one than when they were made, those of the file stand.
func (c *reconciler) brokerConfig() *config.Broker {
	if c.live != nil {
		return c.live
	}
	overrides := func(name string) map[string]string {
		return c.im.Config(metadata.Resource{Type: schema.BrokerResource, Name: name})
	}
	live, err := config.ResolveBrokerLayers(config.Layers{
		Broker: overrides(strconv.Itoa(int(c.b.config.NodeID))), Default: overrides(""), Static: c.b.static,
	})
	if err != nil {
		c.b.logger.Error("the settings that were changed at run time do not fit those of the start, which stand in", "error", err)
		live = c.b.config
	}
	c.live = &live
	return c.live
}

// liveConfig is the settings of this broker with those that were changed while it runs.
func (b *Broker) liveConfig() *config.Broker {
	return (&reconciler{b: b, im: b.cluster.Image()}).brokerConfig()
}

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
		s = c.b.syncedTopics.configureLocked(t.ID, s)
	}
	c.settings[topic] = s
	return s
}

// reconfigureInternal has groups and transactions wait for the disk as long as some topic does: a transaction on that topic is worth what is
// left of its outcome, and of the offsets that it committed.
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
		p = c.addPartition(moldau.TopicPartition{Topic: s.Topic, Partition: s.Partition}, s.TopicID, s.Directory)
	}
	err := p.BecomeLeader(partition.Leadership{
		Self: b.config.NodeID, Epoch: s.LeaderEpoch, PartitionEpoch: s.PartitionEpoch, Replicas: s.Replicas, InSync: s.ISR,
	})
	if err != nil {
		b.logger.Error("a partition cannot be led; it is offline", "partition", p.Name.String(), "error", err)
		return
	}
	b.electCoordinator(p)
}

// addPartition enters a partition that this broker has not had since it started, and has its log opened. One that was never written
// has nothing to be opened: it is online at once.
func (c *reconciler) addPartition(tp moldau.TopicPartition, id moldau.TopicID, assigned moldau.DirectoryID) *partition.Partition {
	b := c.b
	dir, hasLog, err := b.storage.locatePartition(tp, id, assigned)
	home, flusher := partition.NewDirectory(""), b.storage.dirs[0].flusher // of one that has no place, and flushes nothing
	if dir != nil {
		home, flusher = dir.home, dir.flusher
	}
	p := partition.New(tp, id, home, flusher, b.stats.forTopic(tp.Topic), c.topicSettings(tp.Topic))
	if dir != nil {
		b.storage.claimCheckpoints(dir, p, hasLog)
	}
	b.partitions.Add(p)
	if err != nil {
		b.logger.Error("a partition is offline", "partition", tp.String(), "error", err)
		p.Fail(err)
		return p
	}
	if !hasLog {
		if err := p.FinishLoading(commitlog.New(b.storage.logOptions(dir, p)), 0); err != nil {
			must.True(false, "partition %v was just made: %v", tp, err)
		}
		return p
	}
	b.maybeAssignDirectory(p, dir, assigned)
	a := c.toLoad[dir]
	if a == nil {
		a = &loadBatch{unlisted: make(map[moldau.TopicPartition]moldau.TopicID)}
		c.toLoad[dir] = a
	}
	a.add(dir, p)
	return p
}

// reconfigure hands new settings to the partitions that they concern.
func (c *reconciler) reconfigure(r metadata.Resource) {
	if r.Type != schema.TopicResource && r.Type != schema.BrokerResource {
		return
	}
	defer c.b.cleaner.wakeUp()
	if r.Type == schema.BrokerResource {
		c.b.server.SetConnectionLimits(connectionLimits(c.brokerConfig()))
	}
	for _, p := range c.b.partitions.All() {
		if topic := p.Name.Topic; r.Type == schema.BrokerResource || topic == r.Name {
			p.Reconfigure(c.topicSettings(topic))
		}
	}
}

// resolveSettings are a topic's settings as its partitions need them.
func (b *Broker) resolveSettings(im *metadata.Image, topic string, live *config.Broker) *partition.Settings {
	t, err := config.ResolveTopic(controller.TopicConfig(im, topic, controller.Env{Config: &b.config, Static: b.static}))
	if err != nil {
		b.logger.Error("a topic has settings that cannot be read; their defaults stand in", "topic", topic, "error", err)
	}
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

// compression is how batches of a topic are recompressed (L-7).
func compression(t config.Topic) *record.Compression {
	name := t.CompressionType
	if name == "uncompressed" {
		return &record.Compression{Codec: record.Uncompressed}
	}
	codec, err := record.ParseCodec(name)
	if err != nil {
		return nil // ResolveTopic takes no other value
	}
	level := map[record.Codec]int{record.Gzip: t.CompressionGzipLevel, record.LZ4: t.CompressionLZ4Level, record.Zstd: t.CompressionZstdLevel}[codec]
	return &record.Compression{Codec: codec, Level: level}
}

// topicStats are the counters of the topics by name. Those of deleted topics are kept as one, so that totals only rise.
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

// retire ends the counters of a topic that is deleted; one without is none.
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
