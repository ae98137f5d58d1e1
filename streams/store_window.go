package streams

import (
	"fmt"
	"iter"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/serde"
)

// WindowStore is a store that processors use, with values by key and time. It is declared once, given to them by Uses, and found by In when
// they begin. This one knows for an hour which orders there were:
//
//	var seen = streams.NewWindowStore("seen", serde.String, serde.Bool, time.Hour, time.Hour)
//
//	func (o *once) Process(c *streams.ProcessorContext[string, order], r streams.Record[string, order]) error {
//		for _, err := range o.seen.Between(r.Key, r.Time().Add(-time.Hour), r.Time().Add(time.Hour)) {
//			return err // nil where there is one: this is the same order
//		}
//		c.Forward(r)
//		return o.seen.Put(r.Key, r.Time(), true)
//	}
type WindowStore[K, V any] struct {
	store           *storeSpec
	keys            serde.Serde[K]
	values          serde.Serde[V]
	size, retention moldau.Timestamp
}

// NewWindowStore declares a store for windows of a size. The size only says where they end; any time may be the start of one. Windows that begin
// more than the retention before the time of the stream are gone.
func NewWindowStore[K, V any](name string, keys serde.Serde[K], values serde.Serde[V], size, retention time.Duration) WindowStore[K, V] {
	s := WindowStore[K, V]{store: newTimedStoreSpec(name, windowSuffixSize, retention), keys: keys, values: values, size: milliseconds(size), retention: milliseconds(retention)}
	if size < 0 || retention < size {
		s.store.declErr = fmt.Sprintf("store %s keeps windows of %v for %v: they have to stay for as long as they are, at least", name, size, retention)
	}
	return s
}

// newTimedStoreSpec is one whose rows go when they are older than the retention.
func newTimedStoreSpec(name string, suffixSize int, retention time.Duration) *storeSpec {
	s := &storeSpec{name: name, changelog: true, keySuffixSize: suffixSize, segmentInterval: max(milliseconds(retention), 1)}
	if retention <= 0 {
		s.declErr = fmt.Sprintf("store %s keeps nothing: its retention is %v", name, retention)
	}
	return s
}

func (s WindowStore[K, V]) connectTo(b *Builder, n *node) { b.addStore(n, s.store) }

// Open is the store as a processor's task has it.
func (s WindowStore[K, V]) Open(c AnyContext) *WindowHandle[K, V] {
	store := openTimedStore(c, s.store, s.keys, s.values, timestampSeqLayout, s.retention)
	if store == nil {
		return nil
	}
	return &WindowHandle[K, V]{store, s.size}
}

// WindowHandle are those of a store of windows in a task. What is changed holds once the task commits, together with all else that it did.
type WindowHandle[K, V any] struct {
	store *timedStore[K, V]
	size  moldau.Timestamp
}

// Get returns the value of a key in the window that begins at a time.
func (s *WindowHandle[K, V]) Get(key K, start time.Time) (value V, ok bool, err error) {
	found, _, err := s.store.get(Windowed[K]{Key: key, Start: timestamp(start)}, false)
	return found.value, found.ok, err
}

// Put sets the value of a key in the window that begins at a time, unless that is older than the retention. A value that is changed in place has to
// be put again.
func (s *WindowHandle[K, V]) Put(key K, start time.Time, value V) error {
	return s.store.put(key, timestamp(start), timestamp(start), value)
}

// Delete removes a key from the window that begins at a time.
func (s *WindowHandle[K, V]) Delete(key K, start time.Time) error {
	return s.store.remove(key, timestamp(start), timestamp(start))
}

// Fetch are the windows of a key that begin from one time to another, both included, in their order. They end with the first error.
func (s *WindowHandle[K, V]) Fetch(key K, from, to time.Time) iter.Seq2[KeyValue[Windowed[K], V], error] {
	return func(yield func(KeyValue[Windowed[K], V], error) bool) {
		s.store.fetch(Windowed[K]{Key: key}, timestamp(from), timestamp(to), s.withWindowEnd(yield))
	}
}

// All are the windows of all keys in the task: those of a key in their order, and the keys in none. A window that is changed meanwhile is seen
// as it is when its turn comes, and one that is new may be left out. They end with the first error.
func (s *WindowHandle[K, V]) All() iter.Seq2[KeyValue[Windowed[K], V], error] {
	return func(yield func(KeyValue[Windowed[K], V], error) bool) { s.store.all(s.withWindowEnd(yield)) }
}

// withWindowEnd tells where windows end, which the store does not have.
func (s *WindowHandle[K, V]) withWindowEnd(yield func(KeyValue[Windowed[K], V], error) bool) func(KeyValue[Windowed[K], V], error) bool {
	return func(r KeyValue[Windowed[K], V], err error) bool {
		r.Key.End = r.Key.Start + s.size
		return yield(r, err)
	}
}

// SessionStore is a WindowStore for windows that each have a start and an end of their own:
//
//	var visits = streams.NewSessionStore("visits", serde.String, serde.Int64, 24*time.Hour)
type SessionStore[K, V any] struct {
	store     *storeSpec
	keys      serde.Serde[K]
	values    serde.Serde[V]
	retention moldau.Timestamp
}

// NewSessionStore declares a store for sessions. Those that end more than the retention before the time of the stream are gone.
func NewSessionStore[K, V any](name string, keys serde.Serde[K], values serde.Serde[V], retention time.Duration) SessionStore[K, V] {
	return SessionStore[K, V]{store: newTimedStoreSpec(name, sessionLayout.size, retention), keys: keys, values: values, retention: milliseconds(retention)}
}

func (s SessionStore[K, V]) connectTo(b *Builder, n *node) { b.addStore(n, s.store) }

// Open is the store as a processor's task has it.
func (s SessionStore[K, V]) Open(c AnyContext) *SessionHandle[K, V] {
	store := openTimedStore(c, s.store, s.keys, s.values, sessionLayout, s.retention)
	if store == nil {
		return nil
	}
	return &SessionHandle[K, V]{store}
}

// SessionHandle are those of a store of sessions in a task. What is changed holds once the task commits, together with all else that it did.
type SessionHandle[K, V any] struct{ store *timedStore[K, V] }

// Get returns the value of a session.
func (s *SessionHandle[K, V]) Get(w Windowed[K]) (value V, ok bool, err error) {
	found, _, err := s.store.get(w, false)
	return found.value, found.ok, err
}

// Put sets the value of a session, unless that is older than the retention. One that has grown is another session: Delete the one that was.
func (s *SessionHandle[K, V]) Put(w Windowed[K], value V) error {
	return s.store.put(w.Key, w.Start, w.End, value)
}

// Delete removes a session.
func (s *SessionHandle[K, V]) Delete(w Windowed[K]) error {
	return s.store.remove(w.Key, w.Start, w.End)
}

// Fetch are the sessions of a key that have a time from one to another, both included, in the order of their starts. They end with the first
// error.
func (s *SessionHandle[K, V]) Fetch(key K, from, to time.Time) iter.Seq2[KeyValue[Windowed[K], V], error] {
	return func(yield func(KeyValue[Windowed[K], V], error) bool) {
		s.store.fetch(Windowed[K]{Key: key}, timestamp(from), timestamp(to), yield)
	}
}

// All are the sessions of all keys in the task, in no order. One that is changed meanwhile is seen as it is when its turn comes, and one that is new
// may be left out. They end with the first error.
func (s *SessionHandle[K, V]) All() iter.Seq2[KeyValue[Windowed[K], V], error] { return s.store.all }
