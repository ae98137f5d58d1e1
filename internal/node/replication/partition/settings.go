package partition

import (
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// Settings is the part of the topic config that a partition uses. It is immutable; Reconfigure
// replaces the whole value.
type Settings struct {
	Log                 commitlog.Config
	DirtyRatioMin       float64 // min.cleanable.dirty.ratio
	MinInSync           int     // min.insync.replicas, or metadata.AutoMinISR
	LogAppendTime       bool    // message.timestamp.type
	FlushMessages       int64   // flush.messages
	IsFlushExplicit     bool    // flush.messages is 1 by a setting, which makes acks=1 behave like acks=all
	FlushMs             int64   // flush.ms
	AllowsDeleteRecords bool    // cleanup.policy is not just compact, and the topic is not protected
	// SkipTxnVerification lets a client that sends AddPartitionsToTxn itself start a transaction on
	// this partition without verification by the coordinator.
	SkipTxnVerification bool
	ElectsPreferred     bool          // auto.leader.rebalance.enable
	ReplicaLagMax       time.Duration // replica.lag.time.max.ms
	// LeaderThrottled and FollowerThrottled select the partitions whose replica on this broker is
	// subject to the replication throttle in that role.
	LeaderThrottled, FollowerThrottled ThrottledReplicas
	// Checks is the validation policy for produced batches.
	Checks record.Policy
	// Tier is the tiered storage config. While it is enabled, the retention in Log is that of both
	// tiers together, and the partition does not apply it.
	Tier config.Tier
	// UncleanElection is unclean.leader.election.enable, which allows the loss of committed records.
	UncleanElection bool
	Schemas         config.SchemaValidation  // whether the schema IDs of produced records are checked
	Mirror          *metadata.TopicMirror    // nil unless a mirror has created the topic
	Restoration     *staterecord.Restoration // nil unless the topic was deleted and restored
	// Queues are the share groups whose unfinished records retention.ms must not delete.
	Queues []string
	// UndeleteRetention is how long the topic's deleted records are set aside; 0 if they are not.
	UndeleteRetention time.Duration
	// UndeleteProducer is nil unless an undelete is copying records into the topic with this producer.
	UndeleteProducer *ident.ProducerID
}

// localRetention returns local.retention.ms and local.retention.bytes. It deletes only local
// copies, so a segment with a timestamp in the future may expire by the time of its last append
// (IgnoreFuture).
func (s *Settings) localRetention() commitlog.Retention {
	return commitlog.Retention{Ms: s.Tier.LocalRetentionMs, Bytes: s.Tier.LocalRetentionBytes, IgnoreFuture: true}
}

// ThrottledReplicas is a set of partitions of one topic. The nil value is empty.
type ThrottledReplicas func(partition int32) bool

// Contains reports whether the partition is in the set.
func (t ThrottledReplicas) Contains(partition int32) bool { return t != nil && t(partition) }

// durable reports whether each append must be synced before it is acknowledged or readable.
func (s *Settings) durable() bool { return s.FlushMessages <= 1 }

// flushInterval returns the longest time that a record may stay unsynced. Unlike in Kafka, flush.ms
// can only shorten it, which bounds what an idle broker loses in a power loss.
func (s *Settings) flushInterval() time.Duration {
	return time.Duration(min(s.FlushMs, flushIntervalMax.Milliseconds())) * time.Millisecond
}
