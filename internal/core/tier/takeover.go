package tier

import (
	"time"

	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// The limits of the time between heartbeats. A cluster writes these objects to the bucket to show
// that it is running, and each announces the interval until the next (docs/internals/tiers-and-backups.md).
const (
	heartbeatIntervalMin = 250 * time.Millisecond
	heartbeatIntervalMax = 10 * time.Second
	// announcedIntervalMax also covers the writes to a slow store.
	announcedIntervalMax = 5 * time.Minute
)

// HeartbeatInterval returns the time between the heartbeats of a broker. tasks is the interval of
// its tiered storage tasks, which is at most remote.log.manager.task.interval.ms.
func HeartbeatInterval(tasks time.Duration) time.Duration {
	return min(max(tasks, heartbeatIntervalMin), heartbeatIntervalMax)
}

// intervalAfter returns the time until the next heartbeat that h announces, within the limit.
func intervalAfter(h staterecord.Heartbeat) time.Duration {
	return time.Duration(min(h.IntervalMs, announcedIntervalMax.Milliseconds())) * time.Millisecond
}

// startDelay returns how long a broker that has started with the heartbeat h waits before it writes
// to the bucket. It may have been started from a copy of another cluster's disks, whose next
// heartbeat would reveal that. That is two intervals, with a margin for slow writes.
func startDelay(h staterecord.Heartbeat) time.Duration { return 2*intervalAfter(h) + 2*time.Second }

// Silence returns how long an observer must see no heartbeat after h before it regards the owner as
// stopped. That is longer than the startDelay of an owner that has just restarted.
func Silence(h staterecord.Heartbeat) time.Duration {
	return startDelay(h) + intervalAfter(h) + 3*time.Second
}

// LastHeartbeat returns the heartbeat of owner with the highest sequence in a listing of the bucket, or
// zero.
func LastHeartbeat(listing *staterecord.Owners, owner ident.UUID) staterecord.Heartbeat {
	var last staterecord.Heartbeat
	for _, h := range listing.Heartbeats {
		if h.Owner == owner && h.Sequence > last.Sequence {
			last = h
		}
	}
	return last
}

// Holder returns the claim to a topic with the highest generation. A claim is an object in the bucket
// by which a cluster declares that it owns the topic, and each takeover raises the generation. The Owner
// is zero if several clusters have that generation, because all of them give up. ok is false if there
// is no claim.
func Holder(listing *staterecord.Owners, topic ident.TopicID) (holder staterecord.Claim, ok bool) {
	for _, c := range listing.Claims[topic] {
		switch {
		case !ok || c.Generation > holder.Generation:
			holder = c
			ok = true
		case c.Generation == holder.Generation:
			holder.Owner = ident.UUID{}
		}
	}
	return holder, ok
}

// Takeover returns the ownership with which the cluster with the owner ID self takes a topic. It
// may do so once IsDisturbed has stayed false for Silence(o.Former), where o.Former is the last
// heartbeat of the present owner.
//
// isObservable is false if an owner could be running unnoticed: it writes no heartbeats, or the
// topic has no claim that would name it.
func Takeover(
	listing *staterecord.Owners, topic ident.TopicID, self ident.UUID,
) (o staterecord.Ownership, isObservable bool) {
	holder, isClaimed := Holder(listing, topic)
	o.Generation = holder.Generation + 1
	if holder.Owner.IsZero() || holder.Owner == self {
		// If the claim is this cluster's own, or is tied so that all give up, there is no other
		// owner to watch.
		return o, isClaimed
	}
	o.Former = Former(listing, holder.Owner)
	return o, o.Former.Sequence > 0
}

// Former returns the last heartbeat of an owner from which a topic is to be taken. Its Sequence is
// 0 if none is listed.
func Former(listing *staterecord.Owners, owner ident.UUID) staterecord.Heartbeat {
	h := LastHeartbeat(listing, owner)
	h.Owner = owner
	return h
}

// IsDisturbed reports whether a later listing shows a sign of life of the former owner, or a claim of
// another cluster that takes the topic too.
func IsDisturbed(o staterecord.Ownership, listing *staterecord.Owners, topic ident.TopicID) bool {
	holder, ok := Holder(listing, topic)
	isClaimed := ok && holder.Generation >= o.Generation
	return isClaimed || LastHeartbeat(listing, o.Former.Owner).Sequence > o.Former.Sequence
}
