package throttle

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

// One second of work takes one second on an idle broker. It takes two while requests are being
// served, even if each yield loses the CPU for a long time.
func TestCPUYielderYieldsAsLongAsItWorks(t *testing.T) {
	for name, tt := range map[string]struct {
		requests        int64 // during each step
		yieldTime, want time.Duration
	}{
		"alone":             {0, 0, time.Second},
		"with clients":      {1, 0, 2 * time.Second},
		"on a busy machine": {1, 4 * time.Millisecond, 2 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			var served int64
			begun := time.Now()
			c := CPUYielder{
				clock:          env.Real().Clock,
				yieldProcessor: func() { time.Sleep(tt.yieldTime) },
				requests:       func() int64 { return served },
				since:          begun,
			}
			for range 10_000 {
				time.Sleep(100 * time.Microsecond)
				served += tt.requests
				if err := c.MaybeSleep(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			if took := time.Since(begun); (took - tt.want).Abs() > 2*maxDebt {
				t.Errorf("%s: took %v, want %v", name, took, tt.want)
			}
		})
	}
}
