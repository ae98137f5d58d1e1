package command

import (
	"fmt"
	"time"
)

// ThrottledProgress updates a progress line at most once per second, starting after the first
// second.
type ThrottledProgress struct {
	line *Progress // the status line on standard error
	now  func() time.Time
	last time.Time // when the line was last updated
}

// NewThrottledProgress returns a status line on standard error.
func (c *CLI) NewThrottledProgress() *ThrottledProgress {
	return &ThrottledProgress{line: NewProgress(c.Stderr), now: c.Now, last: c.Now()}
}

// Show calls text only if the line is due for an update.
func (p *ThrottledProgress) Show(text func() string) {
	if now := p.now(); now.Sub(p.last) >= time.Second {
		p.last = now
		p.line.Show(text())
	}
}

func (p *ThrottledProgress) ShowBytes(done, total int64) {
	p.Show(func() string { return fmt.Sprintf("%s of %s", FormatBytes(float64(done)), FormatBytes(float64(total))) })
}

func (p *ThrottledProgress) Clear() { p.line.Clear() }
