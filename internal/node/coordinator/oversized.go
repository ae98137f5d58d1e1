package coordinator

import (
	"fmt"
	"time"

	"github.com/moldau/moldau/internal/kit/humanize"
)

const (
	// largeOutputBytesMax is the limit of an rsm.Output that IsLarge, unless max.message.bytes is higher. A
	// classic group has one record, with the subscriptions and assignments of all its members.
	largeOutputBytesMax = 16 << 20
	// oversizedWarningTime outlasts the pause between two rebalances of a group that cannot start.
	oversizedWarningTime = 10 * time.Minute
)

type oversizedOutput struct {
	warning string
	at      time.Time
}

// reportOversized tells the operator of a rejected group, because no error code can tell its members why.
func (c *Coordinator[M, R]) reportOversized(topic string, first R, limit int) {
	var group string
	if r, ok := any(first).(interface{ Group() string }); ok {
		group = r.Group()
	}
	warning := fmt.Sprintf("the group %.300q cannot rebalance, because its subscriptions and assignments exceed "+
		"%d bytes; split the group, or run: moldau topic alter %s -c max.message.bytes=%d",
		group, limit, humanize.ShellWord(topic), 2*limit)
	isKnown := len(c.Warnings()) > 0
	c.oversized.Store(&oversizedOutput{warning: warning, at: c.opt.Env.Clock.Now()})
	if !isKnown {
		c.opt.Logger.Warn("a group is too large to be stored", "error", warning)
	}
}

// Warnings describes the last group that was too large, if that was recent.
func (c *Coordinator[M, R]) Warnings() []string {
	last := c.oversized.Load()
	if last == nil || c.opt.Env.Clock.Now().Sub(last.at) > oversizedWarningTime {
		return nil
	}
	return []string{last.warning}
}
