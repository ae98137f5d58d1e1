package coordinator

import (
	"errors"
	"slices"
	"time"
)

// early is a command that came while its machine was loading.
type early struct {
	partition int32
	until     time.Time // then it is told ErrLoading
	*waiter
	again func() // gives it to the loop once more
}

const (
	// earlyWait is how long a command waits for its machine. Most are loaded in some milliseconds, and clients that are told to come again
	// do so late, or tell their users of an error (kafkajs). It is short, since a connection waits with it.
	earlyWait = time.Second
	earlyMax  = 10_000 // of them in a loop
)

// putOff has a command wait where its machine is loading, and else tells why it cannot be.
func (l *loop[M, R]) putOff(partition int32, w *waiter, why error, again func()) {
	if !errors.Is(why, ErrLoading) || len(l.early) >= earlyMax {
		w.tell(nil, why)
		return
	}
	l.early = append(l.early, early{partition, l.now().Add(earlyWait), w, again})
	l.alarm.by(l.early[0].until)
}

// takeEarly gives the machine of a partition what has waited for it, or where there is none tells that.
func (l *loop[M, R]) takeEarly(partition int32) {
	var mine []early
	l.early = slices.DeleteFunc(l.early, func(e early) bool {
		if e.partition == partition {
			mine = append(mine, e)
		}
		return e.partition == partition
	})
	for _, e := range mine {
		if !e.told.Load() { // who gave it is still there
			e.again()
		}
	}
}

// refuseEarly tells those who have waited for too long.
func (l *loop[M, R]) refuseEarly(now time.Time) {
	for len(l.early) > 0 && !now.Before(l.early[0].until) {
		l.early[0].tell(nil, ErrLoading)
		l.early = slices.Delete(l.early, 0, 1)
	}
	if len(l.early) > 0 {
		l.alarm.by(l.early[0].until)
	}
}
