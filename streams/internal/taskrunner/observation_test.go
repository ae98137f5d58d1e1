package taskrunner

import (
	"testing"
	"time"

	"github.com/moldau/moldau/streams/internal/logtest"
)

func TestSlowPollsInterruptTheObservation(t *testing.T) {
	for name, c := range map[string]struct {
		gap, idleTimeout time.Duration
		isInterrupted    bool
	}{
		"slow brokers":       {gap: 4 * time.Second, idleTimeout: 10 * time.Second},
		"short idle timeout": {gap: 2 * time.Second, idleTimeout: time.Second},
		"very slow brokers":  {gap: 6 * time.Second, idleTimeout: 10 * time.Second, isInterrupted: true},
		"the logged remedy":  {gap: 6 * time.Second, idleTimeout: 13 * time.Second},
	} {
		warnings := 0
		logger := logtest.To(func(string, error) { warnings++ })
		pp := &progressPoller{instance: &Instance{config: Config{IdleTimeout: c.idleTimeout, Logger: logger}}}
		start := time.Unix(1000, 0)
		previous := &progressSnapshot{at: start, noOutageSince: start}
		for range 2 * minLoggedSlowPolls {
			next := &progressSnapshot{at: previous.at.Add(c.gap)}
			next.noOutageSince = pp.noOutageSince(previous, next, next.at)
			previous = next
		}
		if isInterrupted := previous.noOutageSince.After(start); isInterrupted != c.isInterrupted {
			t.Errorf("%s: interrupted is %v", name, isInterrupted)
		}
		if warnsOnce := warnings == 1; warnsOnce != c.isInterrupted {
			t.Errorf("%s: got %d warnings", name, warnings)
		}
	}
}
