package config

import (
	"fmt"
	"maps"
	"slices"
)

// Cleanup is the set of cleanup policies of a topic (cleanup.policy).
type Cleanup uint8

// The cleanup policies. A topic with no policy retains all records.
const (
	CleanupDelete  Cleanup = 1 << iota // old segments are deleted
	CleanupCompact                     // only the latest record of each key is retained
)

// Has reports whether c includes every policy in policy.
func (c Cleanup) Has(policy Cleanup) bool { return c&policy == policy }

// TimestampType selects whether records carry the producer's timestamp or the broker's append time.
type TimestampType int8

// The timestamp types, with the values of a batch's attribute.
const (
	CreateTime    TimestampType = 0
	LogAppendTime TimestampType = 1
)

// The topic config and the broker config that let a topic acknowledge records before they are on disk.
const (
	FlushMessagesKey       = "flush.messages"
	BrokerFlushMessagesKey = "log.flush.interval.messages"
)

// Topic holds the topic configs that this broker implements. As in Kafka, times are in milliseconds
// and sizes in bytes. A default of math.MaxInt64 means "never".
type Topic struct {
	CleanupPolicy          Cleanup
	CompressionType        string // producer, uncompressed, gzip, snappy, lz4 or zstd
	CompressionGzipLevel   int    // -1: the codec's own default
	CompressionLZ4Level    int
	CompressionZstdLevel   int
	DeleteRetentionMs      int64
	FileDeleteDelayMs      int64
	FlushMessages          int64 // 1: sync every write before acknowledging it
	IsFlushMessagesSet     bool  // at any level
	FlushMs                int64
	IndexIntervalBytes     int32
	MaxDecompressedBytes   int32 // per record in a compressed batch
	MaxMessageBytes        int32 // per batch, after compression
	MaxCompactionLagMs     int64
	MinCompactionLagMs     int64
	MinCleanableDirtyRatio float64
	MinInSyncReplicas      int32
	IsMinInSyncSet         bool // at any level; otherwise the default depends on the replicas
	TimestampType          TimestampType
	TimestampBeforeMaxMs   int64
	TimestampAfterMaxMs    int64
	RetentionMs            int64 // -1: no limit
	IsRetentionInherited   bool  // RetentionMs is a default of the brokers, or of those of a mirror's source
	RetentionBytes         int64 // per partition; negative: no limit
	SegmentBytes           int32
	SegmentMs              int64
	IsSegmentMsSet         bool // at any level
	SegmentJitterMs        int64
	SegmentIndexBytes      int32
	UncleanLeaderElection  bool
	LeaderThrottled        ThrottledReplicas
	FollowerThrottled      ThrottledReplicas
	AcceptsDeadLetters     bool // share groups may use it as their dead-letter topic
	Tier                   Tier // the settings of tiered storage
	Schemas                SchemaValidation
	// IsUndeleting means that an undelete is copying records into the topic, with UndeleteProducer as its ID.
	IsUndeleting     bool
	UndeleteProducer int64
}

// RetentionRollMs returns the age at which a segment rolls for the sake of retention.ms, or 0 if it does not.
// Only whole segments expire, so the default of segment.ms alone would keep records a week too long.
func (t *Topic) RetentionRollMs() int64 {
	const segmentsPerRetention = 7
	if t.IsSegmentMsSet || t.RetentionMs < 0 || !t.CleanupPolicy.Has(CleanupDelete) {
		return 0
	}
	return max(t.RetentionMs/segmentsPerRetention, 1)
}

// SchemaValidation says which parts of a produced record must have a schema ID of the topic's subject.
type SchemaValidation struct{ Keys, Values bool }

// ResolveTopic builds the configuration of a topic from its overrides (l.Resource) and the broker's
// dynamic and static configs. The error lists every invalid value. The Topic then holds the
// defaults for those keys, so that an existing log can still be opened.
func ResolveTopic(l Layers) (Topic, error) {
	r := reader{layers: l, scope: ScopeTopic}
	isMarkedInherited := r.i64("retention.ms") == r.i64(InheritedRetentionKey)
	t := Topic{
		CompressionType:        r.get("compression.type"),
		CompressionGzipLevel:   int(r.i32("compression.gzip.level")),
		CompressionLZ4Level:    int(r.i32("compression.lz4.level")),
		CompressionZstdLevel:   int(r.i32("compression.zstd.level")),
		DeleteRetentionMs:      r.i64("delete.retention.ms"),
		FileDeleteDelayMs:      r.i64("file.delete.delay.ms"),
		FlushMessages:          r.i64(FlushMessagesKey),
		IsFlushMessagesSet:     l.Resource[FlushMessagesKey] != "" || r.isSet(BrokerFlushMessagesKey),
		FlushMs:                r.i64("flush.ms"),
		IndexIntervalBytes:     r.i32("index.interval.bytes"),
		MaxDecompressedBytes:   r.i32("max.decompressed.message.bytes"),
		MaxMessageBytes:        r.i32("max.message.bytes"),
		MaxCompactionLagMs:     r.i64("max.compaction.lag.ms"),
		MinCompactionLagMs:     r.i64("min.compaction.lag.ms"),
		MinCleanableDirtyRatio: r.float("min.cleanable.dirty.ratio"),
		MinInSyncReplicas:      r.i32("min.insync.replicas"),
		IsMinInSyncSet:         l.Resource["min.insync.replicas"] != "" || r.isSet("min.insync.replicas"),
		TimestampBeforeMaxMs:   r.i64("message.timestamp.before.max.ms"),
		TimestampAfterMaxMs:    r.i64("message.timestamp.after.max.ms"),
		RetentionMs:            r.i64("retention.ms"),
		IsRetentionInherited:   l.Resource["retention.ms"] == "" || isMarkedInherited,
		RetentionBytes:         r.i64("retention.bytes"),
		SegmentBytes:           r.i32("segment.bytes"),
		SegmentMs:              r.i64("segment.ms"),
		IsSegmentMsSet:         l.Resource["segment.ms"] != "" || r.isSet("log.roll.ms") || r.isSet("log.roll.hours"),
		SegmentJitterMs:        r.i64("segment.jitter.ms"),
		SegmentIndexBytes:      r.i32("segment.index.bytes"),
		UncleanLeaderElection:  r.boolean("unclean.leader.election.enable"),
		LeaderThrottled:        ThrottledReplicas(r.get("leader.replication.throttled.replicas")),
		FollowerThrottled:      ThrottledReplicas(r.get("follower.replication.throttled.replicas")),
		AcceptsDeadLetters:     r.boolean(DeadLetterEnableKey),
		Schemas: SchemaValidation{
			Keys:   r.boolean("confluent.key.schema.validation"),
			Values: r.boolean("confluent.value.schema.validation"),
		},
	}
	if r.get("message.timestamp.type") == "LogAppendTime" {
		t.TimestampType = LogAppendTime
	}
	for _, policy := range r.list("cleanup.policy") {
		switch policy {
		case "delete":
			t.CleanupPolicy |= CleanupDelete
		case "compact":
			t.CleanupPolicy |= CleanupCompact
		}
	}
	if r.get(UndeleteSourceKey) != "" {
		t.IsUndeleting = true
		t.UndeleteProducer = r.i64(UndeleteProducerKey)
	}
	r.readTier(&t)
	return t, r.err()
}

// CheckTopic validates the overrides of a topic. It rejects unknown keys, invalid values, and
// values that conflict with each other or with the broker's configs. It returns the first error in
// key order, because the response holds only one (C-37).
func CheckTopic(l Layers) error {
	if err := CheckResource(ScopeTopic, l.Resource); err != nil {
		return err
	}
	t, err := ResolveTopic(l)
	if err != nil {
		return err
	}
	if t.MinCompactionLagMs > t.MaxCompactionLagMs {
		return fmt.Errorf("min.compaction.lag.ms (%d) must not be larger than max.compaction.lag.ms (%d)",
			t.MinCompactionLagMs, t.MaxCompactionLagMs)
	}
	return t.checkTier() // compares the local retention with the total retention and the copy lag
}

// CheckResource validates each override of a topic, group or client metrics subscription in
// isolation.
func CheckResource(scope Scope, overrides map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(overrides)) {
		k, ok := Lookup(scope, name)
		if !ok {
			err := fmt.Errorf("unknown %s key %q", scope, abbreviate(name))
			if near := Nearest(scope, name); near != "" {
				err = fmt.Errorf("%w; did you mean %s?", err, near)
			}
			return err
		}
		if err := k.Check(overrides[name]); err != nil {
			return err
		}
	}
	return nil
}
