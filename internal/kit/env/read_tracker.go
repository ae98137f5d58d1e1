package env

import (
	"sync"
	"time"
)

// ReadTracker distinguishes the leading reader of a file from readers that follow soon after. The
// leading reader will not reread its data, whereas a second reader shows that caching is
// worthwhile. The zero value is ready to use and safe for concurrent use.
type ReadTracker struct {
	mu   sync.Mutex
	upTo int64 // end of the leading reader's last read
	at   time.Time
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
