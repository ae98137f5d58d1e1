package broker

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

// pace bounds the bytes that all passes together move in a second.
type pace struct {
	rate atomic.Uint64 // bytes a second, the bits of a float

	mu    sync.Mutex
	moved float64 // bytes so far
	paid  float64 // those of them that have had their time
	since time.Time
}

func (r *pace) set(rate float64) { r.rate.Store(math.Float64bits(rate)) }

// wait waits until n more bytes may have been moved. A new rate holds for waits under way too,
// within a second. It returns the error of ctx once that is done.
func (r *pace) wait(ctx context.Context, clock env.Clock, n int64) error {
	r.mu.Lock()
	r.pay(clock.Now())
	r.moved += float64(n)
	due := r.moved
	r.mu.Unlock()
	for {
		r.mu.Lock()
		rate := r.pay(clock.Now())
		left := (due - r.paid) / rate // seconds
		r.mu.Unlock()
		if left < 1e-9 {
			return ctx.Err()
		}
		if err := env.Sleep(ctx, clock, time.Duration(min(left, 1)*float64(time.Second))+1); err != nil {
			return err
		}
	}
}

// pay has the bytes have the time since the last call, at the rate of now, which it returns. The
// caller holds the lock.
func (r *pace) pay(now time.Time) float64 {
	rate := max(math.Float64frombits(r.rate.Load()), 1)
	r.paid = min(r.moved, r.paid+rate*now.Sub(r.since).Seconds())
	r.since = now
	return rate
}
