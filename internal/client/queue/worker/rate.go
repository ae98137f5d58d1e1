package worker

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"golang.org/x/time/rate"

	"github.com/moldau/moldau/internal/kit/env"
)

// membersAgeMax is how soon a worker notices that others have joined or left its queue.
const membersAgeMax = 2 * time.Second

// newLimiter spaces the requests evenly. It allows a burst only where timers would be too coarse.
func newLimiter(e *Endpoint) *rate.Limiter {
	if e == nil || e.PerSecond == 0 {
		return nil
	}
	const burstsPerSecond = 100
	return rate.NewLimiter(rate.Limit(e.PerSecond), max(int(e.PerSecond/burstsPerSecond), 1))
}

// awaitRate returns false if ctx ends or the worker is interrupted first.
func (w *worker) awaitRate(ctx context.Context) bool {
	if w.limiter == nil {
		return true
	}
	turn := w.limiter.Reserve()
	if !w.sleep(ctx, turn.Delay()) {
		turn.Cancel()
		return false
	}
	return true
}

// shareRate gives this worker an equal part of the rate, until it stops.
func (w *worker) shareRate(client *kadm.Client) {
	<-w.joining.Done()
	for {
		groups, _ := client.DescribeShareGroups(w.polling, w.Queue) // the part stays as it is
		if members := len(groups[w.Queue].Members); members > 0 {
			w.limiter.SetLimit(rate.Limit(w.Post.PerSecond / float64(members)))
		}
		if env.Sleep(w.polling, env.RealClock{}, membersAgeMax) != nil {
			return
		}
	}
}
