package tier

import (
	"errors"
	"fmt"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/remote"
)

// errDeferred is the error of a deletion in a grace period (docs/internals/tiers-and-backups.md).
// That period follows a gap in the heartbeats that the cluster writes to the store. The cluster may
// then be a copy whose original still needs the objects. Tasks avoid the error by calling defersDeletions first.
var errDeferred = errors.New("deletions wait for the end of the grace period")

// defersDeletions reports whether the guard, through which all changes to the store pass, would now
// refuse a deletion, or make it wait for the first heartbeat.
func (g *guard) defersDeletions() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	// The keeper tracks the heartbeats, and is nil until the broker has caught up with the metadata.
	return g.mu.keeper == nil || g.mu.keeper.DefersDeletions(g.m.image.Load(), g.m.graceMs.Load())
}

// refusedDisputeIntervals is the number of heartbeat intervals between the attempts to write a dispute
// that the store has refused.
const refusedDisputeIntervals = 6

// writeDispute writes a dispute, an object that tells the cluster which has taken over this one's
// objects to delete nothing. It reports whether the heartbeat task must run again for that. A
// failure is not reported, because a cluster that only rehearses a restore may have read-only
// credentials.
func (g *guard) writeDispute() (mustRunAgain bool) {
	g.mu.Lock()
	isStarted := g.mu.keeper != nil
	g.mu.Unlock()
	if !isStarted {
		return false
	}
	// These are the owner IDs of the clusters that have taken over and have no dispute in the store
	// yet.
	pending := g.m.image.Load().PendingDisputes()
	if len(pending) == 0 {
		return false
	}
	now := g.m.Env.Clock.Now()
	if now.Before(g.nextDisputeAt) {
		return true
	}
	err := g.putMarker(remote.DisputeKey(pending[0]))
	switch {
	case err == nil:
		_ = g.commitToMetadata(&staterecord.OwnerChange{DisputeWritten: pending[0]}) // a failure leaves it pending
	case errors.Is(err, objectstore.ErrPermission):
		g.nextDisputeAt = now.Add(refusedDisputeIntervals * g.interval)
	}
	return true
}

// graceWarning describes the grace period if it is disputed or delays a deletion, and otherwise returns "".
func (m *Manager) graceWarning(im *metadata.Image) string {
	grace := im.Grace()
	left := time.Duration(m.graceMs.Load()-grace.ElapsedMs) * time.Millisecond
	remedy := fmt.Sprintf("set %s=0 for all brokers, and remove that setting after a minute", config.RemoteGraceKey)
	switch {
	case grace.Disputed:
		return "another cluster claims to own the same objects, so none are deleted. One of the two is a " +
			"copy or a successor of the other. If the other cluster is the right owner, stop this one and run there: " +
			"moldau tier take-ownership --keep-local. Otherwise " + remedy
	case grace.Active && left > 0 && m.hasPendingDeletions(im):
		return fmt.Sprintf("objects are not deleted for another %v, because after a restart of all brokers "+
			"or a takeover, another cluster may still need them. If there is no such cluster, you can %s",
			left.Round(time.Second), remedy)
	}
	return ""
}

// hasPendingDeletions reports whether this broker knows of objects that it has yet to delete.
func (m *Manager) hasPendingDeletions(im *metadata.Image) bool {
	for t := range im.RemoteTombstones() { // the deleted topics that may still have objects
		if im.DeletedTopic(t.TopicID) == nil {
			return true
		}
	}
	for _, l := range m.leaderships() {
		if m.isReadOnly(l.id.Topic) {
			continue
		}
		if !im.Tiered(l.name.Topic) && l.hasDeferredDeletions.Load() { // tiered storage was turned off
			return true
		}
		// cleaned is the remote log as of the last deletions. It is loaded before the image, which
		// must not be older.
		cleaned := l.cleaned.Load()
		current := m.image.Load().RemoteLog(l.id.Topic, l.id.Index)
		for range droppedSegments(cleaned, current, m.keptFrom(current)) {
			return true
		}
	}
	return false
}
