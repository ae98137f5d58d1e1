package coordinator

import (
	"errors"
	"slices"
	"time"
)

// deferredCommand is a command that arrived while its partition was loading.
type deferredCommand struct {
	partition int32
	deadline  time.Time // when it fails with ErrLoading
	*waiter
	retry func() // executes the command again
}

const (
	// deferTimeout is how long a command waits for a load. Most loads take milliseconds, whereas a
	// client that gets a loading error backs off for much longer or reports it to the application
	// (kafkajs). The timeout is short because the command blocks its connection.
	deferTimeout = time.Second
	deferredMax  = 10_000 // per loop
)

// deferOrFail defers a command if cause is ErrLoading and there is room. Otherwise it fails the
// command with cause.
func (l *loop[M, R]) deferOrFail(partition int32, w *waiter, cause error, retry func()) {
	if !errors.Is(cause, ErrLoading) || len(l.deferred) >= deferredMax {
		w.complete(nil, cause)
		return
	}
	l.deferred = append(l.deferred, deferredCommand{
		partition: partition,
		deadline:  l.now().Add(deferTimeout),
		waiter:    w,
		retry:     retry,
	})
	l.timer.fireBy(l.deferred[0].deadline)
}

// retryDeferred executes a partition's deferred commands. They fail if the load failed or the
// partition was resigned.
func (l *loop[M, R]) retryDeferred(partition int32) {
	var commands []deferredCommand
	l.deferred = slices.DeleteFunc(l.deferred, func(command deferredCommand) bool {
		if command.partition == partition {
			commands = append(commands, command)
		}
		return command.partition == partition
	})
	for _, command := range commands {
		if !command.completed.Load() { // skip canceled commands
			command.retry()
		}
	}
}

// expireDeferred fails the deferred commands whose deadline has passed.
func (l *loop[M, R]) expireDeferred(now time.Time) {
	for len(l.deferred) > 0 && !now.Before(l.deferred[0].deadline) {
		l.deferred[0].complete(nil, ErrLoading)
		l.deferred = slices.Delete(l.deferred, 0, 1)
	}
	if len(l.deferred) > 0 {
		l.timer.fireBy(l.deferred[0].deadline)
	}
}
