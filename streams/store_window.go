package streams

import (
	"fmt"
	"iter"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/serde"
)

// WindowStore declares a state store for processors that holds values by key and time. Declare it
// once, connect it with WithStores, and call Open in the processor's Init. This example drops
// orders that were already seen within an hour:
//
//	var seen = streams.NewWindowStore("seen", serde.String, serde.Bool, time.Hour, time.Hour)
//
//	func (d *dedup) Process(c *streams.ProcessorContext[string, order], r streams.Record[string, order]) error {
//		for _, err := range d.seen.Fetch(r.Key, r.Time().Add(-time.Hour), r.Time().Add(time.Hour)) {
//			return err // nil if an entry was found: r is a duplicate
//		}
//		c.Forward(r)
//		return d.seen.Put(r.Key, r.Time(), true)
//	}
type WindowStore[K, V any] struct {
	store           *storeSpec
	keys            serde.Serde[K]
	values          serde.Serde[V]
	size, retention moldau.Timestamp
}

// NewWindowStore declares a store for windows of the given size. A window may start at any time;
// size only determines its end. A window is deleted when its start is more than retention before
// the watermark, the event time that all input has reached. Even before that, it has expired for a
// record or timer whose timestamp is that far after its start. retention must be positive and at
// least size.
func NewWindowStore[K, V any](
	name string, keys serde.Serde[K], values serde.Serde[V], size, retention time.Duration,
) WindowStore[K, V] {
	s := WindowStore[K, V]{
		store:     newTimedStoreSpec(name, windowSuffixSize, retention),
		keys:      keys,
		values:    values,
		size:      milliseconds(size),
		retention: milliseconds(retention),
	}
	// Record how interactive queries read the store, and the format that later runs must keep.
	s.store.query = windowFormat(keys, values, func(start moldau.Timestamp) moldau.Timestamp { return start + s.size })
	setStoreFormat(s.store, windowLayoutName, keys, values)
	if size < 0 || retention < size {
		s.store.declErr = fmt.Sprintf("invalid window store %s: size %v must be between zero and the retention %v",
			name, size, retention)
	}
	return s
}

// newTimedStoreSpec returns the spec of a store whose entries expire after retention. The window's
// bounds take suffixSize bytes after each key. An invalid retention is noted in declErr, which
// Build reports.
func newTimedStoreSpec(name string, suffixSize int, retention time.Duration) *storeSpec {
	s := &storeSpec{
		name:            name,
		changelog:       true,
		timeSuffixSize:  suffixSize,
		segmentInterval: max(milliseconds(retention), 1),
	}
	if retention <= 0 {
		s.declErr = fmt.Sprintf("retention of store %s must be positive, got %v", name, retention)
	}
	return s
}

func (s WindowStore[K, V]) connectTo(b *Builder, n *node) { b.addStore(n, s.store) }

// Open returns the store's handle for the processor's task. If the store was not connected with
// WithStores, Open fails the task and returns nil.
func (s WindowStore[K, V]) Open(c AnyContext) *WindowHandle[K, V] {
	store := openTimedStore(c, s.store, s.keys, s.values, windowLayout, s.retention)
	if store == nil {
		return nil
	}
	return &WindowHandle[K, V]{store, s.size, c}
}

// WindowHandle accesses one task's partition of a WindowStore. Writes are committed together with
// the task's other effects.
type WindowHandle[K, V any] struct {
	store   *timedStore[K, V]
	size    moldau.Timestamp
	context AnyContext // its readTime, normally the current record's timestamp, decides what has expired
}

// Get returns the value of key in the window that begins at start.
func (h *WindowHandle[K, V]) Get(key K, start time.Time) (value V, ok bool, err error) {
	return h.store.lookup(Windowed[K]{Key: key, Start: start}, h.context.readTime())
}

// Put sets the value of key in the window that begins at start. It does nothing if that window has
// expired, by the watermark or for the current record.
func (h *WindowHandle[K, V]) Put(key K, start time.Time, value V) error {
	at := timestamp(start)
	return h.store.put(key, at, at, value, h.context.readTime()) // the end is not stored
}

// Delete removes key from the window that begins at start.
func (h *WindowHandle[K, V]) Delete(key K, start time.Time) error {
	return h.store.remove(key, timestamp(start), timestamp(start))
}

// Fetch iterates over the windows of key that start in [from, to], ordered by start. Iteration
// stops after the first error.
func (h *WindowHandle[K, V]) Fetch(
	key K, from, to time.Time, opts ...ScanOption,
) iter.Seq2[KeyValue[Windowed[K], V], error] {
	// The caller receives copies, in reverse if opts has Reverse.
	rows := isolateRows(func(yield func(KeyValue[Windowed[K], V], error) bool) {
		h.store.fetchAt(key, timestamp(from), timestamp(to), h.context.readTime(), h.withWindowEnd(yield))
	})
	return inScanOrder(rows, opts)
}

// All iterates over the windows of all keys in the task. The windows of a key are in time order;
// the order of keys is unspecified. A window that is modified during the iteration is yielded with
// its value at that point; one that is added may be missed. Iteration stops after the first error.
func (h *WindowHandle[K, V]) All() iter.Seq2[KeyValue[Windowed[K], V], error] {
	return isolateRows(func(yield func(KeyValue[Windowed[K], V], error) bool) {
		h.store.allAt(h.context.readTime(), h.withWindowEnd(yield))
	})
}

// withWindowEnd wraps yield to fill in each window's end, which is not stored.
func (h *WindowHandle[K, V]) withWindowEnd(
	yield func(KeyValue[Windowed[K], V], error) bool,
) func(KeyValue[Windowed[K], V], error) bool {
	return func(r KeyValue[Windowed[K], V], err error) bool {
		r.Key.End = r.Key.Start.Add(duration(h.size))
		return yield(r, err)
	}
}

// SessionStore is like WindowStore, but each window has its own start and end:
//
//	var visits = streams.NewSessionStore("visits", serde.String, serde.Int64, 24*time.Hour)
type SessionStore[K, V any] struct {
	store     *storeSpec
	keys      serde.Serde[K]
	values    serde.Serde[V]
	retention moldau.Timestamp
}

// NewSessionStore declares a session store. A session expires like a window of NewWindowStore,
// but retention counts from its end.
func NewSessionStore[K, V any](
	name string, keys serde.Serde[K], values serde.Serde[V], retention time.Duration,
) SessionStore[K, V] {
	spec := newTimedStoreSpec(name, sessionLayout.suffixSize, retention)
	setStoreFormat(spec, sessionLayoutName, keys, values)
	spec.query = sessionFormat(keys, values)
	return SessionStore[K, V]{store: spec, keys: keys, values: values, retention: milliseconds(retention)}
}

func (s SessionStore[K, V]) connectTo(b *Builder, n *node) { b.addStore(n, s.store) }

// Open returns the store's handle for the processor's task. If the store was not connected with
// WithStores, Open fails the task and returns nil.
func (s SessionStore[K, V]) Open(c AnyContext) *SessionHandle[K, V] {
	store := openTimedStore(c, s.store, s.keys, s.values, sessionLayout, s.retention)
	if store == nil {
		return nil
	}
	return &SessionHandle[K, V]{store, c}
}

// SessionHandle accesses one task's partition of a SessionStore. Writes are committed together with
// the task's other effects.
type SessionHandle[K, V any] struct {
	store   *timedStore[K, V]
	context AnyContext
}

// Get returns the value of a session.
func (s *SessionHandle[K, V]) Get(w Windowed[K]) (value V, ok bool, err error) {
	return s.store.lookup(w, s.context.readTime())
}

// Put sets the value of a session. It does nothing if the session has expired, by the watermark or
// for the current record. Sessions with different bounds are distinct, so to extend one, Delete the
// old session.
func (s *SessionHandle[K, V]) Put(w Windowed[K], value V) error {
	return s.store.put(w.Key, w.start(), w.end(), value, s.context.readTime())
}

// Delete removes a session.
func (s *SessionHandle[K, V]) Delete(w Windowed[K]) error {
	return s.store.remove(w.Key, w.start(), w.end())
}

// Fetch iterates over the sessions of key that overlap [from, to], ordered by start. Iteration
// stops after the first error.
func (s *SessionHandle[K, V]) Fetch(
	key K, from, to time.Time, opts ...ScanOption,
) iter.Seq2[KeyValue[Windowed[K], V], error] {
	rows := isolateRows(func(yield func(KeyValue[Windowed[K], V], error) bool) {
		s.store.fetchAt(key, timestamp(from), timestamp(to), s.context.readTime(), yield)
	})
	return inScanOrder(rows, opts)
}

// All iterates over the sessions of all keys in the task, in unspecified order. A session that is
// modified during the iteration is yielded with its value at that point; one that is added may be
// missed. Iteration stops after the first error.
func (s *SessionHandle[K, V]) All() iter.Seq2[KeyValue[Windowed[K], V], error] {
	return isolateRows(func(yield func(KeyValue[Windowed[K], V], error) bool) {
		s.store.allAt(s.context.readTime(), yield)
	})
}
