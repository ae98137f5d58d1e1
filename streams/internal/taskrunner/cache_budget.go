package taskrunner

import "sync/atomic"

// defaultCacheBytes is the default for Config.CacheBytes.
const defaultCacheBytes = 128 << 20

// cacheBudget divides the instance's memory for cached committed entries evenly among its open
// stores.
type cacheBudget struct {
	bytes           int64
	openStores      atomic.Int64
	splitPartitions atomic.Int64
}

func (c *cacheBudget) perStore() int { return int(c.bytes / max(c.openStores.Load(), 1)) }

// perSplitPartition returns the limit for the records in the lanes of one partition. All lanes
// together may use half as much again as the caches.
func (c *cacheBudget) perSplitPartition() int {
	return int(c.bytes / 2 / max(c.splitPartitions.Load(), 1))
}
