package objectstore

import (
	"sync"
	"time"
)

const (
	defaultTimeout = 20 * time.Second
	// slowSyncBytesPerSecond extends the wait for the response to an upload, during which the
	// server may sync the object to a slow disk.
	slowSyncBytesPerSecond = 16 << 20
	// writeTimeoutFactorMax limits the growth of a writeTimeout.
	writeTimeoutFactorMax = 32
	// writeTimeoutMemory is how long a writeTimeout stays raised, at its highest factor, after the
	// last write that exceeded the unraised timeout.
	writeTimeoutMemory = time.Hour
)

// writeTimeout is the factor by which the timeouts of a store's writes are raised. A gateway may
// accept an object at once and confirm it minutes later, and a copy within the server is silent
// until it ends. No fixed timeout suits those and also detects a dead connection soon, so the factor
// doubles whenever a write times out. All writes share it, because a retry may use another key.
type writeTimeout struct {
	mu struct {
		sync.Mutex
		factor  int
		expires time.Time
	}
}

// factor returns the factor for a write that begins now.
func (t *writeTimeout) factor(now time.Time) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !now.Before(t.mu.expires) {
		t.mu.factor = 1
	}
	return t.mu.factor
}

// require records that a write has exceeded the unraised timeout, and raises the factor to at least
// the given one.
func (t *writeTimeout) require(factor int, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.factor = min(max(t.mu.factor, factor), writeTimeoutFactorMax)
	t.mu.expires = now.Add(writeTimeoutMemory)
}
