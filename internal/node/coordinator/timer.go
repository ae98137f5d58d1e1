package coordinator

import (
	"time"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/env"
)

// wakeupTimer wakes a loop when something is due, or before. As in rsm.DeadlineQueue a deadline that moves away moves nothing, so that a command costs
// neither a timer nor a look at other machines than its own.
type wakeupTimer struct {
	clock env.Clock
	fire  func()
	timer env.Timer // nil: it is not set
	at    time.Time
}

// fireBy has the alarm ring at that time at the latest.
func (a *wakeupTimer) fireBy(at time.Time) {
	if a.timer != nil && !at.Before(a.at) {
		return
	}
	a.stop()
	a.at = at
	a.timer = a.clock.AfterFunc(min(at.Sub(a.clock.Now()), sleepMax), a.fire)
}

// sleepMax bounds how late a deadline is seen that was read from a log, where the time of day is set forward.
const sleepMax = time.Minute

func (a *wakeupTimer) stop() {
	if a.timer != nil {
		a.timer.Stop()
		a.timer = nil
	}
}

// scheduleWakeup sets the alarm for the deadline of a shard.
func (l *loop[M, R]) scheduleWakeup(s *shard[M, R]) {
	if at, ok := s.deadline(); ok {
		l.alarm.fireBy(at)
	}
}

// ticksMax is how much that is due one machine does before others have their turn.
const ticksMax = 1000

// tick has the machines do what is due, when the alarm has rung, and sets it anew.
func (l *loop[M, R]) tick() {
	l.alarm.stop()
	now := l.now()
	l.expireDeferred(now)
	for _, s := range l.sortedShards() {
		switch {
		case !s.isDue(now):
			l.scheduleWakeup(s)
		case !s.retryAt.IsZero():
			l.markDirty(s) // and the end of the round appends again
		case !s.canAppend():
			l.alarm.fireBy(now.Add(appendRetryBackoff))
		default:
			l.markDirty(s)
			for n := 0; n < ticksMax && s.isDue(now) && s.canAppend(); n++ {
				l.applyOutput(s, rsm.NoTicket, s.machine.Tick(now))
			}
		}
	}
}
