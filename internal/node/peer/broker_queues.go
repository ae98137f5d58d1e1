package peer

import (
	"slices"
	"sync"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
)

const (
	// sendersMax is the number of requests of one type that are in flight to one broker. A response
	// waits for its slowest entry, so a single request would let one partition delay all others.
	sendersMax = 4
	// batchEntriesMax is the number of entries in one request.
	batchEntriesMax = 1000
)

// BrokerQueues batches entries for other brokers. An entry is sent at once if a sender is free, and
// otherwise with all entries that arrive until one is. The caller must bound the queues, for
// example to one entry per transactional ID or client connection. It is safe for concurrent use.
type BrokerQueues[T any] struct {
	env  env.Env
	name string
	// send sends one request and reports the outcome of every entry, also if the request fails.
	send    func(to ident.BrokerID, batch []T)
	senders sync.WaitGroup
	mu      struct {
		sync.Mutex
		byBroker map[ident.BrokerID]*brokerQueue[T] // only brokers that have a sender
		stopped  bool
	}
}

type brokerQueue[T any] struct {
	entries []T
	senders int // goroutines that are sending its entries
}

// NewBrokerQueues returns empty queues for one type of request, whose name appears in goroutine
// names. The caller must call Stop.
func NewBrokerQueues[T any](e env.Env, name string, send func(ident.BrokerID, []T)) *BrokerQueues[T] {
	qs := &BrokerQueues[T]{env: e, name: name, send: send}
	qs.mu.byBroker = make(map[ident.BrokerID]*brokerQueue[T])
	return qs
}

// Add queues an entry. It does not block, and returns false after Stop.
func (qs *BrokerQueues[T]) Add(to ident.BrokerID, entry T) bool {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	if qs.mu.stopped {
		return false
	}
	q := qs.mu.byBroker[to]
	if q == nil {
		q = new(brokerQueue[T])
		qs.mu.byBroker[to] = q
	}
	q.entries = append(q.entries, entry)
	// Each batch gets a sender with its first entry, unless all senders are busy.
	beginsBatch := len(q.entries)%batchEntriesMax == 1
	if beginsBatch && q.senders < sendersMax {
		q.senders++
		qs.env.Spawn(&qs.senders, qs.name+" sender", func() { // exits when the queue is empty
			for batch := qs.take(to); batch != nil; batch = qs.take(to) {
				qs.send(to, batch)
			}
		})
	}
	return true
}

// take removes the next batch. If there is none, it returns nil and the calling sender must exit.
func (qs *BrokerQueues[T]) take(to ident.BrokerID) []T {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q := qs.mu.byBroker[to]
	if n := min(len(q.entries), batchEntriesMax); n > 0 {
		batch := slices.Clone(q.entries[:n])
		q.entries = slices.Delete(q.entries, 0, n)
		return batch
	}
	q.senders--
	if q.senders == 0 {
		delete(qs.mu.byBroker, to)
	}
	return nil
}

// Len returns the number of entries that wait for a sender.
func (qs *BrokerQueues[T]) Len() (entries int) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	for _, q := range qs.mu.byBroker {
		entries += len(q.entries)
	}
	return entries
}

// Stop rejects further entries and waits until the queued ones have been passed to send.
func (qs *BrokerQueues[T]) Stop() {
	qs.mu.Lock()
	qs.mu.stopped = true
	qs.mu.Unlock()
	qs.senders.Wait()
}
