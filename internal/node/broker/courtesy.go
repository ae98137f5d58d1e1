package broker

import (
	"context"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

const (
	// restMin is the shortest rest: the runtime's timers do no better.
	restMin = time.Millisecond
	// owedMax bounds a rest, and how much longer than it has worked a task lets others have its processor.
	owedMax = 10 * time.Millisecond
)

// courtesy has a task in the background give way to clients for as long as it works, and no longer: on a machine that is always busy it
// still gets on (ADR 0013). It belongs to the task's goroutine.
type courtesy struct {
	clock          env.Clock
	yieldProcessor func()
	requests       func() int64 // how many were served so far

	seen  int64         // requests at the last rest
	since time.Time     // when the task last went back to work
	owed  time.Duration // how much longer it has worked than given way
}

// yield lets whoever waits for the processor have it. Where nobody does it takes less than a microsecond.
func (c *courtesy) yield() {
	if c.owed = min(c.owed+c.lap(), owedMax); c.owed < -owedMax {
		return
	}
	c.yieldProcessor()
	c.owed -= c.lap()
}

// rest sleeps for what is owed, if clients were served meanwhile. It returns the error of ctx where that ends the sleep.
func (c *courtesy) rest(ctx context.Context) error {
	if c.yield(); c.owed < restMin || c.requests() == c.seen {
		return nil
	}
	c.seen = c.requests()
	err := env.Sleep(ctx, c.clock, c.owed)
	c.since, c.owed = c.clock.Now(), 0
	return err
}

// lap returns the time since the last lap, and begins the next.
func (c *courtesy) lap() time.Duration {
	before := c.since
	c.since = c.clock.Now()
	return c.since.Sub(before)
}
