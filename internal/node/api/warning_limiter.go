package api

import (
	"sync"
	"time"
)

// warningLimiter limits a log message that every retry of a client would otherwise repeat.
type warningLimiter struct {
	mu struct {
		sync.Mutex
		lastLogged map[string]time.Time
	}
}

// A message is logged once per key and interval. The limiter starts over at maxWarningKeys.
const (
	warningInterval = 10 * time.Minute
	maxWarningKeys  = 1000
)

// due reports whether the message for key should be logged now, and if so records that it was.
func (w *warningLimiter) due(key string, now time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if at, ok := w.mu.lastLogged[key]; ok && now.Sub(at) < warningInterval {
		return false
	}
	if w.mu.lastLogged == nil || len(w.mu.lastLogged) >= maxWarningKeys {
		w.mu.lastLogged = make(map[string]time.Time)
	}
	w.mu.lastLogged[key] = now
	return true
}
