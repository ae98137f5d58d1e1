package env

import (
	"sync"
	"time"
)

// ReadTracker tells the first reader of a part of a file from those that come soon after. What the first has read is of no use to itself any
// more; who comes behind it shows that others want it. Its zero value is ready, and it may be used concurrently.
type ReadTracker struct {
	mu   sync.Mutex
	upTo int64 // where the first reader is
	at   time.Time
}

// readTrackerTTL is for how long a reader is remembered.
const readTrackerTTL = time.Minute

// RecordRead notes a read of n bytes at pos, and reports whether nobody has read there or further on lately.
func (t *ReadTracker) RecordRead(pos int64, n int, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if pos < t.upTo && now.Sub(t.at) < readTrackerTTL {
		return false
	}
	t.upTo, t.at = pos+int64(n), now
	return true
}
