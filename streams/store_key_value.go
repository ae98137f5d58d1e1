package streams

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// KeyValueStore is a store that processors use. It is declared once, given to them by Uses, and found by In when they begin:
//
//	var lastSeen = streams.NewKeyValueStore("last-seen", serde.String, serde.Int64)
type KeyValueStore[K, V any] struct {
	store  *storeSpec
	keys   serde.Serde[K]
	values serde.Serde[V]
}

// NewKeyValueStore declares a store.
func NewKeyValueStore[K, V any](name string, keys serde.Serde[K], values serde.Serde[V]) KeyValueStore[K, V] {
	return KeyValueStore[K, V]{store: &storeSpec{name: name, changelog: true}, keys: keys, values: values}
}

func (s KeyValueStore[K, V]) connectTo(b *Builder, n *node) { b.addStore(n, s.store) }

// Open is the store as a processor's task has it.
func (s KeyValueStore[K, V]) Open(c AnyContext) *KeyValueHandle[K, V] {
	t, n, ok := s.store.resolve(c)
	if !ok {
		return nil
	}
	return &KeyValueHandle[K, V]{task: t, cache: openEntryCache(t, s.store, s.keys, s.values, n.index)}
}

// resolve finds the task and the node of a processor that asks for the store. One that the store was not given to fails.
func (s *storeSpec) resolve(c AnyContext) (t *run.Task, n *node, ok bool) {
	t, n = c.taskAndNode()
	if ok = t.Store(s.name) != nil; !ok {
		t.Fail(n.name, fmt.Errorf("store %s is not there: give it to the operator by Uses", s.name))
	}
	return t, n, ok
}

// KeyValueHandle are those of a store in a task. What is changed holds once the task commits, together with all else that it did.
type KeyValueHandle[K, V any] struct {
	task  *run.Task
	cache *entryCache[K, V]
}

// Get returns the value of a key.
func (s *KeyValueHandle[K, V]) Get(key K) (value V, ok bool, err error) {
	r, err := s.cache.find(key)
	if err != nil || !r.present {
		return value, false, err
	}
	return r.value, true, nil
}

// Put sets the value of a key. A value that is changed in place has to be put again.
func (s *KeyValueHandle[K, V]) Put(key K, value V) error { return s.set(key, value, true) }

// Delete removes a key.
func (s *KeyValueHandle[K, V]) Delete(key K) error {
	var none V
	return s.set(key, none, false)
}

func (s *KeyValueHandle[K, V]) set(key K, value V, has bool) error {
	r, err := s.cache.find(key)
	if err != nil {
		return err
	}
	s.cache.markDirty(r)
	r.value, r.present, r.time = value, has, changelogTimestamp(s.task)
	return nil
}

// changelogTimestamp is the time that a change has in the changelog that a processor makes now.
func changelogTimestamp(t *run.Task) moldau.Timestamp {
	t.AssertOpen()
	if t.In != nil {
		return t.In.Time
	}
	return t.StreamTime
}
