package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// An offset is stored with the ID of its topic, and belongs to a deleted topic if the metadata has
// no topic of that name and ID. A coordinator therefore needs no history: it may have been down, or
// not yet elected, when the topic was deleted and created again. Such an offset is not returned.
// It is removed with a tombstone once its topic can no longer be restored.
//
// The key of a record has only the topic's name. So a commit in a new topic of that name carries the
// offsets that it replaces in its value, and a restore needs to write nothing (docs/internals/set-aside.md).
//
// Records before version 4 have no topic ID. Their offsets are taken to belong to the topic that
// has the name when they are replayed or loaded.

// OnTopicsDeleted installs an image in which topics were deleted, and schedules the deletion of
// their offsets. Subsequent ticks delete them one group at a time. The reply is errcode.None.
func (gs *Groups) OnTopicsDeleted(now time.Time, to rsm.Ticket, im *metadata.Image) Output {
	gs.OnMetadataUpdate(now, im)
	gs.scheduleTopicCleanup(now)
	// The reply waits for no record to be committed.
	return Output{After: noOffset, Replies: []rsm.Reply{{To: to, Response: errcode.None}}}
}

// scheduleTopicCleanup makes each group that has offsets of deleted topics delete them on its next
// tick.
func (gs *Groups) scheduleTopicCleanup(now time.Time) {
	for _, g := range gs.sorted() {
		if g.lagsBehindTopics(gs.cluster) {
			g.sweepAt = now
			gs.timers.Schedule(g)
		}
	}
}

// adoptTopics gives the loaded offsets what their records lack, from the current image.
func (gs *Groups) adoptTopics() {
	adopt := func(list map[moldau.TopicPartition]Offset) {
		for tp, o := range list { // order does not matter: offsets are independent
			o.adoptTopic(gs.cluster, tp.Topic)
			list[tp] = o
		}
	}
	for _, g := range gs.byID { // order does not matter: groups are independent
		adopt(g.offsets.byPartition)
		for _, list := range g.offsets.pending { // order does not matter: producers are independent
			adopt(list)
		}
	}
}

// adoptTopic sets the topic ID and the partition count from im if they are unknown.
func (o *Offset) adoptTopic(im *metadata.Image, name string) {
	if o.topic.IsZero() {
		if t := im.Topic(name); t != nil {
			o.topic = t.ID
			o.isAdopted = true
		}
	}
	if o.firstCount == 0 {
		o.firstCount = partitionCountOf(im.TopicByID(o.topic))
		o.isAdopted = o.isAdopted || o.canStoreCount()
	}
}

// current returns the offset in the topic that has the name of tp now, if o has one. im cannot lag
// behind the offset: a coordinator's first image includes its election, and so every topic that its
// predecessors knew.
func (o Offset) current(im *metadata.Image, tp moldau.TopicPartition) (_ Offset, ok bool) {
	if im.Offset() == noOffset { // the image is empty after a load
		return o, true
	}
	t := im.Topic(tp.Topic)
	for c := &o; c != nil && t != nil; c = c.earlier() {
		if c.topic == t.ID {
			return c.within(t.Restoration, tp.Partition), true
		}
	}
	return Offset{}, false
}

// within moves o back to the end of a partition that was restored without its last records. The group
// would otherwise skip the new records at those offsets. r may be nil.
func (o Offset) within(r *staterecord.Restoration, partition int32) Offset {
	if r == nil {
		return o
	}
	for _, t := range r.Truncations {
		if t.Partition == partition && o.Next > t.End && o.CommitMs < t.RestoredMs {
			o.Next, o.Epoch = t.End, ident.NoEpoch
		}
	}
	return o
}

// earlierOffsetsMax limits the offsets of deleted topics in one record.
const earlierOffsetsMax = 8

// restorable returns the offsets in o whose topics are deleted and can be restored, newest first.
func (o Offset) restorable(im *metadata.Image) (list []Offset) {
	for c := &o; c != nil; c = c.earlier() {
		if im.DeletedTopic(c.topic) != nil {
			list = append(list, *c)
		}
	}
	if len(list) > earlierOffsetsMax { // the first and the last deletions are the likeliest mistakes
		list = slices.Delete(list, earlierOffsetsMax/2, len(list)-earlierOffsetsMax/2)
	}
	return list
}

// nestOffsets stores list in v.
func nestOffsets(v *kmsg.OffsetCommitValue, list []Offset) {
	if len(list) > 0 {
		inner := list[0].value()
		nestOffsets(inner, list[1:])
		v.UnknownTags.Set(earlierOffsetTag, inner.AppendTo(nil))
	}
}

func (o Offset) value() *kmsg.OffsetCommitValue {
	v := &kmsg.OffsetCommitValue{
		Version:         offsetValueVersion,
		TopicID:         o.topic,
		Offset:          int64(o.Next),
		LeaderEpoch:     int32(o.Epoch),
		Metadata:        o.Metadata(),
		CommitTimestamp: o.CommitMs,
	}
	if o.isOverdue {
		v.UnknownTags.Set(overdueTag, []byte{1})
	}
	return v
}

// needsTopicID reports whether o must be written again with the ID of its deleted topic. The next load
// would otherwise give it to a new topic of that name.
func (o Offset) needsTopicID(im *metadata.Image) bool {
	return o.isAdopted && im.DeletedTopic(o.topic) != nil
}

// areAllHidden reports whether there are offsets, and all belong to deleted topics.
func (o *offsets) areAllHidden(im *metadata.Image) bool {
	for tp, c := range o.byPartition { // order does not matter: any will do
		if _, ok := c.current(im, tp); ok {
			return false
		}
	}
	return len(o.byPartition) > 0 && len(o.pending) == 0
}

// areOfDeletedTopic reports whether all committed and pending offsets of tp belong to topics that
// are deleted for good. A tombstone removes all of them, so it must wait while one is needed.
func (o *offsets) areOfDeletedTopic(im *metadata.Image, tp moldau.TopicPartition) bool {
	isLive := func(list map[moldau.TopicPartition]Offset) bool {
		c, ok := list[tp]
		_, isCurrent := c.current(im, tp)
		return ok && (isCurrent || len(c.restorable(im)) > 0)
	}
	for _, list := range o.pending { // order does not matter: any will do
		if isLive(list) {
			return false
		}
	}
	return !isLive(o.byPartition)
}

// lagsBehindTopics reports whether the group has offsets of a deleted topic, or is a share group
// that has not yet noted a deleted topic or an added partition.
func (g *group) lagsBehindTopics(im *metadata.Image) bool {
	return g.offsets.hasDeletedTopic(im) || g.hasOutdatedShares(im)
}

func (o *offsets) hasDeletedTopic(im *metadata.Image) bool {
	return slices.ContainsFunc(o.allPartitions(), func(tp moldau.TopicPartition) bool {
		return o.areOfDeletedTopic(im, tp) || o.byPartition[tp].needsTopicID(im) || o.needsCount(tp)
	})
}
