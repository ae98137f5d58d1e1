package cli

import (
	"fmt"
	"time"
)

// throttledProgress updates a progress line at most once per second, starting after the first
// second.
type throttledProgress struct {
	p    *progress
	now  func() time.Time
	last time.Time
}

func (c *cli) newThrottledProgress() *throttledProgress {
	return &throttledProgress{newProgress(c.stderr), c.now, c.now()}
}

func (e *throttledProgress) show(line func() string) {
	if now := e.now(); now.Sub(e.last) >= time.Second {
		e.last = now
		e.p.show(line())
	}
}

func (e *throttledProgress) showBytes(done, total int64) {
	e.show(func() string { return fmt.Sprintf("%s of %s", formatBytes(float64(done)), formatBytes(float64(total))) })
}

func (e *throttledProgress) clear() { e.p.clear() }
