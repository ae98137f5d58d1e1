// Package clustertime lets the nodes of a cluster agree on the time, so that one wrong clock can
// neither expire data nor give it a wrong age (docs/internals/replication.md).
//
// Every registration and heartbeat of a broker carries a reading of its clock. The active controller
// keeps the recent [Readings], adds its own, and responds with their median. The median of three or
// more clocks lies between two correct ones if a single clock is wrong. Two clocks confirm the time
// only if they agree.
//
// Each broker derives an [Estimate] from the responses. While the broker's clock is right, the
// estimate is that clock's time.
package clustertime

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// Tolerance is the largest difference between two clocks that agree. It exceeds roundTripMax, so
	// that a delayed message does not look like a wrong clock.
	Tolerance = 10 * time.Second
	// roundTripMax is the longest time after which the response to a request is still used.
	roundTripMax = 6 * time.Second
	// disputeTime is how long the median must contradict a confirmed estimate to replace it. It
	// outlasts the readings that waited in the sockets of a paused controller, each of which counts
	// for readingLifetime.
	disputeTime = 3 * readingLifetime
)

// Estimate is a broker's view of the cluster's time. It is an immutable value. Its methods take the
// time of the broker's own clock as local.
type Estimate struct {
	state  state
	gapMax time.Duration // the longest time between two calls of Observe that counts in full
	// The cluster's time was value when the broker's clock showed local.
	value, local time.Time

	unconfirmedSince time.Time // on the broker's clock
	confirmedAt      time.Time
	disputedSince    time.Time // zero unless the last median contradicted value
	skew             time.Duration
	dedicated        ControllerSkew
}

type state int

const (
	unconfirmed state = iota // no second clock has agreed since the broker started
	confirmed
	unchecked // the cluster has no other clock to compare with
)

// ControllerSkew is how far the clock of a dedicated active controller is ahead of the cluster's time.
type ControllerSkew struct {
	Node int32
	Skew time.Duration
}

// NewEstimate returns the estimate of a broker that has just started. heartbeatInterval is
// broker.heartbeat.interval.ms.
func NewEstimate(local time.Time, heartbeatInterval time.Duration) Estimate {
	return Estimate{
		gapMax:           heartbeatInterval + Tolerance,
		value:            local,
		local:            local,
		unconfirmedSince: local,
	}
}

// Now returns the cluster's time. Between two responses the estimate advances with the broker's
// monotonic clock. A long gap counts only in part, in case that clock has jumped too.
func (e *Estimate) Now(local time.Time) time.Time {
	if e.state == unchecked {
		return local
	}
	elapsed := max(local.Sub(e.local), 0)
	return e.value.Add(min(elapsed, e.gapMax))
}

// Confirms reports whether t is known to have passed, within the Tolerance. Nothing may be deleted
// because of its age at t otherwise.
func (e *Estimate) Confirms(t, local time.Time) bool {
	switch e.state {
	case unchecked:
		return true
	case confirmed:
		return !t.After(e.Now(local).Add(Tolerance))
	default:
		return false
	}
}

// IsConfirmed reports whether a second clock has agreed on the time.
func (e *Estimate) IsConfirmed() bool { return e.state == confirmed }

// UnconfirmedFor returns how long the broker has waited for a second clock, or 0 if it does not wait.
func (e *Estimate) UnconfirmedFor(local time.Time) time.Duration {
	if e.state != unconfirmed {
		return 0
	}
	return local.Sub(e.unconfirmedSince)
}

// ConfirmedAt returns when a second clock first agreed, or the zero time. What the broker has noted
// about earlier times may come from a wrong clock.
func (e *Estimate) ConfirmedAt() time.Time { return e.confirmedAt }

// Skew returns how far the broker's clock was ahead of the cluster's time at the last response. It
// is 0 if they agreed.
func (e *Estimate) Skew() time.Duration { return e.skew }

// ControllerSkew is like Skew for an active controller that is no broker, and so cannot report it.
func (e *Estimate) ControllerSkew() ControllerSkew { return e.dedicated }

// Observe returns the estimate after a registration or heartbeat that was sent at the local time
// sent. resp is nil if the request failed. The estimate keeps running only while it is called.
func (e Estimate) Observe(sent, local time.Time, resp kmsg.Response) Estimate {
	e.value = e.Now(local)
	e.local = local
	// tags is nil unless the controller has accepted the request. They hold its verdict, which is
	// the result of comparing the clocks.
	tags := acceptedTags(resp)
	if tags == nil {
		return e
	}
	v, ok := parseVerdict(tags)
	switch {
	// v.unchecked means that the controller expects no second clock.
	case !ok || v.unchecked:
		e.state = unchecked
		e.value = local
	case local.Sub(sent) > roundTripMax:
		return e
	case v.isConfirmed(): // at least two clocks agree
		// v.latest is the median, or the later of the middle two clocks.
		e.confirm(v.latest)
	case e.state != confirmed:
		if e.state == unchecked {
			e.unconfirmedSince = local
		}
		e.state = unconfirmed
		// Records that are stamped with the later of two times cannot expire early.
		e.value = v.latest
	}
	e.skew = 0
	e.dedicated = ControllerSkew{}
	if e.state == confirmed {
		e.skew = skewOf(local, e.value)
	}
	// dedicatedNode is the controller's ID if it is no broker, and otherwise -1. v.controller is
	// its time.
	if e.state == confirmed && v.dedicatedNode >= 0 {
		e.dedicated = ControllerSkew{Node: v.dedicatedNode, Skew: skewOf(v.controller, e.value)}
	}
	return e
}

// confirm takes a median on which at least two clocks agree.
func (e *Estimate) confirm(median time.Time) {
	switch {
	case agree(e.local, median):
		e.value = e.local
	case e.state != confirmed:
		e.value = median
	case agree(e.value, median): // the local clock is wrong, but the estimate is right
	case e.disputedSince.IsZero():
		e.disputedSince = e.value
		return
	case e.value.Sub(e.disputedSince) < disputeTime:
		return
	default:
		e.value = median
	}
	e.disputedSince = time.Time{}
	e.state = confirmed
	if e.confirmedAt.IsZero() {
		e.confirmedAt = e.value
	}
}

// skewOf returns how far a is ahead of b on the wall clock, or 0 if they agree.
func skewOf(a, b time.Time) time.Duration {
	skew := a.Round(0).Sub(b.Round(0)) // Round strips the monotonic reading
	if skew.Abs() <= Tolerance {
		return 0
	}
	return skew
}

func agree(a, b time.Time) bool { return skewOf(a, b) == 0 }
