package throttle

import (
	"math"
	"testing"
	"time"
)

func TestLimiterKeepsTheRate(t *testing.T) {
	var l Limiter
	start := time.Unix(1000, 0)
	now := start
	l.SetRate(1000)
	for range 100 {
		l.Record(now, 500)
		now = now.Add(l.Delay(now))
	}
	if got, want := now.Sub(start), 50*time.Second-creditMax; got != want {
		t.Errorf("50,000 bytes at 1,000 bytes per second took %v, want %v", got, want)
	}
	for range 100 {
		l.Record(now, 1000)
	}
	if got := l.Delay(now); got != debtMax+time.Second {
		t.Errorf("delay after undelayed traffic: %v", got)
	}
	l.SetRate(math.MaxInt64)
	l.Record(now, 1<<30)
	if l.Delay(now) != 0 {
		t.Errorf("delay without a limit: %v", l.Delay(now))
	}
}
