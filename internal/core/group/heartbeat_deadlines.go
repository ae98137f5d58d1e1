package group

import (
	"slices"
	"time"
)

// deadlineTable holds the deadlines of the members of a consumer, share or streams group. Deadlines
// are not persisted and restart after a load. A rejected request can leave an entry for an ID that
// is not a member, which is dropped when it expires. The zero value is empty.
type deadlineTable struct {
	byMember map[string]*memberDeadlines
	earliest time.Time // a lower bound of all deadlines; zero if there are none
}

// memberDeadlines holds the timeouts of one member. The member is removed when any of them passes;
// a zero time is unset. A member always has a session deadline.
type memberDeadlines struct {
	session time.Time // for the next heartbeat
	revoke  time.Time // for acknowledging a revocation
	join    time.Time // for a classic member to rejoin
	sync    time.Time // for a classic member to send SyncGroup
}

// earliest returns the first deadline that is set, or the zero time.
func (d *memberDeadlines) earliest() (first time.Time) {
	for _, deadline := range [...]time.Time{d.session, d.revoke, d.join, d.sync} {
		first = earlierDeadline(first, deadline)
	}
	return first
}

// earlierDeadline returns the earlier of two deadlines, ignoring one that is unset.
func earlierDeadline(a, b time.Time) time.Time {
	switch {
	case b.IsZero():
		return a
	case a.IsZero() || b.Before(a):
		return b
	}
	return a
}

// update applies change to a member's deadlines, adding the member if necessary.
func (t *deadlineTable) update(id string, change func(*memberDeadlines)) {
	if t.byMember == nil {
		t.byMember = map[string]*memberDeadlines{}
	}
	d := t.byMember[id]
	if d == nil {
		d = &memberDeadlines{}
		t.byMember[id] = d
	}
	change(d)
	t.earliest = earlierDeadline(t.earliest, d.earliest())
}

func (t *deadlineTable) remove(id string) { delete(t.byMember, id) }

func (t *deadlineTable) isEmpty() bool { return len(t.byMember) == 0 }

// collectExpired returns the sorted IDs of the members with a deadline that has passed, and
// recomputes earliest from the others. The expired entries stay until they are removed.
func (t *deadlineTable) collectExpired(now time.Time) (ids []string) {
	if t.earliest.IsZero() || now.Before(t.earliest) {
		return nil
	}
	t.earliest = time.Time{}
	for id, d := range t.byMember { // order does not matter: they are sorted below
		if first := d.earliest(); now.Before(first) {
			t.earliest = earlierDeadline(t.earliest, first)
		} else {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// memberExpiry holds why a member timed out, and since when its partitions have had no consumer.
// Both go into the group's history of rebalances.
type memberExpiry struct {
	cause Cause
	since time.Time
}

// expireHeartbeatMembers removes the members of a consumer, share or streams group
// (op.heartbeatGroup) whose deadline has passed.
func (op *groupOp) expireHeartbeatMembers() {
	var members []string
	for _, id := range op.deadlines.collectExpired(op.now) {
		if op.heartbeatGroup != nil && op.heartbeatGroup.hasMember(id) {
			members = append(members, id)
		} else {
			op.deadlines.remove(id) // the member's record was never written
		}
	}
	if len(members) == 0 {
		return
	}
	op.expired = map[string]memberExpiry{}
	for _, id := range members {
		op.expired[id] = op.expiryOf(id)
	}
	op.heartbeatGroup.removeExpired(op, members)
}

// expiryOf tells which of a member's deadlines has passed. All but the session's belong to a
// rebalance.
func (op *groupOp) expiryOf(id string) memberExpiry {
	d := op.deadlines.byMember[id]
	if !d.session.Equal(d.earliest()) {
		return memberExpiry{cause: CauseRebalanceTimeout, since: op.now}
	}
	lastHeartbeat := d.session.Add(-op.heartbeatGroup.sessionTimeout(op, id))
	return memberExpiry{cause: CauseSessionTimeout, since: lastHeartbeat}
}

// restartDeadlines gives the members of a group of any type new deadlines after a load.
func (op *groupOp) restartDeadlines() {
	for _, m := range op.classicGroup.members {
		m.renewSession(op.now)
	}
	if op.heartbeatGroup != nil {
		op.emptySince = op.now // in case it is empty; the real time is not persisted
		op.heartbeatGroup.restartDeadlines(op)
	}
}
