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

func (p *throttledProgress) show(line func() string) {
	if now := p.now(); now.Sub(p.last) >= time.Second {
		p.last = now
		p.p.show(line())
	}
}

func (p *throttledProgress) showBytes(done, total int64) {
	p.show(func() string { return fmt.Sprintf("%s of %s", formatBytes(float64(done)), formatBytes(float64(total))) })
}

func (p *throttledProgress) clear() { p.p.clear() }
