package transactions

import (
	"sync"
	"time"
)

// PauseMarkers stops this broker's coordinators from sending transaction markers, and waits until
// the markers in flight are written and their transactions have their completion records. No
// transaction of these coordinators can then end until ResumeMarkers is called (docs/internals/tiers-and-backups.md).
//
// It returns false, and pauses nothing, if timeout fires first.
func (w *MarkerWriter) PauseMarkers(timeout <-chan time.Time) bool { return w.barrier.acquire(timeout) }

// ResumeMarkers must be called once after a successful PauseMarkers.
func (w *MarkerWriter) ResumeMarkers() { w.barrier.unblock() }

// markerBarrier lets a backup read offsets while no transaction markers are in flight. Marker
// writers never block: while the barrier is closed, their writes are queued.
type markerBarrier struct {
	closer chan struct{} // held while the barrier is closed; the queued writes start before its release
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
func (b *markerBarrier) enter(write func()) {
	b.mu.Lock()
	if b.mu.drained != nil {
		b.mu.queued = append(b.mu.queued, write)
		b.mu.Unlock()
		return
	}
	b.mu.inFlight++
	b.mu.Unlock()
	write()
}

func (b *markerBarrier) leave() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.inFlight--
	if b.mu.inFlight == 0 && b.mu.drained != nil {
		close(b.mu.drained)
	}
}

// acquire closes the barrier and waits for in-flight writes. The caller must then call unblock. If
// timeout fires first, acquire leaves the barrier open and returns false.
func (b *markerBarrier) acquire(timeout <-chan time.Time) bool {
	select {
	case b.closer <- struct{}{}:
	case <-timeout:
		return false
	}
	select {
	case <-b.block():
		return true
	case <-timeout:
		b.unblock()
		return false
	}
}

// block closes the barrier and returns a channel that is closed once no write is in flight.
func (b *markerBarrier) block() (drained <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.drained = make(chan struct{})
	if b.mu.inFlight == 0 {
		close(b.mu.drained)
	}
	return b.mu.drained
}

// unblock opens the barrier and starts the queued writes.
func (b *markerBarrier) unblock() {
	b.mu.Lock()
	queued := b.mu.queued
	b.mu.queued = nil
	b.mu.drained = nil
	b.mu.inFlight += len(queued)
	b.mu.Unlock()
	for _, write := range queued {
		write()
	}
	<-b.closer
}
