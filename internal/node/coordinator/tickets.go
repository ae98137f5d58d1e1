package coordinator

import (
	"slices"
	"sync/atomic"

	"github.com/moldau/moldau/internal/core/rsm"
)

// waiter is a caller that waits for the response to its command.
type waiter struct {
	done      func(any, error)
	completed atomic.Bool // or canceled
}

func (w *waiter) complete(response any, err error) {
	if w.completed.CompareAndSwap(false, true) {
		w.done(response, err)
	}
}

func (w *waiter) cancel() { w.completed.Store(true) }

// tickets finds the caller that waits for a reply. An event loop passes a new ticket, which is a number,
// to a state machine with each command. The machine names the ticket when it replies, now or later.
type tickets struct {
	last    rsm.Ticket
	holders map[rsm.Ticket]holder
}

type holder struct {
	*waiter
	partition int32
}

func (t *tickets) issue(partition int32, w *waiter) rsm.Ticket {
	t.last++
	t.holders[t.last] = holder{w, partition}
	return t.last
}

func (t *tickets) respond(ticket rsm.Ticket, response any) { t.resolve(ticket, response, nil) }

// resolve removes a ticket and completes its waiter. It ignores a ticket that is already resolved.
func (t *tickets) resolve(ticket rsm.Ticket, response any, err error) {
	if h, ok := t.holders[ticket]; ok {
		delete(t.holders, ticket)
		h.complete(response, err)
	}
}

// failPartition fails all tickets of one partition, in the order in which they were issued.
func (t *tickets) failPartition(partition int32, err error) {
	var failed []rsm.Ticket
	for ticket, h := range t.holders {
		if h.partition == partition {
			failed = append(failed, ticket)
		}
	}
	slices.Sort(failed)
	for _, ticket := range failed {
		t.resolve(ticket, nil, err)
	}
}
