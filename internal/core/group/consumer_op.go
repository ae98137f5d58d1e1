package group

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/schema"
)

// consumerOp is a group of consumers as it is becoming in a turn. What a command notes is a record, and is replayed to a copy of the
// group at once, so that the rest of the command goes on from there.
type consumerOp struct {
	*groupOp
	c      *consumerGroup
	cloned bool // c is a copy
}

func (t *groupOp) consumerOp() *consumerOp {
	if t.consumerGroup == nil {
		return &consumerOp{t, newConsumerGroup(), true}
	}
	return &consumerOp{t, t.consumerGroup, false}
}

// write notes a record; a nil value forgets what there is.
func (d *consumerOp) write(kind schema.GroupKind, name string, v schema.GroupValue) {
	if !d.cloned {
		d.c, d.cloned = d.c.clone(), true
	}
	r := &ConsumerGroupRecord{ID: d.id, Kind: kind, Name: name, Value: v}
	d.appendRecord(r)
	d.c.replay(r)
	d.updated = d.c
}

// rejection is why a request is not done: a code, and a text for people.
type rejection struct {
	code    moldau.Code
	message string
}

func rejectf(code moldau.Code, format string, args ...any) *rejection {
	return &rejection{code, fmt.Sprintf(format, args...)}
}

// hasMetadata reports whether the machine knows the cluster. After a load it does not before somebody asks for something.
func (t *groupOp) hasMetadata() bool { return t.cluster.Offset() >= 0 }

// maybeBumpEpoch begins the next epoch of the group where it has to: what members are to have is reckoned anew then. All epochs begin here.
// changed: somebody came, went, or subscribes to something else.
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

// removeMembers takes out members that leave or are given up. Where only members are left that speak the classic protocol, the group
// becomes a classic one (G-29).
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
		d.write(schema.TargetEpochKind, "", &schema.TargetEpoch{Epoch: d.c.epoch, ComputedAt: d.c.target.ComputedAt}) // nobody is to have anything
	}
}

// removeMember takes out a member and the expression that nobody else subscribes by.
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

// maybeDeleteRegex forgets an expression that nobody subscribes by any more.
func (d *consumerOp) maybeDeleteRegex(expression string) {
	if d.c.regexes[expression] != nil && !d.c.hasRegexSubscriber(expression) {
		d.write(schema.RegularExpressionKind, expression, nil)
	}
}

// deleteGroup forgets all of the group but its offsets.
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
