package streams

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// KeyValueStore declares a key-value state store for processors. Declare it once, connect it with
// WithStores, and call Open in the processor's Init:
//
//	var lastSeen = streams.NewKeyValueStore("last-seen", serde.String, serde.Int64)
type KeyValueStore[K, V any] struct {
	store  *storeSpec
	keys   serde.Serde[K]
	values serde.Serde[V]
}

// NewKeyValueStore declares a key-value store that is backed by a changelog topic.
func NewKeyValueStore[K, V any](name string, keys serde.Serde[K], values serde.Serde[V]) KeyValueStore[K, V] {
	spec := &storeSpec{name: name, changelog: true, query: keyValueFormat(keys, values)}
	return KeyValueStore[K, V]{store: setStoreFormat(spec, keyValueLayoutName, keys, values), keys: keys, values: values}
}

func (s KeyValueStore[K, V]) connectTo(b *Builder, n *node) { b.addStore(n, s.store) }

// Open returns the store's handle for the processor's task. If the store was not connected with
// WithStores, Open fails the task and returns nil.
func (s KeyValueStore[K, V]) Open(c AnyContext) *KeyValueHandle[K, V] {
	t, n, ok := s.store.resolve(c)
	if !ok {
		return nil
	}
	return &KeyValueHandle[K, V]{task: t, cache: openEntryCache(t, s.store, s.keys, s.values, n.index)}
}

// resolve returns the task and the node of the processor that opens the store. It fails the task if
// the task has no such store.
func (s *storeSpec) resolve(c AnyContext) (t *taskrunner.Task, n *node, ok bool) {
	t, n = c.taskAndNode()
	if ok = t.Store(s.name) != nil; !ok {
		t.Fail(n.name, fmt.Errorf("state store %s is not connected to this processor: pass it to WithStores", s.name))
	}
	return t, n, ok
}

// KeyValueHandle accesses one task's partition of a KeyValueStore. Writes are committed together
// with the task's other effects.
type KeyValueHandle[K, V any] struct {
	task  *taskrunner.Task
	cache *entryCache[K, V]
}

// Get returns a copy of the value of key. ok is false if the key is absent.
func (s *KeyValueHandle[K, V]) Get(key K) (value V, ok bool, err error) {
	r, err := s.cache.find(s.cache.copyKey(key))
	if err != nil || !r.present {
		return value, false, err
	}
	return s.cache.copyValue(r.value), true, nil
}

// Put sets the value of key to a copy of value.
func (s *KeyValueHandle[K, V]) Put(key K, value V) error {
	return s.set(key, s.cache.copyValue(value), true)
}

// Delete removes a key.
func (s *KeyValueHandle[K, V]) Delete(key K) error {
	var none V
	return s.set(key, none, false)
}

func (s *KeyValueHandle[K, V]) set(key K, value V, has bool) error {
	r, err := s.cache.find(s.cache.copyKey(key))
	if err != nil {
		return err
	}
	s.cache.markDirty(r)
	r.value, r.present, r.time = value, has, changelogTimestamp(s.task)
	return nil
}

// changelogTimestamp returns the timestamp for a processor's store write: that of the current
// record, or stream time if there is none.
func changelogTimestamp(t *taskrunner.Task) moldau.Timestamp {
	t.AssertOpen()
	if t.In != nil {
		return t.In.Time
	}
	return t.StreamTime
}
