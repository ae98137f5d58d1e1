package group

import (
	"slices"
	"time"
)

// memberDeadlines is until when the group waits for one of its consumers. It is not written down: after a load it begins anew.
type memberDeadlines struct {
	session time.Time // then it is given up, unless it is heard of
	revoke  time.Time // then it is to have given up its partitions; zero: it has none to give up
	join    time.Time // then it is to have joined again, if it speaks the classic protocol; zero: it need not
	sync    time.Time // and to have asked for its assignment
}

// updateDeadlines changes the patience with a member.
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

// earliest is the earliest time at which it ends.
func (p *memberDeadlines) earliest() (end time.Time) {
	for _, t := range [...]time.Time{p.session, p.revoke, p.join, p.sync} {
		if !t.IsZero() && (end.IsZero() || t.Before(end)) {
			end = t
		}
	}
	return end
}

// expireConsumers gives up those whose time is over.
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
			delete(t.deadlines, id) // the log never took its record
		}
	}
	slices.SortFunc(timedOut, compareConsumers)
	if len(timedOut) > 0 {
		t.consumerOp().removeMembers(timedOut)
	}
}

// sessionTimeout is how long a member may not be heard of.
func (t *groupOp) sessionTimeout(m *consumer) time.Duration {
	if m.isClassic() {
		return millis(m.Classic.SessionTimeoutMs)
	}
	return t.groupConfig().SessionTimeout
}
