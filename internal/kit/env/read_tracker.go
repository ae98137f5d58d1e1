package env

import (
	"sync"
	"time"
)

// ReadTracker tells the leading reader of a file, which is the furthest ahead, from readers that
// follow soon after. Caching the data does not help the leading reader, which will not read it
// again, but it helps a reader that follows. The zero value is ready to use and safe for concurrent
// use.
type ReadTracker struct {
	mu   sync.Mutex
	upTo int64     // end of the leading reader's last read
	at   time.Time // when that read happened
}

// readTrackerTTL is how long a read is remembered.
const readTrackerTTL = time.Minute

// RecordRead records a read of n bytes at pos. It reports whether this is the leading reader: no
// recent read has covered pos or a later position.
func (t *ReadTracker) RecordRead(pos int64, n int, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if pos < t.upTo && now.Sub(t.at) < readTrackerTTL {
		return false
	}
	t.upTo, t.at = pos+int64(n), now
	return true
}
