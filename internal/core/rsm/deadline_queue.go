package rsm

import (
	"container/heap"
	"time"
)

// Scheduled is a part of a machine, such as one group, for which something is due at some time.
type Scheduled interface {
	// Due is the earliest time at which something is due; false where nothing is.
	Due() (time.Time, bool)
	// QueueEntry is the sleeper's own place for what Wakeups knows of it.
	QueueEntry() *QueueEntry
}

// QueueEntry is when a sleeper is to be woken. Its zero value is of one that is not.
type QueueEntry struct {
	at       time.Time
	position int // in the queue, counted from 1
}

// DeadlineQueue is the sleepers for which something is due at some time, the earliest first. A sleeper is found at its time or
// before it: a deadline that moves away, as that of a session does with each heartbeat, moves nothing here, and one that
// is woken too early is put back.
type DeadlineQueue[S Scheduled] struct{ queue queue[S] }

// Schedule sees to it that s is woken when something is due.
func (w *DeadlineQueue[S]) Schedule(s S) {
	at, ok := s.Due()
	entry := s.QueueEntry()
	switch {
	case !ok:
		return // at worst it is woken once for nothing
	case entry.position == 0:
		entry.at = at
		heap.Push(&w.queue, s)
	case at.Before(entry.at):
		entry.at = at
		heap.Fix(&w.queue, entry.position-1)
	}
}

// Cancel lets s sleep.
func (w *DeadlineQueue[S]) Cancel(s S) {
	if position := s.QueueEntry().position; position > 0 {
		heap.Remove(&w.queue, position-1)
	}
}

// Next is when the first sleeper is to be woken.
func (w *DeadlineQueue[S]) Next() (time.Time, bool) {
	if len(w.queue) == 0 {
		return time.Time{}, false
	}
	return w.queue[0].QueueEntry().at, true
}

// PopExpired takes out a sleeper for which something is due at now; false where there is none.
func (w *DeadlineQueue[S]) PopExpired(now time.Time) (s S, ok bool) {
	for len(w.queue) > 0 && !now.Before(w.queue[0].QueueEntry().at) {
		s := heap.Pop(&w.queue).(S)
		if at, ok := s.Due(); ok && !now.Before(at) {
			return s, true
		}
		w.Schedule(s)
	}
	return s, false
}

// queue is a heap.Interface.
type queue[S Scheduled] []S

func (q queue[S]) Len() int           { return len(q) }
func (q queue[S]) Less(i, j int) bool { return q[i].QueueEntry().at.Before(q[j].QueueEntry().at) }

func (q queue[S]) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].QueueEntry().position, q[j].QueueEntry().position = i+1, j+1
}

// Push implements heap.Interface.
func (q *queue[S]) Push(s any) {
	s.(S).QueueEntry().position = len(*q) + 1
	*q = append(*q, s.(S))
}

// Pop implements heap.Interface.
func (q *queue[S]) Pop() any {
	var none S
	n := len(*q) - 1
	s := (*q)[n]
	(*q)[n] = none
	*q = (*q)[:n]
	s.QueueEntry().position = 0
	return s
}
