package partition

import (
	"slices"

	"github.com/moldau/moldau"
)

// waiter is a pending append, which completes when replication passes it.
type waiter struct {
	end    moldau.Offset // required high watermark, or with acks=1 the offset that the disk or a follower must reach
	Waiter               // the caller's receiver of the outcome
	index  int           // chosen by the caller to tell its appends apart, and passed back to the Waiter
}

// waitlist holds a partition's waiters in ascending order of end. Waiters arrive in this order,
// except for duplicate batches, which wait for an earlier offset.
type waitlist struct{ queue []waiter }

func (wl *waitlist) add(w waiter) {
	wl.queue = append(wl.queue, w)
	for i := len(wl.queue) - 1; i > 0 && wl.queue[i-1].end > w.end; i-- {
		wl.queue[i-1], wl.queue[i] = wl.queue[i], wl.queue[i-1]
	}
}

// popUpTo removes and returns the waiters whose end is at most offset.
func (wl *waitlist) popUpTo(offset moldau.Offset) []waiter {
	n := 0
	for n < len(wl.queue) && wl.queue[n].end <= offset {
		n++
	}
	if n == 0 {
		return nil
	}
	done := wl.queue[:n:n]
	wl.queue = wl.queue[n:]
	if len(wl.queue) == 0 {
		wl.queue = nil
	}
	return done
}

// popAll removes and returns all waiters.
func (wl *waitlist) popAll() []waiter {
	all := wl.queue
	wl.queue = nil
	return all
}

// popWaitersLocked removes and returns all pending appends.
func (p *Partition) popWaitersLocked() []waiter {
	return slices.Concat(p.mu.waiting.popAll(), p.mu.syncing.popAll(), p.mu.delayed.popAll())
}
