package run

import "sync/atomic"

// defaultCacheBytes is what a process may hold where nothing else is said.
const defaultCacheBytes = 128 << 20

// cacheBudget divides what a process may hold of committed rows among its open stores.
type cacheBudget struct {
	bytes      int64
	openStores atomic.Int64
}

func (c *cacheBudget) perStore() int { return int(c.bytes / max(c.openStores.Load(), 1)) }
