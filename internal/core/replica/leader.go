// Package replica tracks the leader-side replication state of a partition: follower progress, the
// ISR and the high watermark.
//
// It is a pure state machine. The caller reports appends, flushes and fetches and acts on the
// output. The package does no I/O, reads no clock and takes no locks.
package replica

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/must"
)

// Config is the partition's metadata for one leader epoch.
type Config struct {
	Self     moldau.BrokerID
	Epoch    moldau.LeaderEpoch
	Began    time.Time // start of the epoch; ISR members count as caught up then
	Replicas []moldau.BrokerID
	InSync   []moldau.BrokerID
	// MinInSync is min.insync.replicas of the topic; the effective value is at most the number of
	// replicas (L-12).
	MinInSync int
	// Durable limits the high watermark to flushed offsets, so that records that a power loss could
	// remove are neither readable nor acknowledged (flush.messages=1).
	Durable bool
}

// Leader is the replication state of a partition during one leader epoch.
type Leader struct {
	cfg           Config
	end           moldau.Offset // the leader's log end offset
	durable       moldau.Offset // the leader's log is flushed below this offset
	syncEnd       moldau.Offset // the high watermark follows durable until that has reached syncEnd
	highWatermark moldau.Offset
	followers     []follower // sorted by ID
}

type follower struct {
	id         moldau.BrokerID
	end        moldau.Offset // last fetch offset; in durable mode, all below is flushed
	fetchedAt  time.Time
	caughtUpAt time.Time // last time it had reached the leader's log end offset
	endAtFetch moldau.Offset
}

// Output reports the effect of an event.
type Output struct {
	// Advanced is set when the high watermark rose.
	Advanced bool
}

// NewLeader returns the state for a new leader epoch, given the log end offset, the flushed offset
// and the last known high watermark.
func NewLeader(cfg Config, end, durable, highWatermark moldau.Offset) *Leader {
	must.True(highWatermark <= end, "high watermark %d exceeds log end offset %d", highWatermark, end)
	must.True(durable <= end, "flushed offset %d exceeds log end offset %d", durable, end)
	l := &Leader{cfg: cfg, end: end, durable: durable, highWatermark: highWatermark}
	l.setFollowers(cfg.Replicas)
	l.maybeAdvanceHighWatermark()
	return l
}

// setFollowers rebuilds the follower list from replicas, keeping the progress of existing
// followers.
func (l *Leader) setFollowers(replicas []moldau.BrokerID) {
	known := l.followers
	l.followers = nil
	for _, id := range replicas {
		if id == l.cfg.Self {
			continue
		}
		f := follower{id: id, end: -1}
		if i, ok := findFollower(known, id); ok {
			f = known[i]
		} else if slices.Contains(l.cfg.InSync, id) {
			f.caughtUpAt = l.cfg.Began
		}
		l.followers = append(l.followers, f)
	}
	slices.SortFunc(l.followers, func(a, b follower) int { return cmp.Compare(a.id, b.id) })
}

func findFollower(followers []follower, id moldau.BrokerID) (int, bool) {
	return slices.BinarySearchFunc(followers, id, func(f follower, id moldau.BrokerID) int { return cmp.Compare(f.id, id) })
}

// Config returns the current config. The caller must not modify its slices.
func (l *Leader) Config() Config { return l.cfg }

// Epoch is the leader epoch.
func (l *Leader) Epoch() moldau.LeaderEpoch { return l.cfg.Epoch }

// HighWatermark returns the offset below which all records are on every in-sync replica.
func (l *Leader) HighWatermark() moldau.Offset { return l.highWatermark }

// InSync returns the ISR. The caller must not modify it.
func (l *Leader) InSync() []moldau.BrokerID { return l.cfg.InSync }

// EnoughInSync reports whether the ISR is large enough to accept an acks=all append (L-12).
func (l *Leader) EnoughInSync() bool { return len(l.cfg.InSync) >= l.minInSync() }

// minInSync is the effective minimum: a topic with fewer replicas than the minimum still works
// (L-12).
func (l *Leader) minInSync() int { return min(l.cfg.MinInSync, len(l.cfg.Replicas)) }

// Durable reports whether records are flushed before they are acknowledged.
func (l *Leader) Durable() bool { return l.cfg.Durable }

// RequireSync keeps the high watermark below end until the leader's log is synced that far. Call it
// before Appended.
func (l *Leader) RequireSync(end moldau.Offset) { l.syncEnd = max(l.syncEnd, end) }

// Appended records the leader's new log end offset.
func (l *Leader) Appended(end moldau.Offset) Output {
	must.True(end >= l.end, "log end offset decreased from %d to %d within a leader epoch", l.end, end)
	l.end = end
	return l.maybeAdvanceHighWatermark()
}

// Flushed records that the leader's log is flushed below end.
func (l *Leader) Flushed(end moldau.Offset) Output {
	must.True(end <= l.end, "flushed offset %d exceeds log end offset %d", end, l.end)
	l.durable = max(l.durable, end)
	return l.maybeAdvanceHighWatermark()
}

// Fetched records a follower's fetch at offset at, which implies that it has all earlier records
// . In durable mode, a follower flushes before it fetches further. A fetch beyond the leader's
// log end offset is ignored, because that follower has diverged.
func (l *Leader) Fetched(replicaID moldau.BrokerID, at moldau.Offset, now time.Time) Output {
	i, ok := findFollower(l.followers, replicaID)
	if !ok || at > l.end {
		return Output{}
	}
	f := &l.followers[i]
	switch {
	case at == l.end:
		f.caughtUpAt = now
	case !f.fetchedAt.IsZero() && at >= f.endAtFetch:
		f.caughtUpAt = f.fetchedAt // it has reached the log end offset of its previous fetch
	}
	f.end, f.fetchedAt, f.endAtFetch = at, now, l.end
	return l.maybeAdvanceHighWatermark()
}

// Reconfigured applies new metadata within the same leader epoch.
func (l *Leader) Reconfigured(cfg Config) Output {
	must.True(cfg.Self == l.cfg.Self && cfg.Epoch == l.cfg.Epoch,
		"broker %d, epoch %d: reconfigured as broker %d, epoch %d", l.cfg.Self, l.cfg.Epoch, cfg.Self, cfg.Epoch)
	cfg.Began = l.cfg.Began
	l.cfg = cfg
	l.setFollowers(cfg.Replicas)
	return l.maybeAdvanceHighWatermark()
}

// Lagging returns the ISR followers that have not been caught up since deadline, sorted by ID
//
func (l *Leader) Lagging(deadline time.Time) []moldau.BrokerID {
	var ids []moldau.BrokerID
	for _, f := range l.followers {
		if slices.Contains(l.cfg.InSync, f.id) && f.end < l.end && f.caughtUpAt.Before(deadline) {
			ids = append(ids, f.id)
		}
	}
	return ids
}

// maybeAdvanceHighWatermark raises the high watermark to the lowest log end offset in the ISR. The
// high watermark does not move while the ISR is below its minimum size and never decreases
// within an epoch.
func (l *Leader) maybeAdvanceHighWatermark() Output {
	if !l.EnoughInSync() {
		return Output{}
	}
	low := l.end
	if l.cfg.Durable || l.durable < l.syncEnd {
		low = l.durable
	}
	for _, f := range l.followers {
		if f.end < low && slices.Contains(l.cfg.InSync, f.id) {
			low = f.end
		}
	}
	if low <= l.highWatermark {
		return Output{}
	}
	l.highWatermark = low
	return Output{Advanced: true}
}
