package transactions

import (
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/node/partition"
)

// maxBarrierWait limits how long a backup waits for in-flight transaction markers, and therefore
// how long it delays new ones.
const maxBarrierWait = time.Second

// ConsistentHighWatermarks returns the partitions' high watermarks for a backup: no transaction is
// committed below the offsets of some partitions but not of others (ADR 0021). consistent is false
// if in-flight markers did not complete in time, in which case the offsets may split a transaction.
//
// Appends continue while the offsets are read, so the order matters: __transaction_state first,
// then __consumer_offsets, then all other topics. Any data that an included record refers to is
// then included too.
func (w *MarkerWriter) ConsistentHighWatermarks(partitions []*partition.Partition) (ends map[*partition.Partition]moldau.Offset, consistent bool) {
	var transactions, groups, others []*partition.Partition
	for _, p := range partitions {
		switch p.Name.Topic {
		case moldau.TransactionTopic:
			transactions = append(transactions, p)
		case moldau.OffsetsTopic:
			groups = append(groups, p)
		default:
			others = append(others, p)
		}
	}
	ordered := slices.Concat(transactions, groups, others)
	ends = make(map[*partition.Partition]moldau.Offset, len(ordered))
	read := func() {
		for _, p := range ordered {
			ends[p] = p.HighWatermark()
		}
	}
	timer := w.opt.Clock.NewTimer(maxBarrierWait)
	defer timer.Stop()
	if len(transactions) > 0 && w.barrier.runExclusive(timer.C(), read) {
		return ends, true
	}
	read()
	return ends, len(transactions) == 0
}

// markerBarrier lets a backup read offsets while no transaction markers are in flight. Marker
// writers never block: while the barrier is closed, their writes are queued.
type markerBarrier struct {
	closer chan struct{} // semaphore; queued writes run between two holders
	mu     struct {
		sync.Mutex
		inFlight int
		drained  chan struct{} // non-nil while the barrier is closed; closed when inFlight is 0
		queued   []func()      // at most one per transactional ID
	}
}

func newMarkerBarrier() *markerBarrier { return &markerBarrier{closer: make(chan struct{}, 1)} }

// enter calls write immediately, or queues it until the barrier opens. The caller must call leave
// once the write is complete.
func (g *markerBarrier) enter(write func()) {
	g.mu.Lock()
	if g.mu.drained != nil {
		g.mu.queued = append(g.mu.queued, write)
		g.mu.Unlock()
		return
	}
	g.mu.inFlight++
	g.mu.Unlock()
	write()
}

func (g *markerBarrier) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.inFlight--; g.mu.inFlight == 0 && g.mu.drained != nil {
		close(g.mu.drained)
	}
}

// runExclusive closes the barrier, waits for in-flight writes, calls read and reopens the barrier.
// If timeout fires first, it returns false without calling read.
func (g *markerBarrier) runExclusive(timeout <-chan time.Time, read func()) bool {
	select {
	case g.closer <- struct{}{}:
	case <-timeout:
		return false
	}
	defer g.unblock()
	select {
	case <-g.block():
		read()
		return true
	case <-timeout:
		return false
	}
}

// block closes the barrier and returns a channel that is closed once no write is in flight.
func (g *markerBarrier) block() (drained <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.drained = make(chan struct{})
	if g.mu.inFlight == 0 {
		close(g.mu.drained)
	}
	return g.mu.drained
}

// unblock opens the barrier and starts the queued writes.
func (g *markerBarrier) unblock() {
	g.mu.Lock()
	queued := g.mu.queued
	g.mu.drained, g.mu.queued = nil, nil
	g.mu.inFlight += len(queued)
	g.mu.Unlock()
	for _, write := range queued {
		write()
	}
	<-g.closer
}
