package coordinator

import (
	"time"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/env"
)

// alarm wakes a loop when something is due, or before. As in rsm.Wakeups a deadline that moves away moves nothing, so that a command costs
// neither a timer nor a look at other machines than its own.
type alarm struct {
	clock env.Clock
	ring  func()
	timer env.Timer // nil: it is not set
	at    time.Time
}

// by has the alarm ring at that time at the latest.
func (a *alarm) by(at time.Time) {
	if a.timer != nil && !at.Before(a.at) {
		return
	}
	a.stop()
	a.at = at
	a.timer = a.clock.AfterFunc(min(at.Sub(a.clock.Now()), sleepMax), a.ring)
}

// sleepMax bounds how late a deadline is seen that was read from a log, where the time of day is set forward.
const sleepMax = time.Minute

func (a *alarm) stop() {
	if a.timer != nil {
		a.timer.Stop()
		a.timer = nil
	}
}

// expect sets the alarm for the deadline of a shard.
func (l *loop[M, R]) expect(s *shard[M, R]) {
	if at, ok := s.deadline(); ok {
		l.alarm.by(at)
	}
}

// ticksMax is how much that is due one machine does before others have their turn.
const ticksMax = 1000

// tick has the machines do what is due, when the alarm has rung, and sets it anew.
func (l *loop[M, R]) tick() {
	l.alarm.stop()
	now := l.now()
	l.refuseEarly(now)
	for _, s := range l.sorted() {
		switch {
		case !s.due(now):
			l.expect(s)
		case !s.again.IsZero():
			l.touch(s) // and the end of the round appends again
		case !s.takes():
			l.alarm.by(now.Add(refusedPause))
		default:
			l.touch(s)
			for n := 0; n < ticksMax && s.due(now) && s.takes(); n++ {
				l.take(s, rsm.NoTicket, s.machine.Tick(now))
			}
		}
	}
}
