package throttle

import (
	"context"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

const (
	// minSleep is the shortest sleep. The runtime's timers are not more precise.
	minSleep = time.Millisecond
	// maxDebt limits the debt, which is the time that a task has worked minus the time that it has
	// yielded. It is thus the longest sleep. A task whose debt is below -maxDebt stops yielding.
	maxDebt = 10 * time.Millisecond
)

// CPUYielder makes a background task yield the CPU to request handling, which keeps tail latency
// low. The task yields for about as long as it works and no longer, so it makes progress even on a
// saturated machine. A CPUYielder is not safe for concurrent use.
type CPUYielder struct {
	clock          env.Clock
	yieldProcessor func()
	requests       func() int64 // total number of requests served

	lastRequests int64         // request count at the last sleep
	since        time.Time     // when the task last resumed work
	debt         time.Duration // time worked minus time yielded
}

// NewCPUYielder returns a CPUYielder for a task that begins now. requests returns the total number
// of requests that the broker has served.
func NewCPUYielder(clock env.Clock, requests func() int64) *CPUYielder {
	return &CPUYielder{clock: clock, yieldProcessor: env.YieldProcessor, requests: requests, since: clock.Now()}
}

// Yield offers the CPU to other runnable threads. If there are none, it takes less than a
// microsecond.
func (c *CPUYielder) Yield() {
	c.debt = min(c.debt+c.Lap(), maxDebt)
	if c.debt < -maxDebt {
		return
	}
	c.yieldProcessor()
	c.debt -= c.Lap()
}

// MaybeSleep sleeps off the accumulated debt if requests were served since the last sleep. It
// returns ctx's error if ctx interrupts the sleep.
func (c *CPUYielder) MaybeSleep(ctx context.Context) error {
	c.Yield()
	if c.debt < minSleep || c.requests() == c.lastRequests {
		return nil
	}
	c.lastRequests = c.requests()
	err := env.Sleep(ctx, c.clock, c.debt)
	c.since, c.debt = c.clock.Now(), 0
	return err
}

// Lap returns the time since the previous lap and starts a new one. A task calls it after a wait that
// must not count as work.
func (c *CPUYielder) Lap() time.Duration {
	before := c.since
	c.since = c.clock.Now()
	return c.since.Sub(before)
}
