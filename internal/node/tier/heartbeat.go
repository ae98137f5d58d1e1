package tier

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/tier"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/remote"
)

// A cluster shows with marker objects in the store which objects are its own
// (docs/internals/tiers-and-backups.md). A claim names the owner of a topic, and periodic
// heartbeats show that the owner is running. A dispute objects to another cluster's takeover.
// tier.Keeper decides from a listing of these markers what to write, and this file carries that
// out. The guard, a wrapper of the store, holds the keeper and refuses changes to other clusters'
// objects. The queue m.heartbeats runs a single task, whose key is the empty struct.

const (
	// reportPause is the time that the metadata gets to catch up with a listing.
	reportPause = 100 * time.Millisecond
	// confirmationPause precedes the listing that confirms a write. It keeps a store whose listings lag
	// from being flooded.
	confirmationPause = 10 * time.Millisecond
	// claimsPerRun keeps the claims of many topics from delaying a heartbeat.
	claimsPerRun = 16
)

// start lets the heartbeat task run. The broker must have caught up with the metadata.
func (g *guard) start() {
	g.mu.Lock()
	g.mu.keeper = tier.NewKeeper(g.m.image.Load(), g.m.Env.Clock.Now(), g.interval)
	g.mu.Unlock()
	g.m.heartbeats.schedule(struct{}{}, atOnce)
}

// publishImage stores im in Manager.image. The keeper sees it in the same step.
func (g *guard) publishImage(im *metadata.Image) {
	g.mu.Lock()
	old := g.m.image.Swap(im)
	if g.mu.keeper != nil {
		g.mu.keeper.Observe(im, g.m.Env.Clock.Now())
	}
	g.mu.Unlock()
	if endsIdleness := tier.IsIdle(im.Heartbeat()) && im.Heartbeat() == old.Heartbeat(); endsIdleness {
		g.m.heartbeats.schedule(struct{}{}, atOnce)
	}
}

// isIdle reports whether the cluster writes idle heartbeats, whose listings succeed.
func (g *guard) isIdle() bool {
	_, isListed := g.recentListing(math.MaxInt64, tier.IdleInterval+g.interval)
	return isListed && tier.IsIdle(g.m.image.Load().Heartbeat())
}

// keepOwnership is the heartbeat task. Every broker runs it while the cluster can own objects,
// and the controller accepts one heartbeat per interval.
func (g *guard) keepOwnership(struct{}) (again time.Duration, err error) {
	again, err = g.runPlan()
	mayHaveUnwrittenDispute := g.writeDispute()
	if mayHaveUnwrittenDispute && again == notAgain {
		again = g.interval
	}
	g.mu.Lock()
	hasRecovered := g.mu.failure != nil && err == nil
	g.mu.failure = err
	close(g.mu.changed)
	g.mu.changed = make(chan struct{})
	g.mu.Unlock()
	if hasRecovered {
		g.m.retryFailedTasks()
	}
	return again, err
}

// runPlan lists the markers and makes the writes that the keeper asks for. It returns the delay
// until the next run.
func (g *guard) runPlan() (again time.Duration, err error) {
	g.mu.Lock()
	keeper := g.mu.keeper
	g.mu.Unlock()
	if keeper == nil || !needsHeartbeats(g.m.image.Load()) {
		return notAgain, nil
	}
	owners, err := g.list(g.m.ctx, 0 /* maxAge */)
	if err != nil {
		return notAgain, err
	}
	g.mu.Lock()
	im := g.m.image.Load()
	now := g.m.Env.Clock.Now()
	plan := keeper.Plan(im, owners.Owners, now)
	proposal := keeper.Next(im, owners.Owners, now, ident.NewUUID(g.m.Env.Rand), g.writeTime, g.m.graceMs.Load())
	// Confirmed means that a listing has shown that this cluster is no copy of another one.
	isConfirmed := keeper.IsConfirmed(im)
	g.mu.Unlock()

	if plan.Report != nil { // the listing shows another cluster
		if err := g.commitToMetadata(plan.Report); err != nil {
			return g.interval, err
		}
		return reportPause, nil
	}
	if plan.Heartbeat.Sequence > 0 { // it is committed, but missing in the store
		if err := g.putHeartbeat(plan.Heartbeat); err != nil {
			return notAgain, err
		}
	}
	claims := plan.Claims[:min(len(plan.Claims), claimsPerRun)]
	err = g.m.Env.Parallel("tier claim", len(claims), claimsPerRun, func(i int) error {
		return g.putMarker(remote.ClaimKey(claims[i]))
	})
	if err != nil {
		return notAgain, err
	}
	if plan.Advance { // the next heartbeat is due
		if err := g.advance(proposal, owners); err != nil {
			return g.interval, err
		}
	}
	hasWritten := len(claims) > 0 || plan.Heartbeat.Sequence > 0
	switch {
	case hasWritten || (plan.Advance && !isConfirmed):
		return confirmationPause, nil
	// After the first idle heartbeat, each broker checks that the store has it, and else writes it.
	case plan.Advance && tier.IsIdle(im.Heartbeat()) && tier.IsIdle(g.m.image.Load().Heartbeat()):
		return tier.IdleInterval - g.writeTime, nil
	case plan.Advance:
		return max(g.interval-g.writeTime, 0), nil // the write has used a part of the interval
	case plan.Wait == 0: // no topic needs heartbeats
		return notAgain, nil
	}
	return plan.Wait, nil
}

func needsHeartbeats(im *metadata.Image) bool {
	mayHaveClaims := im.Heartbeat().Sequence > 0 // of deleted topics
	return mayHaveClaims || tier.NeedsHeartbeats(im)
}

// advance proposes a heartbeat. The broker whose proposal is committed writes it.
func (g *guard) advance(change *staterecord.OwnerChange, owners listing) error {
	err := g.commitToMetadata(change)
	im := g.m.image.Load()
	if err != nil || im.Heartbeat() != change.Next {
		return err
	}
	if err := g.putHeartbeat(change.Next); err != nil {
		return err
	}
	// At this cluster's first heartbeat, any claim belongs to another cluster.
	if change.Next.Sequence == 1 && len(owners.Claims) > 0 {
		g.m.Logger.Warn("another cluster has topics in this remote store; both leave each other's objects alone, " +
			"but a prefix of its own for each cluster makes a restore simpler")
	}
	heartbeats, claims := tier.Obsolete(im, owners.Owners)
	var keys []string
	for _, h := range heartbeats {
		keys = append(keys, remote.HeartbeatKey(h))
	}
	for _, c := range claims {
		keys = append(keys, remote.ClaimKey(c))
	}
	if tier.HasObsoleteDispute(im, owners.Owners) {
		keys = append(keys, remote.DisputeKey(change.Next.Owner))
	}
	for _, key := range keys[:min(len(keys), claimsPerRun)] { // more could delay the next heartbeat
		_ = g.Store.Delete(g.m.ctx, key) // the next heartbeat tries again
	}
	return nil
}

// commitToMetadata sends change to the controller.
func (g *guard) commitToMetadata(change *staterecord.OwnerChange) error {
	if err := g.m.Controller.ChangeOwner(g.m.ctx, change); err != nil {
		return fmt.Errorf("the controller has not confirmed a heartbeat for the remote store: %w", err)
	}
	return nil
}

func (g *guard) putHeartbeat(h staterecord.Heartbeat) error {
	begun := g.m.Env.Clock.Now()
	err := g.putMarker(remote.HeartbeatKey(h))
	g.writeTime = g.m.Env.Clock.Now().Sub(begun)
	return err
}

// putMarker writes a heartbeat, a claim or a dispute. Its content is for people, and some servers
// reject an empty object.
func (g *guard) putMarker(key string) error {
	return objectstore.PutBytes(g.m.ctx, g.Store, key, []byte("cluster "+g.m.ClusterID+"\n"))
}

// storeHasHeartbeatAfter reports whether the store has had, for an interval, a heartbeat that
// follows the one with the given sequence. A broker that is cut off finds it there, and stops
// writing.
func (g *guard) storeHasHeartbeatAfter(sequence int64) bool {
	own := g.m.image.Load().Heartbeat()
	// The first later heartbeat is the one to find. The second is proposed only once a listing has
	// shown the first, and an interval has passed.
	return own.Sequence >= sequence+2
}

// observeOwnership handles a new heartbeat, grace period or dispute, or a change of a topic's ownership.
func (m *Manager) observeOwnership(im *metadata.Image, r metadata.Resource) {
	id, err := ident.ParseUUID(r.Name)
	if err != nil { // only the resource of a topic's ownership is named by an ID
		m.guard.observeHeartbeat(im)
		return
	}
	m.heartbeats.schedule(struct{}{}, atOnce)
	t := im.TopicByID(id)
	if t == nil || !im.Ownership(id).ReadOnly {
		return
	}
	if im.Tiered(t.Name) {
		m.Logger.Warn("the remote store is read-only for a topic, because another cluster may use its objects",
			"topic", t.Name)
	}
	m.retryTasksOf(t)
}

// retryTasksOf ends the backoffs of a topic's tasks, so that a read-only one forgets their failures.
func (m *Manager) retryTasksOf(t *metadata.Topic) {
	for i := range int32(len(t.Partitions)) {
		if l := m.leadershipOf(remote.Partition{Topic: t.ID, Index: i}); l != nil {
			m.copies.retry(l)
			m.cleanups.retry(l)
		}
		if p := m.Partitions.Get(t.ID, i); p != nil {
			m.verifications.retry(p)
		}
	}
}

// observeHeartbeat schedules the heartbeat task after a new heartbeat in the metadata. Until a
// listing has confirmed that this cluster is no copy of another one, the other tasks cannot change
// the store, so it runs almost at once. Afterwards, the usual interval is enough.
func (g *guard) observeHeartbeat(im *metadata.Image) {
	g.mu.Lock()
	isConfirmed := g.mu.keeper != nil && g.mu.keeper.IsConfirmed(im)
	g.mu.Unlock()
	switch {
	case !isConfirmed:
		g.m.heartbeats.schedule(struct{}{}, confirmationPause)
	case !tier.IsIdle(im.Heartbeat()): // an idle heartbeat permits nothing, so no listing must confirm it
		g.m.heartbeats.schedule(struct{}{}, g.interval)
	}
}

func heartbeatProblem(_ struct{}, err error) string {
	return fmt.Sprintf("this broker cannot show other clusters that its objects are in use: %v", err)
}

// listedTopicsMax is the number of topics that readOnlyWarning names.
const listedTopicsMax = 5

// readOnlyWarning describes the read-only topics, or returns "" if there are none.
func readOnlyWarning(im *metadata.Image) string {
	var names []string
	for t := range im.ReadOnlyTopics() {
		if im.Tiered(t.Name) {
			names = append(names, t.Name)
		}
	}
	if len(names) == 0 || im.IsBackupCopy() {
		return ""
	}
	if more := len(names) - listedTopicsMax; more > 0 {
		names = append(names[:listedTopicsMax], fmt.Sprintf("and %d more", more))
	}
	return fmt.Sprintf("the remote store is read-only for the topics %s, because this cluster was restored, "+
		"recovered or copied, or another cluster has taken them over. Their records are not uploaded and stay on "+
		"the local disks. If no other cluster uses them, run: moldau tier take-ownership. If a copy of this cluster "+
		"has taken them, stop it and add --keep-local", strings.Join(names, ", "))
}
