package partition

import (
	"github.com/moldau/moldau"
)

// waiter is a pending append, which completes when the high watermark passes it.
type waiter struct {
	end moldau.Offset // required high watermark
	Waiter
	index int
}

// waitlist holds a partition's waiters in ascending order of end. Waiters arrive in this order,
// except for duplicate batches, which wait for an earlier offset.
type waitlist struct{ queue []waiter }

func (l *waitlist) add(w waiter) {
	l.queue = append(l.queue, w)
	for i := len(l.queue) - 1; i > 0 && l.queue[i-1].end > w.end; i-- {
		l.queue[i-1], l.queue[i] = l.queue[i], l.queue[i-1]
	}
}

// popCommitted removes and returns the waiters whose end is at most highWatermark.
func (l *waitlist) popCommitted(highWatermark moldau.Offset) []waiter {
	n := 0
	for n < len(l.queue) && l.queue[n].end <= highWatermark {
		n++
	}
	if n == 0 {
		return nil
	}
	done := l.queue[:n:n]
	if l.queue = l.queue[n:]; len(l.queue) == 0 {
		l.queue = nil
	}
	return done
}

// popAll removes and returns all waiters.
func (l *waitlist) popAll() []waiter {
	all := l.queue
	l.queue = nil
	return all
}
