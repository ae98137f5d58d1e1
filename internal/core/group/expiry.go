package group

import (
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
)

// deleteExpiredOffsets writes tombstones for offsets that have expired or whose topic was deleted, and
// marks those that are kept past their retention. An empty group is deleted with its last offset.
func (op *groupOp) deleteExpiredOffsets() {
	ended := op.endedRetentions()
	expired := op.expiredOffsets(ended, op.overduePlan)
	op.overduePlan = nil
	all := op.offsets.allPartitions()
	remaining := len(all)
	for _, tp := range all {
		o := op.offsets.byPartition[tp]
		_, hasEnded := ended[tp]
		switch {
		case o.needsTopicID(op.cluster):
			op.writeOffset(tp, o)
		case expired[tp] || op.offsets.areOfDeletedTopic(op.cluster, tp):
			op.appendRecord(&OffsetCommitRecord{ID: op.id, Partition: tp})
			remaining--
		case hasEnded && !o.isOverdue:
			kept, _ := o.current(op.cluster, tp) // it is of no deleted topic
			kept.isOverdue = true
			op.writeOffset(tp, kept)
		case op.offsets.needsCount(tp):
			op.writeOffset(tp, o)
		}
	}
	// A client that was just issued a member ID is about to join, so its group must stay.
	if remaining == 0 && op.expiresWithLastOffset() && len(op.classicGroup.pendingMembers) == 0 {
		op.membership().writeTombstones(op)
	}
}

// endedRetentions returns the offsets whose retention has ended, with the time at which it did.
func (op *groupOp) endedRetentions() (ended map[moldau.TopicPartition]time.Time) {
	// A clock that is ahead must delete nothing, so other nodes must agree that now has passed.
	// Without a function to ask them, this node's clock is trusted.
	isConfirmed := op.otherClocksConfirm == nil || op.otherClocksConfirm(op.now)
	if !isConfirmed || op.cluster.IsBackupCopy() {
		return nil
	}
	expires := op.expiryFunc(op.cfg.OffsetRetention)
	for tp, o := range op.offsets.byPartition { // order does not matter: into a map
		at, canExpire := expires(tp, o)
		// An offset of a deleted topic expires with that topic.
		if !canExpire || op.now.Before(at) || len(o.restorable(op.cluster)) > 0 {
			continue
		}
		if ended == nil {
			ended = map[moldau.TopicPartition]time.Time{}
		}
		ended[tp] = at
	}
	return ended
}

// expiredOffsets returns those of the offsets with an ended retention that are not kept. plan may be nil.
func (op *groupOp) expiredOffsets(
	ended map[moldau.TopicPartition]time.Time, plan *OverduePlan,
) map[moldau.TopicPartition]bool {
	if len(ended) == 0 {
		return nil
	}
	expired := map[moldau.TopicPartition]bool{}
	for tp := range ended { // order does not matter: into a map
		o, ok := op.offsets.lookUp(op.cluster, tp)
		isChosen := !op.cfg.KeepsOverdueOffsets || !o.Expires().IsZero() // by the operator or the client
		if !ok || isChosen || o.Next < 0 || plan.drops(op.id, tp, o) {
			expired[tp] = true
		}
	}
	// Without its offset, an added partition would be read from its start again.
	added := op.offsets.addedPartitions(op.cluster, expired)
	maps.DeleteFunc(expired, func(tp moldau.TopicPartition, _ bool) bool { return added.contains(tp) })
	return expired
}

// topicUsage returns a function that reports whether the offsets of a topic are unused, and since
// when. A zero time means since their commit. emptied is when the last member left.
func (c *classicGroup) topicUsage(emptied time.Time) func(topic string) (since time.Time, unused bool) {
	subscribed, known := c.subscribedTopics()
	return func(topic string) (time.Time, bool) {
		switch {
		case c.protocolType == "": // the group never had a member
			return time.Time{}, true
		case c.state == Empty:
			return emptied, true
		}
		return time.Time{}, c.state == Stable && known && !slices.Contains(subscribed, topic)
	}
}

// expiryFunc returns a function that computes when an offset expires. That function returns false
// while the offset is in use (G-8).
func (g *group) expiryFunc(retention time.Duration) func(moldau.TopicPartition, Offset) (time.Time, bool) {
	usage := g.membership().topicUsage(g.emptySince)
	return func(tp moldau.TopicPartition, o Offset) (time.Time, bool) {
		if g.offsets.hasPending(tp) { // wait for the open transaction to end
			return time.Time{}, false
		}
		if expires := o.Expires(); !expires.IsZero() {
			return expires, true
		}
		since, unused := usage(tp.Topic)
		// Retention counts from the commit, or from when the topic became unused if that is later.
		return later(since, time.UnixMilli(o.CommitMs)).Add(retention), unused
	}
}

func later(a, b time.Time) time.Time {
	if a.Before(b) {
		return b
	}
	return a
}

// expiresWithLastOffset reports whether the group is empty and is deleted once it has no offsets.
func (g *group) expiresWithLastOffset() bool {
	m := g.membership()
	return m.groupState() == Empty && m.expiresWhenUnused()
}

// earliestExpiry returns the first time at which the retention of an offset ends, or the empty group
// itself can be deleted. It ignores the offsets that have already been kept.
func (g *group) earliestExpiry(cfg *config.Groups) (first time.Time, ok bool) {
	if !g.offsets.hasAny() && g.expiresWithLastOffset() {
		return g.emptySince, true
	}
	expires := g.expiryFunc(cfg.OffsetRetention)
	for tp, o := range g.offsets.byPartition { // order does not matter: this computes a minimum
		if o.isOverdue && cfg.KeepsOverdueOffsets {
			continue
		}
		if e, canExpire := expires(tp, o); canExpire && (!ok || e.Before(first)) {
			first, ok = e, true
		}
	}
	return first, ok
}
