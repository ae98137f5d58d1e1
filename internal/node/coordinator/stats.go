package coordinator

import (
	"github.com/moldau/moldau/internal/core/rsm"
)

// Each shows every machine that is active to look, one at a time, and returns when all were seen. look changes nothing in them.
func (c *Coordinator[M, R]) Each(visit func(partition int32, m M)) {
	c.eachLoop(func(l *loop[M, R]) {
		for _, s := range l.sortedShards() {
			if s.active {
				visit(s.p.Name.Partition, s.machine)
			}
		}
	})
}

// Stats tells how the machines are. It waits for a round of each loop.
func (c *Coordinator[M, R]) Stats() rsm.Stats {
	loops := len(c.loops)
	sum := rsm.Stats{Loops: loops, WaitingMax: loops * inboxMax, AwaitingLoadMax: loops * deferredMax, UncommittedMax: uncommittedMax, Unreadable: c.Unreadable()}
	for _, l := range c.loops {
		sum.Waiting += l.inbox.queueLength()
	}
	c.eachLoop(func(l *loop[M, R]) { l.addTo(&sum) })
	return sum
}

// Unreadable is Stats.Unreadable without a wait.
func (c *Coordinator[M, R]) Unreadable() int { return int(c.unreadable.Load()) }

func (l *loop[M, R]) addTo(sum *rsm.Stats) {
	sum.AwaitingLoad += len(l.deferred)
	sum.Reloads += l.reloads
	sum.Rejected += l.rejectedAppends
	sum.LoadTimeMax = max(sum.LoadTimeMax, l.loadTimeMax)
	for _, s := range l.shards {
		switch {
		case s.active:
			sum.Active++
		case s.failed:
			sum.Failed++
		default:
			sum.Loading++
		}
		sum.Uncommitted = max(sum.Uncommitted, len(s.uncommitted))
	}
}

// eachLoop runs job in a round of each loop that has not ended, one at a time, and waits for that.
func (c *Coordinator[M, R]) eachLoop(job func(*loop[M, R])) {
	for _, l := range c.loops {
		done := make(chan struct{})
		if l.inbox.putInternal(func(l *loop[M, R]) { job(l); close(done) }) {
			<-done
		}
	}
}
