package staterecord

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
)

// MirrorSnapshot sets the snapshot of a mirror, which copies topics from another cluster. A
// snapshot is a set of offsets at which no transaction is copied only in part, and a consistent
// failover truncates the topics to it. The TopicSnapshot and GroupSnapshot records in the same entry
// of the metadata log hold the offsets that differ from those of the previous snapshot.
type MirrorSnapshot struct {
	Mirror string `json:"mirror"`
	// Number counts the snapshots of the mirror from 1, and identifies this one. It is 0 in one
	// that was stored as an UnnumberedSnapshot.
	Number  int64 `json:"number"`
	TakenMs int64 `json:"takenMs"` // in Unix milliseconds
	// Provisional means that no failover may use this snapshot. Some topic had no earlier snapshot,
	// so nothing has kept compaction or uploads to tiered storage from passing its offsets, and it
	// may be impossible to truncate to them. This snapshot only holds both back, so that the next
	// snapshot is usable.
	Provisional bool `json:"provisional,omitempty"`
	// Topics leaves out a topic that joins a mirror with a usable snapshot, until its second snapshot.
	Topics []string `json:"topics"`
	// Damage says why a failover to the snapshot has turned out not to be consistent, or is empty.
	Damage string `json:"damage,omitempty"`
}

// Type is MirrorSnapshotType.
func (*MirrorSnapshot) Type() Type { return MirrorSnapshotType }

func (s *MirrorSnapshot) fields(c *codec) {
	c.string(&s.Mirror)
	int64Field(c, &s.Number)
	int64Field(c, &s.TakenMs)
	c.bool(&s.Provisional)
	array(c, &s.Topics, 1 /* minBytes */, c.string)
	c.string(&s.Damage)
	c.tags()
}

// GroupSnapshot sets a group's part of a MirrorSnapshot, or removes it if there are no offsets.
type GroupSnapshot struct {
	Mirror  string       `json:"-"` // is set only in the metadata
	Group   string       `json:"group"`
	IsQueue bool         `json:"isQueue,omitempty"` // the offsets are the start offsets of a share group
	Offsets GroupOffsets `json:"offsets"`
}

// Type is GroupSnapshotType.
func (*GroupSnapshot) Type() Type { return GroupSnapshotType }

func (s *GroupSnapshot) fields(c *codec) {
	c.string(&s.Mirror)
	c.string(&s.Group)
	c.bool(&s.IsQueue)
	c.groupOffsets(&s.Offsets)
	c.tags()
}

// TopicSnapshot sets or removes a topic's part of a MirrorSnapshot.
type TopicSnapshot struct {
	TopicID ident.TopicID `json:"topicId"`
	// Partitions lacks those that are newer than the snapshot. They count as empty.
	Partitions []PartitionSnapshot `json:"partitions"`
	Remove     bool                `json:"-"`
}

// PartitionSnapshot holds the offsets of a partition in a snapshot.
type PartitionSnapshot struct {
	Start  moldau.Offset `json:"start"`
	Stable moldau.Offset `json:"stable"` // the last stable offset
	End    moldau.Offset `json:"end"`    // the high watermark
	// Epoch is the partition's leader epoch in the source cluster. In the metadata log, it is the
	// leader epoch that the local partition had when the snapshot was committed.
	Epoch ident.LeaderEpoch `json:"epoch"`
	// FailoverEpoch is 0 until a failover to the snapshot, and then the first leader epoch after it.
	// From then on, no record of an earlier epoch at or above End belongs to the partition.
	FailoverEpoch ident.LeaderEpoch `json:"-"`
}

// Type is TopicSnapshotType.
func (*TopicSnapshot) Type() Type { return TopicSnapshotType }

func (s *TopicSnapshot) fields(c *codec) {
	c.uuid(&s.TopicID)
	array(c, &s.Partitions, 33 /* minBytes */, func(p *PartitionSnapshot) {
		int64Field(c, &p.Start)
		int64Field(c, &p.Stable)
		int64Field(c, &p.End)
		int32Field(c, &p.Epoch)
		int32Field(c, &p.FailoverEpoch)
		c.tags()
	})
	c.bool(&s.Remove)
	c.tags()
}
