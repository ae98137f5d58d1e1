package group

import (
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// An offset is stored with the ID of its topic, and belongs to a deleted topic if the metadata has
// no topic of that name and ID. A coordinator therefore needs no history: it may have been down, or
// not yet elected, when the topic was deleted and created again. Such an offset is never returned,
// and is removed with a tombstone.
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

// adoptTopics gives the loaded offsets that have no topic ID the one from the current image.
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

// adoptTopic sets the topic ID from im if it is unknown.
func (o *Offset) adoptTopic(im *metadata.Image, name string) {
	if !o.topic.IsZero() {
		return
	}
	if t := im.Topic(name); t != nil {
		o.topic = t.ID
	}
}

// isOfDeletedTopic reports whether im shows that the offset's topic was deleted. im cannot lag
// behind the offset: a coordinator's first image includes its election, and so every topic that its
// predecessors knew.
func (o Offset) isOfDeletedTopic(im *metadata.Image, name string) bool {
	t := im.Topic(name)
	hasMetadata := im.Offset() != noOffset // the image is empty after a load
	return hasMetadata && (t == nil || t.ID != o.topic)
}

// areOfDeletedTopic reports whether all committed and pending offsets of tp belong to a deleted
// topic. A tombstone removes all of them, so it must wait while one belongs to the new topic.
func (o *offsets) areOfDeletedTopic(im *metadata.Image, tp moldau.TopicPartition) bool {
	isLive := func(list map[moldau.TopicPartition]Offset) bool {
		c, ok := list[tp]
		return ok && !c.isOfDeletedTopic(im, tp.Topic)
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
		return o.areOfDeletedTopic(im, tp)
	})
}
