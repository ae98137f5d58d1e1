package share

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
)

// LockTerms is what a request says about the locks that it acquires or renews.
type LockTerms struct {
	Holder   string        // names the client for operators
	Duration time.Duration // at most the group's; 0 selects that of the member
}

// DurationFor returns the time in which a member must acknowledge or renew such a lock.
func (t LockTerms) DurationFor(m Member, c *config.ShareDelivery) time.Duration {
	if t.Duration > 0 {
		return min(t.Duration, c.LockDuration)
	}
	return m.LockDuration(c)
}

// A delivery is what the records of one response have in common. It never changes.
type delivery struct {
	holder string
	sentAt time.Duration // since the load of the partition
}

// A Lock describes consecutive records that one client holds.
type Lock struct {
	First, Last moldau.Offset
	Holder      string
	// Age includes renewals, and starts again at a new leader.
	Age time.Duration
}

// OldestLocks returns at most n locks, the oldest first.
func (p *Partition) OldestLocks(n int) (locks []Lock) {
	for s := range p.where(hasLocks) {
		if s.isSent() {
			locks = append(locks, Lock{
				First:  s.first,
				Last:   s.end - 1,
				Holder: s.sent.holder,
				Age:    p.now - s.sent.sentAt,
			})
		}
	}
	slices.SortStableFunc(locks, func(a, b Lock) int { return cmp.Compare(b.Age, a.Age) })
	return locks[:min(len(locks), n)]
}
