//go:build !linux

package load

import (
	"context"
	"time"
)

// usePreciseTimers has nothing to do where sleeps are the runtime's.
func usePreciseTimers() {}

func sleepUntil(ctx context.Context, t time.Time) {
	timer := time.NewTimer(time.Until(t))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
