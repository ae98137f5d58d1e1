package staterecord

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Mirror creates, replaces or removes a mirror, which copies topics from another cluster, the
// source.
type Mirror struct {
	Name            string
	SourceClusterID string
	// ProducerMask is XORed with the producer ID of each copied batch, so that copied IDs differ
	// from local ones. It is random and never changes.
	ProducerMask int64
	// Topics and Groups are regular expressions for whole names in the source.
	Topics, Groups []string
	Remove         bool
	// TaskEpoch fences the mirror's task: the cluster rejects its writes of earlier epochs (docs/internals/mirrors.md).
	TaskEpoch int64
	// HasMoldauSource is set once the source is known to be a Moldau cluster, which takes snapshots.
	HasMoldauSource bool
}

// Type is MirrorType.
func (*Mirror) Type() Type { return MirrorType }

func (m *Mirror) fields(c *codec) {
	c.string(&m.Name)
	c.string(&m.SourceClusterID)
	int64Field(c, &m.ProducerMask)
	array(c, &m.Topics, 1 /* minBytes */, c.string)
	array(c, &m.Groups, 1 /* minBytes */, c.string)
	c.bool(&m.Remove)
	c.tags(
		tag{0, m.TaskEpoch != 0, func(c *codec) { int64Field(c, &m.TaskEpoch) }},
		tag{1, m.HasMoldauSource, func(c *codec) { c.bool(&m.HasMoldauSource) }},
	)
}

// MirrorState says who may append to a topic that a mirror has created.
type MirrorState string

// The states, in the order in which a topic passes them.
const (
	Mirroring MirrorState = "mirroring" // only the mirror appends
	Promoting MirrorState = "promoting" // neither the mirror nor clients append
	Promoted  MirrorState = "promoted"  // only clients append
)

// MirrorTopic sets a topic's relation to its source.
type MirrorTopic struct {
	TopicID       ident.TopicID
	Mirror        string        // empty once the mirror is deleted
	SourceTopicID ident.TopicID // zero if the source has no topic IDs
	State         MirrorState
	// Failover means that the topic becomes writable without waiting for the source. The leaders
	// abort the open transactions, so the topic cannot return to Mirroring.
	Failover  bool
	ChangedMs int64  // when State was set, in Unix milliseconds
	Stopped   string // why no partition is copied any more, or empty
	// CommonEnds has, by partition, where the logs of both clusters ended at the last promotion in
	// either. It is nil before the first one, and after a failover.
	CommonEnds []CommonEnd
	// Reversals counts how often the direction of the copying has changed. If two topics name each
	// other as their source, the one with the higher count has copied last.
	Reversals int32
	// Expires is set once the source can no longer restore the topic, which it has deleted. The copy
	// then applies its own retention.
	Expires bool
}

// CommonEnd is the offset from which a mirror in the other direction can continue after a promotion.
type CommonEnd struct {
	Offset moldau.Offset `json:"offset"`
	// Epoch is the leader epoch in which the partition became writable, in the promoted cluster.
	Epoch ident.LeaderEpoch `json:"epoch"`
}

// Type is MirrorTopicType.
func (*MirrorTopic) Type() Type { return MirrorTopicType }

func (t *MirrorTopic) fields(c *codec) {
	c.uuid(&t.TopicID)
	c.string(&t.Mirror)
	c.uuid(&t.SourceTopicID)
	c.string((*string)(&t.State))
	c.bool(&t.Failover)
	int64Field(c, &t.ChangedMs)
	c.string(&t.Stopped)
	commonEnds := func(c *codec) {
		array(c, &t.CommonEnds, 12 /* minBytes */, func(end *CommonEnd) {
			int64Field(c, &end.Offset)
			int32Field(c, &end.Epoch)
		})
	}
	c.tags(
		tag{0, len(t.CommonEnds) > 0, commonEnds},
		tag{1, t.Reversals != 0, func(c *codec) { int32Field(c, &t.Reversals) }},
		tag{2, t.Expires, func(c *codec) { c.bool(&t.Expires) }},
	)
}

// MirrorPartition sets what a new leader must know about the copy of a partition.
type MirrorPartition struct {
	TopicID   ident.TopicID
	Partition int32
	Stopped   string        // why the partition is not copied any more, or empty
	Skipped   []OffsetRange // the latest offsets that the source deleted before they were copied
	// NextSourceEpoch is 1 more than the highest leader epoch in which the source has served copied
	// records. It is kept only for compacted topics, and is 0 if unknown.
	NextSourceEpoch ident.LeaderEpoch
	// CheckpointMs is a time at which a copy that reaches CheckpointEnd lacked none of the source's
	// tombstones. The source keeps later ones for delete.retention.ms, so a leader that continues
	// the copy within that time misses none. It is kept only for compacted topics, and is 0 if
	// unknown.
	CheckpointMs  int64
	CheckpointEnd moldau.Offset
}

// OffsetRange is the offsets from Start to End, exclusive.
type OffsetRange struct {
	Start moldau.Offset `json:"start"`
	End   moldau.Offset `json:"end"`
}

func (r OffsetRange) String() string { return fmt.Sprintf("%d to %d", r.Start, r.End-1) }

// Type is MirrorPartitionType.
func (*MirrorPartition) Type() Type { return MirrorPartitionType }

func (p *MirrorPartition) fields(c *codec) {
	c.uuid(&p.TopicID)
	int32Field(c, &p.Partition)
	c.string(&p.Stopped)
	array(c, &p.Skipped, 16 /* minBytes */, func(r *OffsetRange) {
		int64Field(c, &r.Start)
		int64Field(c, &r.End)
	})
	int32Field(c, &p.NextSourceEpoch)
	// The checkpoint is tagged field 0, which is written only if it is set.
	c.tags(tag{0, p.CheckpointMs != 0, func(c *codec) {
		int64Field(c, &p.CheckpointMs)
		int64Field(c, &p.CheckpointEnd)
	}})
}
