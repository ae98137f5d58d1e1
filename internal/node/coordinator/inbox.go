package coordinator

import (
	"fmt"
	"sync"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/env"
)

// inboxMax is the queue length at which a loop rejects client commands.
const inboxMax = 10_000

// inbox is the job queue of a loop, the goroutine that runs the state machines of several
// partitions. Any goroutine may add jobs; only the loop removes them.
type inbox[M rsm.Machine[R], R rsm.Record] struct {
	wake env.Signal

	mu struct {
		sync.Mutex
		jobs   []func(*loop[M, R])
		closed bool
	}
}

func newInbox[M rsm.Machine[R], R rsm.Record]() *inbox[M, R] {
	return &inbox[M, R]{wake: env.NewSignal()}
}

// put queues a client's job. It returns ErrBusy if the queue is full and ErrNotCoordinator if it is
// closed.
func (in *inbox[M, R]) put(job func(*loop[M, R])) error {
	in.mu.Lock()
	defer in.unlockAndWake()
	switch {
	case in.mu.closed:
		return ErrNotCoordinator
	case len(in.mu.jobs) >= inboxMax:
		return fmt.Errorf("%w: %d commands are queued", ErrBusy, inboxMax)
	}
	in.mu.jobs = append(in.mu.jobs, job)
	return nil
}

// putInternal queues a job regardless of inboxMax. It returns false if the inbox is closed.
func (in *inbox[M, R]) putInternal(job func(*loop[M, R])) bool {
	in.mu.Lock()
	defer in.unlockAndWake()
	if !in.mu.closed {
		in.mu.jobs = append(in.mu.jobs, job)
	}
	return !in.mu.closed
}

// drain blocks until there are jobs or the inbox is closed, and returns all queued jobs.
// reusable is the slice from the last call, or nil.
func (in *inbox[M, R]) drain(reusable []func(*loop[M, R])) (jobs []func(*loop[M, R]), closed bool) {
	clear(reusable)
	in.mu.Lock()
	defer in.mu.Unlock()
	for !in.hasWorkLocked() {
		in.mu.Unlock()
		<-in.wake
		in.mu.Lock()
	}
	jobs, in.mu.jobs = in.mu.jobs, reusable[:0]
	return jobs, in.mu.closed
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

// hasWorkLocked reports whether the loop's goroutine has jobs to run or must stop.
func (in *inbox[M, R]) hasWorkLocked() bool {
	return len(in.mu.jobs) > 0 || in.mu.closed
}

// unlockAndWake releases mu and wakes the loop's goroutine if it has work.
func (in *inbox[M, R]) unlockAndWake() {
	hasWork := in.hasWorkLocked()
	in.mu.Unlock()
	if hasWork {
		in.wake.Notify()
	}
}
