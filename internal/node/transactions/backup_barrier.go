package transactions

import (
	"sync"
	"time"
)

// PauseMarkers stops this broker's coordinators from sending transaction markers, and waits until
// the markers in flight are written and their transactions have their completion records. No
// transaction of these coordinators can then end until ResumeMarkers is called (ADR 0021).
//
// It returns false, and pauses nothing, if timeout fires first.
func (w *MarkerWriter) PauseMarkers(timeout <-chan time.Time) bool { return w.barrier.acquire(timeout) }

// ResumeMarkers must be called once after a successful PauseMarkers.
func (w *MarkerWriter) ResumeMarkers() { w.barrier.unblock() }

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

// acquire closes the barrier and waits for in-flight writes. The caller must then call unblock. If
// timeout fires first, acquire leaves the barrier open and returns false.
func (g *markerBarrier) acquire(timeout <-chan time.Time) bool {
	select {
	case g.closer <- struct{}{}:
	case <-timeout:
		return false
	}
	select {
	case <-g.block():
		return true
	case <-timeout:
		g.unblock()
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
