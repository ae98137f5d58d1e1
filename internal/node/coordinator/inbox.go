package coordinator

import (
	"fmt"
	"sync"

	"github.com/moldau/moldau/internal/core/rsm"
)

// inboxMax is how many commands may wait for one loop.
const inboxMax = 10_000

// inbox is what a loop has not yet looked at. It sees to it that there is one round at a time: each begins with take or enter, and ends with leave.
type inbox[M rsm.Machine[R], R rsm.Record] struct {
	wake chan struct{} // one slot

	mu struct {
		sync.Mutex
		jobs   []func(*loop[M, R])
		busy   bool // a round is under way
		closed bool
	}
}

func newInbox[M rsm.Machine[R], R rsm.Record]() *inbox[M, R] {
	return &inbox[M, R]{wake: make(chan struct{}, 1)}
}

// put adds a job of a client.
func (in *inbox[M, R]) put(job func(*loop[M, R])) error {
	in.mu.Lock()
	defer in.unlockAndWake()
	switch {
	case in.mu.closed:
		return ErrNotCoordinator
	case len(in.mu.jobs) >= inboxMax:
		return fmt.Errorf("%w: %d commands wait", ErrBusy, inboxMax)
	}
	in.mu.jobs = append(in.mu.jobs, job)
	return nil
}

// putInternal adds a job of our own, for which there is always room; false after the close.
func (in *inbox[M, R]) putInternal(job func(*loop[M, R])) bool {
	in.mu.Lock()
	defer in.unlockAndWake()
	if !in.mu.closed {
		in.mu.jobs = append(in.mu.jobs, job)
	}
	return !in.mu.closed
}

// beginRound waits until the loop's goroutine has something to do, and begins a round with it. It tells whether the inbox was closed.
// done is what it returned before, whose memory is used again.
func (in *inbox[M, R]) beginRound(previous []func(*loop[M, R])) (jobs []func(*loop[M, R]), closed bool) {
	clear(previous)
	in.mu.Lock()
	defer in.mu.Unlock()
	for !in.hasWorkLocked() {
		in.mu.Unlock()
		<-in.wake
		in.mu.Lock()
	}
	jobs, in.mu.jobs, in.mu.busy = in.mu.jobs, previous[:0], true
	return jobs, in.mu.closed
}

// enter begins a round on another goroutine than the loop's; false where that would have to wait, or would overtake something.
func (in *inbox[M, R]) enter() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.mu.busy || in.hasWorkLocked() {
		return false
	}
	in.mu.busy = true
	return true
}

// endRound ends a round.
func (in *inbox[M, R]) endRound() {
	in.mu.Lock()
	defer in.unlockAndWake()
	in.mu.busy = false
}

func (in *inbox[M, R]) close() {
	in.mu.Lock()
	defer in.unlockAndWake()
	in.mu.closed = true
}

func (in *inbox[M, R]) queueLength() int {
	in.mu.Lock()
	defer in.mu.Unlock()
	return len(in.mu.jobs)
}

// hasWorkLocked reports whether the loop's goroutine is to begin a round.
func (in *inbox[M, R]) hasWorkLocked() bool {
	return !in.mu.busy && (len(in.mu.jobs) > 0 || in.mu.closed)
}

// unlockAndWake ends a change, and wakes the loop's goroutine if it is due.
func (in *inbox[M, R]) unlockAndWake() {
	hasWork := in.hasWorkLocked()
	in.mu.Unlock()
	if hasWork {
		select {
		case in.wake <- struct{}{}:
		default:
		}
	}
}
