package coordinator

import (
	"errors"
	"slices"
	"time"
)

// deferredCommand is a command that came while its machine was loading.
type deferredCommand struct {
	partition int32
	deadline  time.Time // then it is told ErrLoading
	*waiter
	retry func() // gives it to the loop once more
}

const (
	// deferTimeout is how long a command waits for its machine. Most are loaded in some milliseconds, and clients that are told to come again
	// do so late, or tell their users of an error (kafkajs). It is short, since a connection waits with it.
	deferTimeout = time.Second
	deferredMax  = 10_000 // of them in a loop
)

// deferOrFail has a command wait where its machine is loading, and else tells why it cannot be.
func (l *loop[M, R]) deferOrFail(partition int32, w *waiter, cause error, retry func()) {
	if !errors.Is(cause, ErrLoading) || len(l.deferred) >= deferredMax {
		w.complete(nil, cause)
		return
	}
	l.deferred = append(l.deferred, deferredCommand{partition, l.now().Add(deferTimeout), w, retry})
	l.alarm.fireBy(l.deferred[0].deadline)
}

// retryDeferred gives the machine of a partition what has waited for it, or where there is none tells that.
func (l *loop[M, R]) retryDeferred(partition int32) {
	var commands []deferredCommand
	l.deferred = slices.DeleteFunc(l.deferred, func(e deferredCommand) bool {
		if e.partition == partition {
			commands = append(commands, e)
		}
		return e.partition == partition
	})
	for _, e := range commands {
		if !e.completed.Load() { // who gave it is still there
			e.retry()
		}
	}
}

// expireDeferred tells those who have waited for too long.
func (l *loop[M, R]) expireDeferred(now time.Time) {
	for len(l.deferred) > 0 && !now.Before(l.deferred[0].deadline) {
		l.deferred[0].complete(nil, ErrLoading)
		l.deferred = slices.Delete(l.deferred, 0, 1)
	}
	if len(l.deferred) > 0 {
		l.alarm.fireBy(l.deferred[0].deadline)
	}
}
