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
func (p *memberDeadlines) earliest() (end time.Time) {
	for _, t := range [...]time.Time{p.session, p.revoke, p.join, p.sync} {
		if !t.IsZero() && (end.IsZero() || t.Before(end)) {
			end = t
		}
	}
	return end
}

// expireConsumers removes the members whose deadline has passed, and recomputes earliestDeadline.
func (t *groupOp) expireConsumers() {
	if t.earliestDeadline.IsZero() || t.now.Before(t.earliestDeadline) {
		return
	}
	t.earliestDeadline = time.Time{}
	var timedOut []*consumer
	t.expired = map[string]memberExpiry{}
	for id, p := range t.deadlines { // order does not matter: they are sorted below
		if end := p.earliest(); t.now.Before(end) {
			if t.earliestDeadline.IsZero() || end.Before(t.earliestDeadline) {
				t.earliestDeadline = end
			}
			continue
		}
		if m := t.consumerGroup.member(id); m != nil {
			timedOut = append(timedOut, m)
			t.expired[id] = memberExpiry{CauseRebalanceTimeout, t.now}
			if p.session.Equal(p.earliest()) {
				t.expired[id] = memberExpiry{CauseSessionTimeout, p.session.Add(-t.sessionTimeout(m))}
			}
		} else {
			delete(t.deadlines, id) // the member's record was never written
		}
	}
	slices.SortFunc(timedOut, compareConsumers)
	if len(timedOut) > 0 {
		t.consumerOp().removeMembers(timedOut)
	}
}

func (t *groupOp) sessionTimeout(m *consumer) time.Duration {
	if m.isClassic() {
		return millis(m.Classic.SessionTimeoutMs)
	}
	return t.groupConfig().SessionTimeout
}
