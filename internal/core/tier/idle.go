package tier

import (
	"time"

	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Clouds bill each request, so a cluster whose metadata has not changed for idleAfter writes idle
// heartbeats, which announce a longer interval (docs/internals/tiers-and-backups.md). Ownership stays as safe:
//
//   - Copies and takeovers derive their waits from the announced interval, as earlier releases do.
//   - An idle heartbeat permits no change to objects. The broker first writes an ordinary one and lists
//     it, so two clusters that have diverged in a long interval find each other before they do harm.
//   - Any change of the metadata ends the idleness. That includes the stop of a broker, so a rolling
//     restart leaves no gap in the heartbeats.
const (
	idleAfter = 10 * time.Minute
	// IdleInterval is the time between idle heartbeats.
	IdleInterval = 75 * time.Second
)

// IsIdle reports whether h is an idle heartbeat.
func IsIdle(h staterecord.Heartbeat) bool { return h.IntervalMs == IdleInterval.Milliseconds() }

// Wake ends the idleness, because the broker wants to change objects. It must then run Plan.
func (k *Keeper) Wake(now time.Time) { k.activeAt = now }

// mayIdle is false if an operator has chosen a short interval.
func (k *Keeper) mayIdle(now time.Time) bool {
	return k.interval == heartbeatIntervalMax && now.Sub(k.activeAt) >= idleAfter
}

// pauseAfter returns the time from the cluster's heartbeat h to its next one.
func (k *Keeper) pauseAfter(h staterecord.Heartbeat, now time.Time) time.Duration {
	switch {
	case !IsIdle(h):
		return k.interval
	case k.mayIdle(now):
		return IdleInterval
	case k.activeAt.Before(k.lastAt): // another broker is idle, and must not cause a flood of heartbeats
		return k.interval
	}
	return 0
}

// announcement returns the interval of the next heartbeat. writeTime is the duration of the last write.
func (k *Keeper) announcement(now time.Time, writeTime time.Duration) time.Duration {
	if k.mayIdle(now) && writeTime < k.interval {
		return IdleInterval
	}
	return k.interval + writeTime
}

// elapsedSince returns how much of a grace period the heartbeat after h uses up. That is at most one
// interval, so a pause of the cluster does not count.
func (k *Keeper) elapsedSince(h staterecord.Heartbeat, now time.Time) time.Duration {
	if IsIdle(h) { // Wake may have shortened the interval
		return min(now.Sub(k.lastAt), IdleInterval)
	}
	return k.interval
}
