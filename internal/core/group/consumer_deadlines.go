package group

import (
	"slices"
	"time"
)

// memberDeadlines holds the timeouts of a consumer group member. The member is removed when any of
// them passes; a zero time is unset. Deadlines are not persisted and restart after a load.
type memberDeadlines struct {
	session time.Time // for the next heartbeat
	revoke  time.Time // for acknowledging a revocation
	join    time.Time // for a classic member to rejoin
	sync    time.Time // for a classic member to send SyncGroup
}

// updateDeadlines applies change to a member's deadlines and lowers earliestDeadline if necessary.
func (g *group) updateDeadlines(id string, change func(*memberDeadlines)) {
	if g.deadlines == nil {
		g.deadlines = map[string]*memberDeadlines{}
	}
	p := g.deadlines[id]
	if p == nil {
		p = &memberDeadlines{}
		g.deadlines[id] = p
	}
	change(p)
	if end := p.earliest(); !end.IsZero() && (g.earliestDeadline.IsZero() || end.Before(g.earliestDeadline)) {
		g.earliestDeadline = end
	}
}

// earliest returns the first deadline that is set, or the zero time.
func (d *memberDeadlines) earliest() (end time.Time) {
	for _, t := range [...]time.Time{d.session, d.revoke, d.join, d.sync} {
		if !t.IsZero() && (end.IsZero() || t.Before(end)) {
			end = t
		}
	}
	return end
}

// expireConsumers removes the members whose deadline has passed, and recomputes earliestDeadline.
func (op *groupOp) expireConsumers() {
	if op.earliestDeadline.IsZero() || op.now.Before(op.earliestDeadline) {
		return
	}
	op.earliestDeadline = time.Time{}
	var timedOut []*consumer
	op.expired = map[string]memberExpiry{}
	for id, p := range op.deadlines { // order does not matter: they are sorted below
		if end := p.earliest(); op.now.Before(end) {
			if op.earliestDeadline.IsZero() || end.Before(op.earliestDeadline) {
				op.earliestDeadline = end
			}
			continue
		}
		if m := op.consumerGroup.member(id); m != nil {
			timedOut = append(timedOut, m)
			op.expired[id] = memberExpiry{CauseRebalanceTimeout, op.now}
			if p.session.Equal(p.earliest()) {
				op.expired[id] = memberExpiry{CauseSessionTimeout, p.session.Add(-op.sessionTimeout(m))}
			}
		} else {
			delete(op.deadlines, id) // the member's record was never written
		}
	}
	slices.SortFunc(timedOut, compareConsumers)
	if len(timedOut) > 0 {
		op.consumerOp().removeMembers(timedOut)
	}
}

func (op *groupOp) sessionTimeout(m *consumer) time.Duration {
	if m.isClassic() {
		return millis(m.Classic.SessionTimeoutMs)
	}
	return op.groupConfig().SessionTimeout
}
