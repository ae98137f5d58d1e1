package taskrunner

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

func TestPollWaitsForEarlyCommit(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		awaited    *Input
		commitTime time.Duration
		wantDelay  time.Duration
	}{
		"no waiting record": {commitTime: 16 * ms, wantDelay: minPollInterval},
		"waiting record":    {awaited: new(Input), commitTime: 16 * ms, wantDelay: 21 * ms},
		"hung commit":       {awaited: new(Input), commitTime: time.Minute, wantDelay: 100 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			config := Config{Clock: env.Real().Clock, CommitInterval: 100 * ms, MinCommitInterval: 10 * ms}
			i := &Instance{config: config}
			w := &Worker{instance: i, tasks: []*Task{{merge: merge{awaited: c.awaited}}}}
			w.early.cost = 16 * ms
			i.workers = []*Worker{w}
			start := time.Now()
			i.poller.init(i)
			i.poller.changedAt = start
			i.poller.wake.Notify()
			delay := make(chan time.Duration)
			go func() {
				i.poller.awaitNextPoll(t.Context(), minPollInterval, idlePollInterval)
				delay <- time.Since(start)
			}()

			time.Sleep(ms) // the poller has set its timer
			begun := time.Now()
			w.postponePoll(begun)
			time.Sleep(c.commitTime)
			w.early.observe(begun, time.Now(), &config)
			i.poller.committed.Notify()
			if got := <-delay; got != c.wantDelay {
				t.Errorf("%s: the poll began after %v, want %v", name, got, c.wantDelay)
			}
		})
	}
}
