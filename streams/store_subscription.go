package streams

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// subscriptionStore holds the subscriptions of a foreign-key join in one task. A subscription asks
// for the updates of a right row on behalf of a left row. Its key is the foreign key (the prefix),
// followed by the left row's primary key.
//
// Subscriptions are never looked up by key, so the embedded cache holds only the uncommitted ones.
// It keeps its entries in slots, and index finds a slot by key. dirty and sorted list the modified
// slots, and key and value are scratch buffers.
type subscriptionStore struct {
	entryCache[string, string]
}

// openSubscriptionStore returns the task's store. owner is as for openEntryCache.
func openSubscriptionStore(t *taskrunner.Task, spec *storeSpec, owner *node) *subscriptionStore {
	return taskrunner.Once(t, spec, func() *subscriptionStore {
		store := t.Store(spec.name)
		s := &subscriptionStore{newEntryCache(store, serde.String, serde.String, false /* trackOldValues */)}
		t.RegisterCache(owner.index, s.store, s)
		return s
	})
}

// apply stores or deletes a subscription to the foreign key with the given prefix.
func (s *subscriptionStore) apply(prefix []byte, message subscription, ts moldau.Timestamp) {
	present := message.instruction >= subscribe // subscribe or subscribeIfPresent
	s.value = s.value[:0]
	if present {
		s.value = message.appendTo(s.value)
	}
	s.key = append(append(s.key[:0], prefix...), message.primaryKey...)
	slot, ok := s.slotOf(s.key)
	if !ok {
		key := string(s.key)
		// The store is not read, so assume that it has the key, and that a deletion needs a
		// tombstone.
		slot = s.add(cacheEntry[string, string]{rawKey: key, key: key, stored: true}).slot
	}
	row := &s.slots[slot]
	s.markDirty(row)
	row.value = string(s.value)
	row.present = present
	row.time = ts
}

// each calls f for the subscriptions to the foreign key with the given prefix. The subscription is
// valid only during the call.
func (s *subscriptionStore) each(prefix []byte, f func(subscription)) (failed error) {
	s.scan(prefixRange(prefix), func(row KeyValue[string, string], err error) bool {
		failed = err
		if err != nil {
			return false
		}
		s.value = append(s.value[:0], row.Value...)
		message, err := subscriptionSerde{}.Decode(s.value)
		if err != nil {
			failed = s.store.DecodeError(err)
			return false
		}
		f(message)
		return true
	})
	return failed
}

// Committed empties the cache.
func (s *subscriptionStore) Committed() {
	s.index.Clear()
	clear(s.slots)
	s.slots = s.slots[:0]
	s.dirty = s.dirty[:0]
	s.sorted = s.sorted[:0]
	s.size = 0
	s.maxSize = s.store.CacheLimit(0 /* used */) // lets other caches borrow the unused memory
}
