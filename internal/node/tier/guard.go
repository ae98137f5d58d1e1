package tier

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/core/tier"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/remote"
)

// errReadOnly is the error of a write or deletion for a topic whose objects the cluster does not own.
var errReadOnly = errors.New("this cluster does not own the objects of the topic")

// guard wraps the object store for the background tasks of tiered storage, such as uploads and
// cleanups. It lets them change only the objects that the cluster owns (docs/internals/tiers-and-backups.md).
//
// Each cluster keeps marker objects in the store: a claim for each of its topics, and periodic
// heartbeats that show that it is running. A listing of them tells who owns a topic.
//
// The deletion of a segment waits for a listing that begins after the call, because the clock of a
// suspended machine may stand still. Writes, and deletions of manifests (the lists of a partition's
// segments), destroy no records. They accept a listing from the last heartbeat interval. No segment
// is deleted in the grace period after a gap in the heartbeats.
type guard struct {
	objectstore.Store
	m        *Manager
	interval time.Duration // between heartbeats
	// writeTime is the duration of the last write of a heartbeat. The heartbeat task owns it.
	writeTime time.Duration
	// nextDisputeAt is the earliest time to write a dispute again that the store has refused. A
	// dispute objects to another cluster's takeover. The heartbeat task owns the field.
	nextDisputeAt time.Time

	listingTurn chan struct{} // one slot, held during a listing

	mu struct {
		sync.Mutex
		keeper  *tier.Keeper  // judges the listings; nil until Manager.Start
		listing listing       // the last one that succeeded
		begun   int64         // the number of listings that have begun
		failure error         // of the last run of the heartbeat task
		changed chan struct{} // closed after each run, and then replaced
	}
}

// listing holds the marker objects that the store had at one time.
type listing struct {
	*staterecord.Owners
	number int64 // counts the listings, in the order in which they began
	begun  time.Time
}

func newGuard(m *Manager, store objectstore.Store) *guard {
	g := &guard{Store: store, m: m, interval: tier.HeartbeatInterval(m.interval), listingTurn: make(chan struct{}, 1)}
	g.mu.changed = make(chan struct{})
	return g
}

// Put implements objectstore.Store.
func (g *guard) Put(ctx context.Context, key string, r io.ReaderAt, size int64) error {
	k, _ := remote.ParseKey(key) // an invalid key yields the zero topic ID, which await rejects
	if err := g.await(ctx, k.Partition.Topic, g.interval); err != nil {
		return err
	}
	// owner is the ID under which the cluster writes its heartbeats.
	owner := g.m.image.Load().Heartbeat().Owner
	err := g.Store.Put(ctx, key, r, size)
	// A failed write may still take effect, and a topic may be deleted during a write. Either can
	// leave an object behind that no cleanup looks for.
	if err != nil || g.m.image.Load().TopicByID(k.Partition.Topic) == nil {
		g.m.watchLateWrite(k, owner) // a task looks for that object later
	}
	return err
}

// Delete implements objectstore.Store.
func (g *guard) Delete(ctx context.Context, key string) error {
	k, _ := remote.ParseKey(key) // as in Put
	var maxAge time.Duration     // 0 for a segment, which needs a new listing
	if k.Manifest {
		maxAge = g.interval
	}
	if err := g.await(ctx, k.Partition.Topic, maxAge); err != nil {
		return err
	}
	if !k.Manifest && g.defersDeletions() {
		return errDeferred
	}
	return g.Store.Delete(ctx, key)
}

// await returns nil once a listing that is younger than maxAge permits changes to the objects of a
// topic. It waits while the heartbeat task can still settle the question.
func (g *guard) await(ctx context.Context, topic ident.TopicID, maxAge time.Duration) error {
	for isFirst := true; ; isFirst = false {
		if !g.m.image.Load().Owns(topic) {
			return errReadOnly
		}
		owners, err := g.list(ctx, maxAge)
		if err != nil {
			return err
		}
		changed, err := g.check(owners, topic)
		if changed == nil {
			return err
		}
		if isFirst {
			// The heartbeat task writes what the listing lacks. Its queue has only this one key.
			g.m.heartbeats.schedule(struct{}{}, atOnce)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// check judges a listing. If the answer must wait for the heartbeat task, it returns a channel that
// is closed after that task's next run. Otherwise the error is nil if the objects may be changed.
func (g *guard) check(owners listing, topic ident.TopicID) (<-chan struct{}, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.listing.number > owners.number {
		owners = g.mu.listing
	}
	im, keeper := g.m.image.Load(), g.mu.keeper
	if keeper != nil {
		keeper.Wake(g.m.Env.Clock.Now())
	}
	switch {
	case !im.Owns(topic):
		return nil, errReadOnly
	case keeper == nil: // the heartbeat task has not started
		return g.mu.changed, nil
	case keeper.Permits(im, owners.Owners, topic):
		return nil, nil
	case g.mu.failure != nil:
		return nil, g.mu.failure
	}
	return g.mu.changed, nil
}

// list returns a listing that began after the call, or less than maxAge ago. Concurrent calls share one.
func (g *guard) list(ctx context.Context, maxAge time.Duration) (listing, error) {
	g.mu.Lock()
	before := g.mu.begun
	g.mu.Unlock()
	if l, ok := g.recentListing(before, maxAge); ok {
		return l, nil
	}
	select {
	case g.listingTurn <- struct{}{}:
		defer func() { <-g.listingTurn }()
	case <-ctx.Done():
		return listing{}, ctx.Err()
	}
	if l, ok := g.recentListing(before, maxAge); ok {
		return l, nil
	}
	g.mu.Lock()
	g.mu.begun++
	l := listing{number: g.mu.begun, begun: g.m.Env.Clock.Now()}
	g.mu.Unlock()
	owners, err := remote.ListOwners(ctx, g.Store)
	if err != nil {
		return listing{}, err
	}
	l.Owners = owners
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.listing = l
	return l, nil
}

// recentListing returns the last listing, and whether it began after the listing with the given
// number, or less than maxAge ago.
func (g *guard) recentListing(number int64, maxAge time.Duration) (listing, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.mu.listing
	isYoung := l.Owners != nil && g.m.Env.Clock.Now().Sub(l.begun) < maxAge
	return l, l.number > number || isYoung
}

// isReadOnly reports whether the cluster only reads the objects of a topic.
func (m *Manager) isReadOnly(topic ident.TopicID) bool {
	return m.image.Load().Ownership(topic).ReadOnly
}

type replicaTask = func(*partition.Partition) (time.Duration, error)

// onlyIfOwned returns a task that skips read-only topics. Their replicas keep the local segments,
// because the owner may delete the objects at any time.
func (m *Manager) onlyIfOwned(run replicaTask) replicaTask {
	return func(p *partition.Partition) (again time.Duration, err error) {
		if m.isReadOnly(p.ID) {
			return notAgain, nil
		}
		return run(p)
	}
}
