package partition

import (
	"slices"
	"sync"
)

// Watch subscribes one fetcher to one partition. When the partition may have new data or a new
// state, it marks the watch, which adds it to the fetcher's ReadyList. Idle partitions therefore
// cost a long poll nothing.
type Watch struct {
	ready      *ReadyList
	slot       int  // index in watchers.all; guarded by watchers.mu
	registered bool // guarded by watchers.mu
	// marked is true while the watch is on the ready list. It is guarded by ready.mu.
	marked bool
	// Entry is an opaque value with which the owner identifies the partition.
	Entry any
}

// NewWatch returns a watch that joins ready when it is marked.
func NewWatch(ready *ReadyList, entry any) *Watch { return &Watch{ready: ready, Entry: entry} }

// Mark adds the watch to its ready list. n is the number of bytes that became readable. A negative
// n wakes the fetcher regardless of how many bytes it is waiting for.
func (w *Watch) Mark(n int) { w.ready.mark(w, n) }

// ReadyList collects a fetcher's marked watches and lets the fetcher wait for them. The zero value
// is ready to use.
type ReadyList struct {
	mu    sync.Mutex
	list  []*Watch
	bytes int64
	want  int64
	// urgent is true if a watch was marked with a negative byte count.
	urgent bool
	wake   chan struct{} // closed when bytes reaches want; nil if there is no waiter
}

func (r *ReadyList) mark(w *Watch, n int) {
	r.mu.Lock()
	if !w.marked {
		w.marked = true
		r.list = append(r.list, w)
	}
	if n < 0 {
		r.urgent = true
	} else {
		r.bytes += int64(n)
	}
	if r.wake != nil && (r.urgent || r.bytes >= r.want) {
		close(r.wake)
		r.wake = nil
	}
	r.mu.Unlock()
}

// Drain empties the list and returns its watches in the order in which they were first marked,
// reusing the memory of into. The owner must call Mark again for partitions that still have unread
// data.
func (r *ReadyList) Drain(into []*Watch) []*Watch {
	r.mu.Lock()
	defer r.mu.Unlock()
	into = append(into[:0], r.list...)
	for _, w := range r.list {
		w.marked = false
	}
	clear(r.list)
	r.list, r.bytes, r.urgent = r.list[:0], 0, false
	return into
}

// Wait returns a channel that is closed once want bytes, or a negative count, have been marked
// since the last Drain. It returns nil if that has already happened. Each call replaces the
// previous wait.
//
// Call Drain, then read, then Wait for the missing bytes. A mark between these steps still counts,
// so at worst the fetcher wakes once too often. Reading before Drain would lose a mark that arrives
// between the two.
func (r *ReadyList) Wait(want int) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.want = int64(max(want, 1))
	if r.urgent || r.bytes >= r.want {
		r.wake = nil
		return nil
	}
	r.wake = make(chan struct{})
	return r.wake
}

// Remove removes w from the list if it is present.
func (r *ReadyList) Remove(w *Watch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if w.marked {
		w.marked = false
		r.list = slices.DeleteFunc(r.list, func(o *Watch) bool { return o == w })
	}
}

// watchers is the set of watches registered on one partition.
type watchers struct {
	mu  sync.Mutex
	all []*Watch
}

func (ws *watchers) add(w *Watch) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if !w.registered {
		w.registered, w.slot = true, len(ws.all)
		ws.all = append(ws.all, w)
	}
}

func (ws *watchers) remove(w *Watch) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if !w.registered {
		return
	}
	w.registered = false
	last := len(ws.all) - 1
	ws.all[w.slot] = ws.all[last]
	ws.all[w.slot].slot = w.slot
	ws.all[last] = nil
	if ws.all = ws.all[:last]; last == 0 {
		ws.all = nil
	}
}

func (ws *watchers) mark(n int) {
	ws.mu.Lock()
	for _, w := range ws.all {
		w.ready.mark(w, n)
	}
	ws.mu.Unlock()
}
