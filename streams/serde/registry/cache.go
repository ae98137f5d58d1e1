package registry

import "sync"

// cache holds the results of requests to the registry. Errors are not cached.
type cache[K comparable, V any] struct {
	mu struct {
		sync.RWMutex
		values map[K]*V
	}
}

// maxCacheEntries limits a cache. A full cache evicts an arbitrary entry.
const maxCacheEntries = 1000

// get returns the value for key, calling load if there is none. load runs without the lock, so that a
// slow request does not delay cached keys.
func (c *cache[K, V]) get(key K, load func() (*V, error)) (*V, error) {
	c.mu.RLock()
	v := c.mu.values[key]
	c.mu.RUnlock()
	if v != nil {
		return v, nil
	}
	v, err := load()
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if first := c.mu.values[key]; first != nil {
		return first, nil
	}
	if c.mu.values == nil {
		c.mu.values = make(map[K]*V)
	}
	for other := range c.mu.values {
		if len(c.mu.values) < maxCacheEntries {
			break
		}
		delete(c.mu.values, other)
	}
	c.mu.values[key] = v
	return v, nil
}
