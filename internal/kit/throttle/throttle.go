// Package throttle limits the rate of transfers whose size is known only afterwards, such as the
// responses to replica fetches (KIP-73), and the CPU time of background tasks.
package throttle

import (
	"math"
	"sync"
	"time"
)

const (
	// creditMax limits bursts: an idle limiter saves up at most this much time's worth of bytes.
	creditMax = time.Second
	// debtMax is the delay beyond which Record ignores further bytes. Some traffic is counted but
	// never waits. Without this limit, it would block the traffic that does wait long after it has
	// ended.
	debtMax = 10 * time.Second
)

// Limiter limits a byte rate. The zero value has no limit. It is safe for concurrent use.
type Limiter struct {
	mu struct {
		sync.Mutex
		rate      int64     // bytes per second; 0 means no limit
		paidUntil time.Time // when the recorded bytes will have been transferred at that rate
	}
}

// SetRate sets the limit in bytes per second. math.MaxInt64 or a value below 1 removes it. A new
// limit discards the bytes recorded so far.
func (l *Limiter) SetRate(bytesPerSecond int64) {
	if bytesPerSecond < 0 || bytesPerSecond == math.MaxInt64 {
		bytesPerSecond = 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.rate != bytesPerSecond {
		l.mu.rate, l.mu.paidUntil = bytesPerSecond, time.Time{}
	}
}

// Record counts n transferred bytes.
func (l *Limiter) Record(now time.Time, n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.rate == 0 || l.mu.paidUntil.Sub(now) > debtMax {
		return
	}
	if earliest := now.Add(-creditMax); l.mu.paidUntil.Before(earliest) {
		l.mu.paidUntil = earliest
	}
	l.mu.paidUntil = l.mu.paidUntil.Add(time.Duration(n) * time.Second / time.Duration(l.mu.rate))
}

// Delay returns how long the next transfer must wait, or 0 if it may start.
func (l *Limiter) Delay(now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.mu.paidUntil.Sub(now), 0)
}
