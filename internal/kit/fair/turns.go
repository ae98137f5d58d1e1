package fair

import (
	"container/list"
	"context"
	"sync"
)

// Turns is a semaphore that serves the waiting owners in rotation, and the requests of one owner in
// order. The wait of an owner therefore does not depend on how many requests the others have queued.
// It is safe for concurrent use.
type Turns struct {
	mu struct {
		sync.Mutex
		free     int               // turns that nobody holds; 0 while anyone waits
		queues   map[string]*queue // by owner; none is empty
		rotation list.List         // of *queue; the first is served next
	}
}

type queue struct {
	owner   string
	waiters list.List     // of chan struct{}, which is closed to grant the turn
	place   *list.Element // in the rotation
}

// NewTurns returns a semaphore that grants n turns at a time.
func NewTurns(n int) *Turns {
	t := &Turns{}
	t.mu.free = n
	t.mu.queues = make(map[string]*queue)
	return t
}

// Acquire waits for a turn, or returns the error of ctx. The caller must call Release after a success.
func (t *Turns) Acquire(ctx context.Context, owner string) error {
	t.mu.Lock()
	if t.mu.free > 0 {
		t.mu.free--
		t.mu.Unlock()
		return nil
	}
	q := t.mu.queues[owner]
	if q == nil {
		q = &queue{owner: owner}
		q.place = t.mu.rotation.PushBack(q)
		t.mu.queues[owner] = q
	}
	granted := make(chan struct{})
	waiter := q.waiters.PushBack(granted)
	t.mu.Unlock()

	select {
	case <-granted:
		return nil
	case <-ctx.Done():
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	select {
	case <-granted: // the turn was granted meanwhile, so pass it on
		t.releaseLocked()
	default:
		t.dequeueLocked(q, waiter)
	}
	return ctx.Err()
}

// Release ends a turn.
func (t *Turns) Release() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.releaseLocked()
}

func (t *Turns) releaseLocked() {
	next := t.mu.rotation.Front()
	if next == nil {
		t.mu.free++
		return
	}
	t.mu.rotation.MoveToBack(next)
	q := next.Value.(*queue)
	waiter := q.waiters.Front()
	close(waiter.Value.(chan struct{}))
	t.dequeueLocked(q, waiter)
}

func (t *Turns) dequeueLocked(q *queue, waiter *list.Element) {
	q.waiters.Remove(waiter)
	if q.waiters.Len() == 0 {
		t.mu.rotation.Remove(q.place)
		delete(t.mu.queues, q.owner)
	}
}
