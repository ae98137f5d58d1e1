package logmanager

import (
	"context"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

const (
	// minSleep is the shortest sleep. The runtime's timers are not more precise.
	minSleep = time.Millisecond
	// maxDebt limits cpuYielder.debt, and therefore the length of a sleep. A task that has yielded
	// for maxDebt longer than it has worked stops yielding.
	maxDebt = 10 * time.Millisecond
)

// cpuYielder makes a background task yield the CPU to request handling, which keeps tail latency
// low. The task yields for about as long as it works and no longer, so it makes progress even on a
// saturated machine (ADR 0013). A cpuYielder is not safe for concurrent use.
type cpuYielder struct {
	clock          env.Clock
	yieldProcessor func()
	requests       func() int64 // total number of requests served

	lastRequests int64         // request count at the last sleep
	since        time.Time     // when the task last resumed work
	debt         time.Duration // time worked minus time yielded
}

// yield offers the CPU to other runnable threads. If there are none, it takes less than a
// microsecond.
func (c *cpuYielder) yield() {
	if c.debt = min(c.debt+c.lap(), maxDebt); c.debt < -maxDebt {
		return
	}
	c.yieldProcessor()
	c.debt -= c.lap()
}

// maybeSleep sleeps off the accumulated debt if requests were served since the last sleep. It
// returns ctx's error if ctx interrupts the sleep.
func (c *cpuYielder) maybeSleep(ctx context.Context) error {
	if c.yield(); c.debt < minSleep || c.requests() == c.lastRequests {
		return nil
	}
	c.lastRequests = c.requests()
	err := env.Sleep(ctx, c.clock, c.debt)
	c.since, c.debt = c.clock.Now(), 0
	return err
}

// lap returns the time since the previous lap and starts a new one.
func (c *cpuYielder) lap() time.Duration {
	before := c.since
	c.since = c.clock.Now()
	return c.since.Sub(before)
}
