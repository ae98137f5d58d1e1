package group

import (
	"slices"
	"time"

	"github.com/moldau/moldau/internal/core/rsm"
)

// lookupsMax is how many lookups a machine remembers. Those that it forgets are not waited for.
const lookupsMax = 256

// lookup is a client that has asked who coordinates a group, and has not come to it yet.
type lookup struct {
	group string
	at    time.Time
}

// lookups are in the order of their times. They are not part of a group: to ask for one does not
// make it.
type lookups []lookup

// LookedUp tells that a client has asked for the coordinator of a group, which is the first that is
// seen of a new member. The reply is an empty struct.
func (s *Groups) LookedUp(now time.Time, to rsm.Ticket, id string) Output {
	if s.lookups.expire(now); len(s.lookups) < lookupsMax {
		s.lookups = append(s.lookups, lookup{id, now})
	}
	return Output{After: noOffset, Replies: []rsm.Reply{{To: to, Response: struct{}{}}}}
}

// expire forgets clients that have not come within holdMax: they wanted something else.
func (l *lookups) expire(now time.Time) {
	*l = slices.DeleteFunc(*l, func(x lookup) bool { return now.Sub(x.at) >= assignmentDelayMax })
}

// find returns the place of the first client that may be on its way to a group, or -1.
func (l *lookups) find(now time.Time, group string) int {
	l.expire(now)
	return slices.IndexFunc(*l, func(x lookup) bool { return x.group == group })
}

// arrive notes that one has come.
func (l *lookups) arrive(now time.Time, group string) {
	if i := l.find(now, group); i >= 0 {
		*l = slices.Delete(*l, i, i+1)
	}
}
