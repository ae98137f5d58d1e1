package group

import (
	"fmt"

	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/schema"
)

// consumerOp is an operation on a consumer group. Each record that it writes is immediately
// replayed on c, a copy of the group, so later steps see the change. The group itself changes only
// when the runtime replays the records.
type consumerOp struct {
	*groupOp
	c      *consumerGroup
	cloned bool // c is private to this operation
}

func (t *groupOp) consumerOp() *consumerOp {
	if t.consumerGroup == nil {
		return &consumerOp{t, newConsumerGroup(), true}
	}
	return &consumerOp{t, t.consumerGroup, false}
}

// write adds a record to the output and applies it to d.c. A nil v writes a tombstone.
func (d *consumerOp) write(kind schema.GroupKind, name string, v schema.GroupValue) {
	if !d.cloned {
		d.c, d.cloned = d.c.clone(), true
	}
	r := &ConsumerGroupRecord{ID: d.id, Kind: kind, Name: name, Value: v}
	d.appendRecord(r)
	d.c.replay(r)
	d.updated = d.c
}

// rejection is the error code and message of a rejected request.
type rejection struct {
	code    errcode.Code
	message string
}

func rejectf(code errcode.Code, format string, args ...any) *rejection {
	return &rejection{code, fmt.Sprintf(format, args...)}
}

// hasMetadata reports whether a metadata image has been installed. After a load, the first image
// arrives with a request.
func (t *groupOp) hasMetadata() bool { return t.cluster.Offset() >= 0 }

// maybeBumpEpoch bumps the group epoch if the members or subscriptions changed, as the caller
// reports, or if the hash of the subscribed topics changed. It is the only place that increments
// the epoch. A bump makes the target assignment stale.
func (d *consumerOp) maybeBumpEpoch(changed bool) {
	hash := d.c.topicsHash
	if d.hasMetadata() && (changed || d.topicsHashedAt != d.cluster.Offset()) {
		topics, _ := d.c.subscribedTopics()
		hash = hashTopics(d.cluster, topics)
		d.topicsHashedAt = d.cluster.Offset()
	}
	if !changed && hash == d.c.topicsHash {
		return
	}
	d.write(schema.ConsumerGroupKind, "", &schema.ConsumerGroup{Epoch: d.c.epoch + 1, TopicsHash: hash})
	if d.c.hasLegacyTopics {
		d.write(schema.SubscribedTopicsKind, "", nil)
	}
}

// removeMembers removes members that left or timed out. If only classic members remain, the group
// may be downgraded (G-29).
func (d *consumerOp) removeMembers(leaving []*consumer) {
	for _, m := range leaving {
		d.removeMember(m)
	}
	if d.shouldDowngrade() {
		d.downgradeToClassic()
		return
	}
	d.maybeBumpEpoch(true)
	if len(d.c.members) == 0 {
		d.emptySince = d.now
		d.write(schema.TargetEpochKind, "", &schema.TargetEpoch{Epoch: d.c.epoch, ComputedAt: d.c.target.ComputedAt}) // an empty group needs no assignor run
	}
}

// removeMember removes m, and its regex if m was the last subscriber.
func (d *consumerOp) removeMember(m *consumer) {
	d.removeRecords(m)
	d.maybeDeleteRegex(deref(m.Expression))
}

// removeRecords writes the tombstones of a member.
func (d *consumerOp) removeRecords(m *consumer) {
	d.write(schema.CurrentAssignmentKind, m.id, nil)
	d.write(schema.TargetAssignmentKind, m.id, nil)
	d.write(schema.ConsumerMemberKind, m.id, nil)
}

// maybeDeleteRegex deletes the stored result of a regex that has no subscriber left.
func (d *consumerOp) maybeDeleteRegex(expression string) {
	if d.c.regexes[expression] != nil && !d.c.hasRegexSubscriber(expression) {
		d.write(schema.RegularExpressionKind, expression, nil)
	}
}

// deleteGroup writes tombstones for all of the group's records except its offsets.
func (d *consumerOp) deleteGroup() {
	for _, m := range d.c.sortedMembers() {
		d.removeMember(m)
	}
	if d.c.hasLegacyTopics {
		d.write(schema.SubscribedTopicsKind, "", nil)
	}
	d.write(schema.TargetEpochKind, "", nil)
	d.write(schema.ConsumerGroupKind, "", nil)
}
