package broker

import (
	"context"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

const (
	// minSleep is the shortest rest: the runtime's timers do no better.
	minSleep = time.Millisecond
	// maxDebt bounds a rest, and how much longer than it has worked a task lets others have its processor.
	maxDebt = 10 * time.Millisecond
)

// cpuYielder has a task in the background give way to clients for as long as it works, and no longer: on a machine that is always busy it
// still gets on (ADR 0013). It belongs to the task's goroutine.
type cpuYielder struct {
	clock          env.Clock
	yieldProcessor func()
	requests       func() int64 // how many were served so far

	lastRequests int64         // requests at the last rest
	since        time.Time     // when the task last went back to work
	debt         time.Duration // how much longer it has worked than given way
}

// yield lets whoever waits for the processor have it. Where nobody does it takes less than a microsecond.
func (c *cpuYielder) yield() {
	if c.debt = min(c.debt+c.lap(), maxDebt); c.debt < -maxDebt {
		return
	}
	c.yieldProcessor()
	c.debt -= c.lap()
}

// maybeSleep sleeps for what is owed, if clients were served meanwhile. It returns the error of ctx where that ends the sleep.
func (c *cpuYielder) maybeSleep(ctx context.Context) error {
	if c.yield(); c.debt < minSleep || c.requests() == c.lastRequests {
		return nil
	}
	c.lastRequests = c.requests()
	err := env.Sleep(ctx, c.clock, c.debt)
	c.since, c.debt = c.clock.Now(), 0
	return err
}

// lap returns the time since the last lap, and begins the next.
func (c *cpuYielder) lap() time.Duration {
	before := c.since
	c.since = c.clock.Now()
	return c.since.Sub(before)
}
