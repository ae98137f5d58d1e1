package replicas

import (
	"cmp"
	"log/slog"
	"math"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/core/sharestate"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// topicSettings returns the partition settings of a topic.
func (rec *reconciler) topicSettings(topic string) *partition.Settings {
	if s := rec.settings[topic]; s != nil {
		return s
	}
	s := rec.manager.resolveSettings(rec.image, topic, rec.brokerConfig(), rec.queuesOf(topic))
	// An internal topic without a setting of its own flushes every write while any user topic does.
	// flushingTopics holds those.
	followsUserTopics := ident.IsInternalTopic(topic) && flushOverride(rec.image, topic) == ""
	if followsUserTopics && len(rec.manager.flushingTopics) > 0 {
		s.FlushMessages = 1
	}
	if t := rec.image.Topic(topic); t != nil {
		// The log directories list the topics with flush.messages=1, whose logs are trusted after a
		// crash. A topic that gives up that setting keeps it in the result, until the log manager
		// has removed the topic from those lists.
		s = rec.logs.ConfigureTopic(t.ID, s)
	}
	rec.settings[topic] = s
	return s
}

// flushOverride returns the topic's own value of flush.messages, or "" if it has none.
func flushOverride(im *metadata.Image, topic string) string {
	return im.Config(metadata.Resource{Type: staterecord.TopicResource, Name: topic})[config.FlushMessagesKey]
}

// trackFlushingTopics updates flushingTopics, and reports whether it became empty or ceased to be.
// A coordinator serves transactions on topics of which its broker has no replica, so all topics
// count.
func (m *Manager) trackFlushingTopics(delta *metadata.Delta) (changed bool) {
	wasFlushing := len(m.flushingTopics) > 0
	bySetting := map[string]bool{} // by the topic's override, which is "" for most topics
	flushes := func(name string) bool {
		setting := flushOverride(delta.New, name)
		if _, ok := bySetting[setting]; !ok {
			bySetting[setting] = m.config.Topic(delta.New, name).FlushMessages == 1
		}
		return bySetting[setting]
	}
	for _, name := range delta.ReconfiguredTopics(m.self) {
		if delta.New.Topic(name) != nil && !ident.IsInternalTopic(name) && flushes(name) {
			m.flushingTopics[name] = true
		} else {
			delete(m.flushingTopics, name)
		}
	}
	isFlushing := len(m.flushingTopics) > 0
	return isFlushing != wasFlushing
}

// reconfigureInternal recomputes the settings of the internal topics, which flush every write as
// long as any user topic does. A transaction on such a topic is only as durable as its outcome and
// its committed offsets.
func (rec *reconciler) reconfigureInternal() {
	clear(rec.settings)
	for _, p := range rec.manager.partitions.All() {
		if ident.IsInternalTopic(p.Name.Topic) {
			p.Reconfigure(rec.topicSettings(p.Name.Topic))
		}
	}
}

// reconfigure applies the changed config of a topic or broker to the affected partitions.
func (rec *reconciler) reconfigure(r metadata.Resource) {
	if r.Type != staterecord.TopicResource && r.Type != staterecord.BrokerResource {
		return
	}
	defer rec.manager.logs.WakeCleaner()
	if r.Type == staterecord.BrokerResource {
		rec.manager.LeaderThrottle.SetRate(rec.brokerConfig().Replication.LeaderThrottledRate)
		rec.manager.fetchers.Reconfigure(rec.brokerConfig().Replication)
		rec.manager.listener.OnBrokerConfig(rec.brokerConfig())
	}
	for _, p := range rec.manager.partitions.All() {
		topic := p.Name.Topic
		if r.Type == staterecord.BrokerResource || topic == r.Name {
			p.Reconfigure(rec.topicSettings(topic))
			// Enabling unclean elections lets a replica without files continue from tiered storage.
			if conditionOf(p) == replica.OnlyRemote {
				rec.manager.ScheduleRepair(p)
			}
		}
	}
}

// warnOfShortenings logs the changes of a topic's or a broker's config with which fewer records are kept.
func (m *Manager) warnOfShortenings(delta *metadata.Delta, r metadata.Resource) {
	const message = "a config change can delete records"
	var subject slog.Attr
	switch {
	case delta.Old.Broker(m.self) == nil: // the first delta has all configs, and changes none
		return
	case r.Type == staterecord.TopicResource:
		subject = slog.String("topic", r.Name)
	case r.Type == staterecord.BrokerResource:
		subject = slog.String("default_of_broker", cmp.Or(r.Name, "all"))
		before, after := m.config.Broker(delta.Old).UndeleteRetention, m.config.Broker(delta.New).UndeleteRetention
		if after < before {
			m.logger.Warn(message, subject, "key", config.UndeleteRetentionKey, "before", before, "after", after)
		}
	default:
		return
	}
	for _, l := range controller.Shortenings(delta.Old, delta.New, r) {
		m.logger.Warn(message, subject, "key", l.Key, "before", l.Before.Value, "after", l.After.Value)
	}
}

// resolveSettings converts a topic's config into partition settings.
func (m *Manager) resolveSettings(
	im *metadata.Image, topic string, live *config.Broker, queues []string,
) *partition.Settings {
	t := m.config.Topic(im, topic)
	if topic == ident.ShareTopic { // only its coordinators know which records are obsolete
		t.CleanupPolicy = config.CleanupDelete
		t.RetentionMs, t.RetentionBytes = -1, -1
		t.MaxMessageBytes = max(t.MaxMessageBytes, sharestate.SnapshotBytesMax)
	}
	if t.IsUndeleting {
		t.SuspendForUndelete()
	}
	if im.IsBackupCopy() && !ident.IsInternalTopic(topic) { // it keeps all that the backup has
		t.RetentionMs, t.RetentionBytes = -1, -1
		t.MinCompactionLagMs, t.MaxCompactionLagMs = math.MaxInt64, math.MaxInt64
	}
	var mirror *metadata.TopicMirror
	var restoration *staterecord.Restoration
	if registered := im.Topic(topic); registered != nil {
		mirror, restoration = registered.Mirror, registered.Restoration
		if !t.IsMinInSyncSet {
			t.MinInSyncReplicas = metadata.AutoMinISR
		}
	}
	retentionRollMs := t.RetentionRollMs() // a copy frees only whole segments too
	// A copy of a topic in another cluster follows the log start offset there.
	if mirror.ReadOnly() && !mirror.Expires {
		t.RetentionMs = -1
		t.RetentionBytes = -1
	}
	s := &partition.Settings{
		Log: commitlog.Config{
			SegmentBytes:         int64(t.SegmentBytes),
			SegmentMs:            t.SegmentMs,
			RetentionRollMs:      retentionRollMs,
			SegmentJitterMs:      t.SegmentJitterMs,
			IndexIntervalBytes:   int64(t.IndexIntervalBytes),
			IndexBytesMax:        int64(t.SegmentIndexBytes),
			RetentionMs:          t.RetentionMs,
			RetentionBytes:       t.RetentionBytes,
			DeleteEnabled:        t.CleanupPolicy.Has(config.CleanupDelete),
			CompactEnabled:       t.CleanupPolicy.Has(config.CleanupCompact),
			MinCompactionLagMs:   t.MinCompactionLagMs,
			MaxCompactionLagMs:   t.MaxCompactionLagMs,
			DeleteRetentionMs:    t.DeleteRetentionMs,
			FileDeleteDelayMs:    t.FileDeleteDelayMs,
			ProducerExpirationMs: live.ProducerIDExpiration.Milliseconds(),
		},
		MinInSync:           int(t.MinInSyncReplicas),
		LogAppendTime:       t.TimestampType == config.LogAppendTime,
		DirtyRatioMin:       t.MinCleanableDirtyRatio,
		SkipTxnVerification: !live.Transactions.VerifyPartitions,
		FlushMessages:       t.FlushMessages,
		IsFlushExplicit:     t.IsFlushMessagesSet && t.FlushMessages == 1,
		FlushMs:             t.FlushMs,
		Tier:                t.Tier,
		Schemas:             t.Schemas,
		Mirror:              mirror,
		Restoration:         restoration,
		UncleanElection:     t.UncleanLeaderElection,
		ElectsPreferred:     live.Elections.AutoRebalance,
		ReplicaLagMax:       live.Replication.LagTimeMax,
		LeaderThrottled:     t.LeaderThrottled.On(m.self),
		FollowerThrottled:   t.FollowerThrottled.On(m.self),
		AllowsDeleteRecords: t.CleanupPolicy != config.CleanupCompact && !im.Protected(topic),
		Checks: record.Policy{
			MessageBytesMax:      max(int(t.MaxMessageBytes), 1), // a Policy reads 0 as no limit
			SegmentBytesMax:      int(t.SegmentBytes),
			LogAppendTime:        t.TimestampType == config.LogAppendTime,
			TimestampBeforeMaxMs: t.TimestampBeforeMaxMs,
			TimestampAfterMaxMs:  t.TimestampAfterMaxMs,
			Compacted:            t.CleanupPolicy.Has(config.CleanupCompact),
			RecordBytesMax:       t.MaxDecompressedBytes,
			Codecs:               &m.codecs,
		},
	}
	if t.IsUndeleting { // the records are still kept where they come from
		s.UndeleteProducer = new(ident.ProducerID(t.UndeleteProducer))
	} else if !ident.IsClusterTopic(topic) {
		s.UndeleteRetention = live.UndeleteRetention
	}
	if t.IsRetentionInherited && s.Log.Retention().Ms >= 0 {
		s.Queues = queues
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
	level := map[record.Codec]int{
		record.Gzip: t.CompressionGzipLevel,
		record.LZ4:  t.CompressionLZ4Level,
		record.Zstd: t.CompressionZstdLevel,
	}[codec]
	return &record.Compression{Codec: codec, Level: level}
}
