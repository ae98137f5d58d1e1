package cli

import (
	"fmt"
	"time"
)

// throttledProgress updates a progress line at most once per second, starting after the first
// second.
type throttledProgress struct {
	line *progress // the status line on standard error
	now  func() time.Time
	last time.Time // when the line was last updated
}

func (c *cli) newThrottledProgress() *throttledProgress {
	return &throttledProgress{line: newProgress(c.stderr), now: c.now, last: c.now()}
}

// show calls text only if the line is due for an update.
func (p *throttledProgress) show(text func() string) {
	if now := p.now(); now.Sub(p.last) >= time.Second {
		p.last = now
		p.line.show(text())
	}
}

func (p *throttledProgress) showBytes(done, total int64) {
	p.show(func() string { return fmt.Sprintf("%s of %s", formatBytes(float64(done)), formatBytes(float64(total))) })
}

func (p *throttledProgress) clear() { p.line.clear() }
