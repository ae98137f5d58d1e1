package rsm

import (
	"container/heap"
	"time"
)

// Scheduled is a part of a state machine, such as one group, that can have a deadline.
type Scheduled interface {
	// Due returns the item's earliest deadline, if it has one.
	Due() (time.Time, bool)
	// QueueEntry returns the item's storage for the DeadlineQueue's bookkeeping.
	QueueEntry() *QueueEntry
}

// QueueEntry is an item's state in a DeadlineQueue. The zero value means not queued.
type QueueEntry struct {
	at       time.Time
	position int // heap index plus one
}

// DeadlineQueue is a min-heap of items ordered by deadline. It handles postponed deadlines lazily:
// extending a session on each heartbeat does not touch the heap, and an item that is popped too
// early is requeued.
type DeadlineQueue[S Scheduled] struct{ queue queue[S] }

// Schedule ensures that s is queued for its current deadline or earlier.
func (q *DeadlineQueue[S]) Schedule(s S) {
	at, ok := s.Due()
	entry := s.QueueEntry()
	switch {
	case !ok:
		return // a stale entry is dropped when it is popped
	case entry.position == 0:
		entry.at = at
		heap.Push(&q.queue, s)
	case at.Before(entry.at):
		entry.at = at
		heap.Fix(&q.queue, entry.position-1)
	}
}

// Cancel removes s from the queue.
func (q *DeadlineQueue[S]) Cancel(s S) {
	if position := s.QueueEntry().position; position > 0 {
		heap.Remove(&q.queue, position-1)
	}
}

// Next returns the earliest queued time, which may precede the item's actual deadline.
func (q *DeadlineQueue[S]) Next() (time.Time, bool) {
	if len(q.queue) == 0 {
		return time.Time{}, false
	}
	return q.queue[0].QueueEntry().at, true
}

// PopExpired removes and returns an item whose deadline has expired by now, if there is one.
func (q *DeadlineQueue[S]) PopExpired(now time.Time) (s S, ok bool) {
	for len(q.queue) > 0 && !now.Before(q.queue[0].QueueEntry().at) {
		s := heap.Pop(&q.queue).(S)
		if at, ok := s.Due(); ok && !now.Before(at) {
			return s, true
		}
		q.Schedule(s)
	}
	return s, false
}

// queue is a heap.Interface.
type queue[S Scheduled] []S

func (q queue[S]) Len() int           { return len(q) }
func (q queue[S]) Less(i, j int) bool { return q[i].QueueEntry().at.Before(q[j].QueueEntry().at) }

func (q queue[S]) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].QueueEntry().position = i + 1
	q[j].QueueEntry().position = j + 1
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
