package registry

import (
	"context"
	"errors"
	"sync"
	"time"
)

// cache holds the results of requests to the registry. Errors are not cached.
type cache[K comparable, V any] struct {
	maxAge time.Duration // 0 means that values do not expire

	mu struct {
		sync.Mutex
		entries map[K]*cacheEntry[V]
	}
}

// cacheEntry is the result of one load. Its fields are valid once loaded is closed.
type cacheEntry[V any] struct {
	loaded    chan struct{}
	createdAt time.Time
	value     *V
	err       error
}

// maxCacheEntries limits a cache. A full cache evicts an arbitrary entry.
const maxCacheEntries = 1000

var errLoadPanicked = errors.New("loading the schema panicked")

// get returns the value for key, calling load if there is none. Concurrent calls for a key share
// one load. It runs without the lock, so that a slow request does not delay other keys.
func (c *cache[K, V]) get(key K, load func() (*V, error)) (*V, error) {
	e, isNew := c.findOrAdd(key)
	if isNew {
		defer c.finish(key, e)
		e.value, e.err = load()
		return e.value, e.err
	}
	<-e.loaded
	// The other caller gave up. A timeout is shared instead, like any failure of the registry, so
	// that the callers do not wait for one timeout after another.
	if errors.Is(e.err, context.Canceled) {
		return c.get(key, load)
	}
	return e.value, e.err
}

func (c *cache[K, V]) findOrAdd(key K) (_ *cacheEntry[V], isNew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.mu.entries[key]
	if e != nil && (c.maxAge == 0 || time.Since(e.createdAt) < c.maxAge) {
		return e, false
	}
	if c.mu.entries == nil {
		c.mu.entries = make(map[K]*cacheEntry[V])
	}
	for other := range c.mu.entries {
		if len(c.mu.entries) < maxCacheEntries {
			break
		}
		delete(c.mu.entries, other)
	}
	// load overwrites the error, unless it panics.
	e = &cacheEntry[V]{loaded: make(chan struct{}), createdAt: time.Now(), err: errLoadPanicked}
	c.mu.entries[key] = e
	return e, true
}

// finish releases the callers that wait for e, and removes it if its load has failed.
func (c *cache[K, V]) finish(key K, e *cacheEntry[V]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.err != nil && c.mu.entries[key] == e {
		delete(c.mu.entries, key)
	}
	close(e.loaded)
}
