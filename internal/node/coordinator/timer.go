package coordinator

import (
	"fmt"
	"time"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/env"
)

// wakeupTimer wakes a loop at or before its earliest deadline. It is only ever moved earlier, and a
// postponed deadline causes a harmless early wakeup. A typical command therefore neither resets a
// timer nor inspects other shards, the state machines of the loop's other partitions.
type wakeupTimer struct {
	clock env.Clock // shows the cluster's time, the median of the nodes' clocks, as loop.now does
	fire  func()
	timer env.Timer // nil if not set
	at    time.Time
}

// fireBy ensures that the timer fires no later than at.
func (t *wakeupTimer) fireBy(at time.Time) {
	if t.timer != nil && !at.Before(t.at) {
		return
	}
	t.stop()
	t.at = at
	t.timer = t.clock.AfterFunc(min(at.Sub(t.clock.Now()), sleepMax), t.fire)
}

// sleepMax limits how late a deadline read from a log is noticed if the wall clock jumps forward.
const sleepMax = time.Minute

// clockStepMax is the largest step back of the clock that may delay the deadlines.
const clockStepMax = 30 * time.Second

// reloadIfClockWentBack reloads the shards if the cluster's time has gone back, as when the other
// nodes' clocks correct one that was ahead. Their sessions and timeouts would otherwise last until
// the clock has reached that time again.
func (l *loop[M, R]) reloadIfClockWentBack() {
	now := l.now()
	step := l.lastRound.Sub(now)
	l.lastRound = now
	if step <= clockStepMax {
		return
	}
	for _, s := range l.sortedShards() {
		l.reload(s, fmt.Errorf("the cluster's time went back by %v", step.Round(time.Second)))
	}
}

func (t *wakeupTimer) stop() {
	if t.timer != nil {
		t.timer.Stop()
		t.timer = nil
	}
}

// scheduleWakeup ensures that the loop wakes up by the shard's deadline.
func (l *loop[M, R]) scheduleWakeup(s *shard[M, R]) {
	if at, ok := s.deadline(); ok {
		l.timer.fireBy(at)
	}
}

// ticksMax limits the Tick calls per machine and round, so that one machine cannot starve the
// others.
const ticksMax = 1000

// tick runs when the timer fires. It processes the deadlines that have passed and sets the timer
// again.
func (l *loop[M, R]) tick() {
	l.timer.stop()
	now := l.now()
	l.expireDeferred(now) // the commands that have waited too long for a load
	for _, s := range l.sortedShards() {
		if at, ok := s.deadline(); !ok || now.Before(at) {
			l.scheduleWakeup(s)
			continue
		}
		// The loop flushes a dirty shard at the end of this round of jobs.
		l.markDirty(s)
		if s.isStalled() { // its partition has rejected appends, and the next attempt is due
			l.retryStalled(s)
			continue
		}
		l.expireReplies(s, now) // those whose records were not committed in time
		for n := 0; n < ticksMax && s.needsTick(now) && l.checkAppendable(s); n++ {
			l.applyOutput(s, rsm.NoTicket, s.machine.Tick(now)) // no client waits for this output
		}
	}
}
