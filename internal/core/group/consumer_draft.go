package group

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/schema"
)

// draft is a group of consumers as it is becoming in a turn. What a command notes is a record, and is replayed to a copy of the
// group at once, so that the rest of the command goes on from there.
type draft struct {
	*turn
	c   *consumers
	own bool // c is a copy
}

func (t *turn) draft() *draft {
	if t.consumers == nil {
		return &draft{t, newConsumers(), true}
	}
	return &draft{t, t.consumers, false}
}

// note notes a record; a nil value forgets what there is.
func (d *draft) note(kind schema.GroupKind, name string, v schema.GroupValue) {
	if !d.own {
		d.c, d.own = d.c.clone(), true
	}
	r := &Kept{ID: d.id, Kind: kind, Name: name, Value: v}
	d.record(r)
	d.c.replay(r)
	d.becomes = d.c
}

// refusal is why a request is not done: a code, and a text for people.
type refusal struct {
	code moldau.Code
	text string
}

func refuse(code moldau.Code, format string, args ...any) *refusal {
	return &refusal{code, fmt.Sprintf(format, args...)}
}

// informed reports whether the machine knows the cluster. After a load it does not before somebody asks for something.
func (t *turn) informed() bool { return t.cluster.Offset() >= 0 }

// renew begins the next epoch of the group where it has to: what members are to have is reckoned anew then. All epochs begin here.
// changed: somebody came, went, or subscribes to something else.
func (d *draft) renew(changed bool) {
	hash := d.c.topicsHash
	if d.informed() && (changed || d.looked != d.cluster.Offset()) {
		topics, _ := d.c.subscribed()
		hash = hashTopics(d.cluster, topics)
		d.looked = d.cluster.Offset()
	}
	if !changed && hash == d.c.topicsHash {
		return
	}
	d.note(schema.ConsumerGroupKind, "", &schema.ConsumerGroup{Epoch: d.c.epoch + 1, TopicsHash: hash})
	if d.c.outdated {
		d.note(schema.SubscribedTopicsKind, "", nil)
	}
}

// part takes out members that leave or are given up. Where only members are left that speak the classic protocol, the group
// becomes a classic one (G-29).
func (d *draft) part(leaving []*consumer) {
	for _, m := range leaving {
		d.remove(m)
	}
	if d.becomesClassic() {
		d.toClassic()
		return
	}
	d.renew(true)
	if len(d.c.members) == 0 {
		d.since = d.now
		d.note(schema.TargetEpochKind, "", &schema.TargetEpoch{Epoch: d.c.epoch, MadeAt: d.c.target.MadeAt}) // nobody is to have anything
	}
}

// remove takes out a member and the expression that nobody else subscribes by.
func (d *draft) remove(m *consumer) {
	d.removeRecords(m)
	d.dropExpression(deref(m.Expression))
}

// removeRecords writes the tombstones of a member.
func (d *draft) removeRecords(m *consumer) {
	d.note(schema.CurrentAssignmentKind, m.id, nil)
	d.note(schema.TargetAssignmentKind, m.id, nil)
	d.note(schema.ConsumerMemberKind, m.id, nil)
}

// dropExpression forgets an expression that nobody subscribes by any more.
func (d *draft) dropExpression(expression string) {
	if d.c.expressions[expression] != nil && !d.c.hasRegexSubscriber(expression) {
		d.note(schema.RegularExpressionKind, expression, nil)
	}
}

// drop forgets all of the group but its offsets.
func (d *draft) drop() {
	for _, m := range d.c.sorted() {
		d.remove(m)
	}
	if d.c.outdated {
		d.note(schema.SubscribedTopicsKind, "", nil)
	}
	d.note(schema.TargetEpochKind, "", nil)
	d.note(schema.ConsumerGroupKind, "", nil)
}
