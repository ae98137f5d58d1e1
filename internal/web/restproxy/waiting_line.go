package restproxy

import (
	"context"
	"slices"
	"sync"
	"time"
)

// pollersMax limits the requests of one line that ask the leaders at once. They share the leaders' writes.
const pollersMax = 32

// overrunMax is how long a request waits beyond its deadline, unless the queue is known to be empty.
const overrunMax = 2 * time.Second

// lineKey identifies the requests that would get the same records.
type lineKey struct{ user, queue, topics string }

// waitingLines lets one request ask the leaders while a queue is empty, however many wait for it. The others
// hold only their HTTP connections. Each request that finds records lets one more ask at the same time.
type waitingLines struct {
	mu struct {
		sync.Mutex
		byKey map[lineKey]*line // those with pollers
	}
}

type line struct {
	pollers, pollersAllowed int
	waiting                 []chan struct{} // oldest first; each is closed to make its request a poller
	// isEmpty says that the last poll has found no records. failure is then why it may have missed some.
	isEmpty bool
	failure error
}

// awaitTurn reports whether the caller has become a poller, which must call leave. Otherwise ctx has
// ended, or the deadline has passed and err is the result of another request's empty poll.
func (w *waitingLines) awaitTurn(ctx context.Context, key lineKey, deadline time.Time) (isPoller bool, err error) {
	turn := w.join(key)
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	for {
		select {
		case <-turn:
			return true, nil
		case <-timer.C:
		case <-ctx.Done():
		}
		if hasLeft, err := w.giveUp(key, turn, deadline, ctx.Err()); hasLeft {
			return false, err
		}
		timer.Reset(retryBackoff) // the queue has records, so the line moves
	}
}

func (w *waitingLines) join(key lineKey) (turn chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	l := w.mu.byKey[key]
	if l == nil {
		l = &line{pollersAllowed: 1}
		w.mu.byKey[key] = l
	}
	turn = make(chan struct{})
	l.waiting = append(l.waiting, turn)
	l.admit()
	return turn
}

// giveUp removes a request that still waits, if it has failed or cannot expect records.
func (w *waitingLines) giveUp(
	key lineKey, turn chan struct{}, deadline time.Time, failure error,
) (hasLeft bool, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	l := w.mu.byKey[key]
	i := slices.Index(l.waiting, turn)
	mayGetRecords := !l.isEmpty && time.Since(deadline) < overrunMax
	if i < 0 || (failure == nil && mayGetRecords) {
		return false, nil
	}
	l.waiting = slices.Delete(l.waiting, i, i+1)
	if failure != nil {
		return true, failure
	}
	return true, l.failure
}

// noteEmpty follows a poll without records, and reports whether the caller is the only poller.
func (w *waitingLines) noteEmpty(key lineKey, failure error) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	l := w.mu.byKey[key]
	l.isEmpty, l.failure = true, failure
	l.pollersAllowed = 1
	return l.pollers == 1
}

// leave ends the turn of a poller.
func (w *waitingLines) leave(key lineKey, hasRecords bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	l := w.mu.byKey[key]
	l.pollers--
	if hasRecords {
		l.isEmpty, l.failure = false, nil
		l.pollersAllowed = min(l.pollersAllowed+1, pollersMax)
	}
	l.admit()
	if l.pollers == 0 {
		delete(w.mu.byKey, key)
	}
}

func (l *line) admit() {
	for l.pollers < l.pollersAllowed && len(l.waiting) > 0 {
		next := 0
		if l.isEmpty { // the oldest would soon have to pass the turn on
			next = len(l.waiting) - 1
		}
		close(l.waiting[next])
		l.waiting = slices.Delete(l.waiting, next, next+1)
		l.pollers++
	}
}

// size returns the number of requests that await their turn.
func (w *waitingLines) size() (count int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, l := range w.mu.byKey {
		count += len(l.waiting)
	}
	return count
}
