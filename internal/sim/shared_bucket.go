package sim

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/tier"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/objectstore/memstore"
	"github.com/moldau/moldau/internal/store/remote"
)

// This file simulates several clusters on one tiered storage bucket: an original, clones of its
// disks and restores of its backups. All of them try to change the objects of one topic all the
// time, and operators try to take it over. A cluster is reduced to its committed metadata and to
// brokers that follow it with a delay, because the rest of a run covers what happens inside a
// cluster.

// The owner of a topic is the one cluster that may change its objects. It writes marker objects to
// the bucket: a claim, which one of a higher generation overrides, and periodic heartbeats. After a
// restart or a takeover it deletes nothing for a grace period, sharedGrace.
const (
	sharedHeartbeatInterval = time.Second
	sharedLatencyMax        = 100 * time.Millisecond // of a request without faults
	sharedClustersMax       = 4
	sharedDuration          = 60 * time.Second
	sharedGrace             = 15 * time.Second
)

// sharedBucket is the state of such a simulation.
type sharedBucket struct {
	*scheduler
	operator *process
	coverage *Coverage
	bucket   *memstore.Store
	topic    ident.TopicID
	clusters []*tenant // the original is the first
	// isCalm means that there are no faults, so the original shows signs of life all the time.
	isCalm  bool
	tenures []tenure // in the order of their starts
}

// tenure is the time in which one cluster may change the objects under one claim.
type tenure struct {
	cluster *tenant
	claim   staterecord.Claim
	start   time.Duration
	last    time.Duration // the latest permission
}

// tenant is a cluster that uses the shared bucket.
type tenant struct {
	s       *sharedBucket
	name    string
	history []*metadata.Image // as committed
	// gapAt is when the grace period last began: at the start of all brokers, or at a takeover.
	gapAt time.Duration
	// inherits is set if the cluster got objects at that time, which another cluster may need.
	inherits bool
	brokers  []*tenantBroker
}

type tenantBroker struct {
	*process
	cluster *tenant
	applied int          // index into the cluster's history
	keeper  *tier.Keeper // the production code that decides whether the broker may change objects
}

// runSharedBucket returns the first violation of the invariants INV-S6 to INV-S9: a former owner
// stops once it can see its successor, a running original keeps its topic, a sole survivor can
// become the owner, and deletions wait for the grace period.
func runSharedBucket(seed uint64, trace io.Writer, coverage *Coverage) error {
	s := &sharedBucket{scheduler: newScheduler(seed, trace), coverage: coverage, bucket: memstore.New()}
	s.operator = &process{scheduler: s.scheduler, name: "operator"}
	s.topic = ident.NewUUID(s.fill)
	s.isCalm = s.chance(0.3)
	im, _ := metadata.Empty().Apply(0 /* offset */, 0 /* epoch */, []staterecord.Record{
		&staterecord.Topic{Name: dataTopic, ID: s.topic},
		&staterecord.Partition{TopicID: s.topic},
		&staterecord.Config{
			ResourceType: staterecord.TopicResource,
			ResourceName: dataTopic,
			Name:         config.RemoteStorageEnableKey,
			Value:        new("true"),
		},
	})
	s.startCluster(im)
	s.runFor(2 * time.Second)
	// With a segment, the topic has objects that the clusters can contend for.
	s.clusters[0].commit(&staterecord.RemoteLog{
		RemoteLogChange: metadata.RemoteLogChange{Topic: s.topic, Append: []metadata.RemoteSegment{{End: 1}}},
		Version:         1,
	})
	for s.now < sharedDuration && s.failure == nil {
		s.disturb()
		s.runFor(s.between(0, pick(s.scheduler, 200*time.Millisecond, 10*time.Second)))
	}
	if s.isCalm && !s.clusters[0].image().Owns(s.topic) {
		s.failf("INV-S7: the original has lost its topic without a fault")
	}
	s.awaitSoleOwner()
	return s.failure
}

// disturb does one random thing. Out of eight times, it starts a copy of a cluster twice and
// takeovers three times. Unless the run is calm, it restarts a cluster once and pauses brokers
// twice.
func (s *sharedBucket) disturb() {
	c := pick(s.scheduler, s.clusters...)
	choice := s.rand.IntN(8)
	switch {
	case choice < 2 && len(s.clusters) < sharedClustersMax:
		s.startCopy(c)
	case choice < 5:
		for _, rival := range s.clusters {
			if rival == c || s.chance(0.5) {
				rival.takeOver()
			}
		}
	case s.isCalm:
	case choice == 5:
		c.restart(s.between(0, 20*time.Second))
	default:
		outage := s.between(0, 20*time.Second)
		for _, b := range pick(s.scheduler, c.brokers, c.brokers[:1]) {
			b.paused = true
			s.operator.after(outage, b.resume)
		}
	}
}

// startCopy starts a clone or a restore of the current or an earlier state of c.
func (s *sharedBucket) startCopy(c *tenant) {
	im := pick(s.scheduler, c.image(), pick(s.scheduler, c.history...))
	if s.chance(0.3) {
		// This copy knows that it is one, and gives up the ownership of its topics.
		im, _ = im.Apply(0 /* offset */, 0 /* epoch */, controller.DisownAsCopy(im))
	}
	s.coverage[copiesStarted]++
	s.startCluster(im)
}

func (s *sharedBucket) startCluster(im *metadata.Image) {
	c := &tenant{s: s, name: fmt.Sprint("cluster-", len(s.clusters)), history: []*metadata.Image{im}}
	s.clusters = append(s.clusters, c)
	c.brokers = make([]*tenantBroker, pick(s.scheduler, 1, 3))
	c.restart(0)
}

// awaitSoleOwner stops all clusters but one, which must be able to become the owner.
func (s *sharedBucket) awaitSoleOwner() {
	survivor := pick(s.scheduler, s.clusters...)
	for _, c := range s.clusters {
		if c != survivor {
			c.stop()
		}
	}
	s.isCalm = false
	s.runFor(45 * time.Second) // the faults and the takeovers end
	begun := s.now
	isOwner := func() bool {
		return slices.ContainsFunc(s.tenures, func(t tenure) bool { return t.cluster == survivor && t.last > begun })
	}
	// The first attempt does nothing if the survivor still takes itself for the owner. It may then
	// find heartbeats that a clone has written under the same identity, and give the topic up.
	for range 2 {
		survivor.takeOver()
		if s.runUntil(s.now+20*time.Second, isOwner) {
			return
		}
	}
	s.failf("INV-S8: %s is the only running cluster, but cannot become the owner", survivor.name)
}

func (s *sharedBucket) listOwners() *staterecord.Owners {
	owners, err := remote.ListOwners(context.Background(), s.bucket)
	must.NoError(err, "list the owners")
	slices.SortFunc(owners.Heartbeats, func(a, b staterecord.Heartbeat) int {
		return strings.Compare(remote.HeartbeatKey(a), remote.HeartbeatKey(b))
	})
	return owners
}

// permit records that b may change the objects, according to a listing that began at the given time.
func (s *sharedBucket) permit(b *tenantBroker, listedAt time.Duration) {
	im := b.image()
	claim := staterecord.Claim{
		Topic:      s.topic,
		Generation: im.Ownership(s.topic).Generation,
		Owner:      im.Heartbeat().Owner,
	}
	i := slices.IndexFunc(s.tenures, func(t tenure) bool { return t.cluster == b.cluster && t.claim == claim })
	if i < 0 {
		b.tracef("may change the objects in generation %d", claim.Generation)
		i = len(s.tenures)
		s.tenures = append(s.tenures, tenure{cluster: b.cluster, claim: claim, start: s.now})
		if i > 0 {
			s.coverage[ownersChanged]++
		}
	}
	s.tenures[i].last = s.now
	if s.isCalm && b.cluster != s.clusters[0] {
		s.failf("INV-S7: %s may change the objects of an original that is running", b.name)
	}
	for j, other := range s.tenures {
		// A successor has a higher generation, or the same one and a later start.
		isSuccessor := cmp.Or(cmp.Compare(other.claim.Generation, claim.Generation), cmp.Compare(j, i)) > 0
		if isSuccessor && other.cluster != b.cluster && other.start < listedAt {
			s.failf("INV-S6: %s may change the objects, although %s did so before its listing",
				b.name, other.cluster.name)
		}
	}
}

func (t *tenant) image() *metadata.Image { return t.history[len(t.history)-1] }

func (t *tenant) commit(recs ...staterecord.Record) {
	if len(recs) == 0 {
		return
	}
	im, _ := t.image().Apply(0 /* offset */, 0 /* epoch */, recs)
	if t.image().Owns(t.s.topic) && !im.Owns(t.s.topic) {
		t.s.operator.tracef("%s becomes read-only", t.name)
		t.s.coverage[ownersGivingUp]++
	}
	t.history = append(t.history, im)
	index := len(t.history) - 1
	for _, b := range t.brokers {
		b.after(t.s.latency(), func() { b.apply(index) })
	}
}

func (s *sharedBucket) latency() time.Duration {
	if !s.isCalm && s.now < sharedDuration && s.chance(0.01) {
		return s.between(0, 15*time.Second)
	}
	return s.between(0, sharedLatencyMax)
}

func (t *tenant) stop() {
	for _, b := range t.brokers {
		if b != nil {
			b.dead = true
		}
	}
}

func (t *tenant) restart(delay time.Duration) {
	t.stop()
	t.gapAt = t.s.now + delay
	t.inherits = t.image().HasRemoteLogs(t.s.topic)
	for i := range t.brokers {
		b := &tenantBroker{process: &process{scheduler: t.s.scheduler, name: fmt.Sprint(t.name, "/", i)}, cluster: t}
		b.skew = t.s.between(0, 48*time.Hour)
		t.brokers[i] = b
		b.after(delay, func() {
			b.applied = len(t.history) - 1
			b.keeper = tier.NewKeeper(b.image(), b.Now(), sharedHeartbeatInterval)
			b.keepOwnership()
			b.every(500*time.Millisecond, b.tryToDelete)
		})
	}
}

// takeOver does the work of `moldau tier take-ownership`.
func (t *tenant) takeOver() {
	s := t.s
	if t.image().Owns(s.topic) {
		return
	}
	o, isObservable := tier.Takeover(s.listOwners(), s.topic, t.image().Heartbeat().Owner)
	// isObservable is false if the owner writes no heartbeats, so that its silence proves nothing.
	if !isObservable && s.isCalm { // otherwise the operator forces it
		return
	}
	// The takeover is refused if, during this wait, the former owner shows a sign of life or a
	// third cluster claims the topic.
	s.operator.after(tier.Silence(o.Former), func() {
		if tier.IsDisturbed(o, s.listOwners(), s.topic) {
			s.coverage[takeoversRefused]++
			return
		}
		s.operator.after(s.latency(), func() {
			s.operator.tracef("%s takes over in generation %d", t.name, o.Generation)
			t.commit(metadata.SetOwnership(s.topic, o), controller.RestartGrace(t.image()))
			t.gapAt = s.now
			t.inherits = true
		})
	})
}

func (b *tenantBroker) image() *metadata.Image { return b.cluster.history[b.applied] }

func (b *tenantBroker) apply(index int) {
	if b.keeper != nil {
		b.applied = max(b.applied, index)
		b.keeper.Observe(b.image(), b.Now())
	}
}

// request runs effect after a delay, even if the broker has stopped by then, and then runs next.
func (b *tenantBroker) request(effect, next func()) {
	s := b.cluster.s
	s.operator.after(s.latency(), func() {
		effect()
		b.after(s.latency(), next)
	})
}

func (b *tenantBroker) list(next func(*staterecord.Owners)) {
	var owners *staterecord.Owners
	b.request(func() { owners = b.cluster.s.listOwners() }, func() { next(owners) })
}

func (b *tenantBroker) put(key string, next func()) {
	b.request(func() {
		must.NoError(objectstore.PutBytes(context.Background(), b.cluster.s.bucket, key, nil), "write to the bucket")
	}, next)
}

func (b *tenantBroker) changeOwner(change *staterecord.OwnerChange, next func()) {
	c, index := b.cluster, 0
	b.request(func() {
		c.commit(controller.ChangeOwner(c.image(), change)...)
		index = len(c.history) - 1
	}, func() {
		b.apply(index)
		next()
	})
}

// tryToDelete asks the keeper for permission, as a deletion would, and checks the answer.
func (b *tenantBroker) tryToDelete() {
	s := b.cluster.s
	if !b.image().Owns(s.topic) {
		return
	}
	listedAt := s.now
	b.list(func(owners *staterecord.Owners) {
		if !b.keeper.Permits(b.image(), owners, s.topic) {
			return
		}
		s.permit(b, listedAt)
		if !b.keeper.DefersDeletions(b.image(), sharedGrace.Milliseconds()) {
			b.checkDeletion()
		}
	})
}

// checkDeletion checks that the grace period has passed. The keeper measures it in heartbeat
// intervals, two of which may have begun before a takeover. A broker that has not seen the takeover
// yet is not checked, because it acts under the earlier claim.
func (b *tenantBroker) checkDeletion() {
	c := b.cluster
	s := c.s
	if !c.inherits || b.image().Ownership(s.topic) != c.image().Ownership(s.topic) {
		return
	}
	s.coverage[gracePeriodsEnded]++
	if elapsed := s.now - c.gapAt; elapsed < sharedGrace-2*sharedHeartbeatInterval {
		s.failf("INV-S9: %s may delete objects %v after a gap in its ownership", b.name, elapsed)
	}
}

// keepOwnership does the work of the heartbeat task of node/tier.
func (b *tenantBroker) keepOwnership() {
	// A dispute is a marker object that this cluster writes when another one has displaced it.
	if pending := b.image().PendingDisputes(); len(pending) > 0 {
		b.put(remote.DisputeKey(pending[0]), func() {
			b.changeOwner(&staterecord.OwnerChange{DisputeWritten: pending[0]}, b.keepOwnership)
		})
		return
	}
	if !b.image().Owns(b.cluster.s.topic) {
		b.after(sharedHeartbeatInterval, b.keepOwnership)
		return
	}
	b.list(func(owners *staterecord.Owners) {
		// Report tells the controller of another cluster in the listing. Advance asks it to commit
		// the next heartbeat, which must happen before that is written to the bucket.
		switch plan := b.keeper.Plan(b.image(), owners, b.Now()); {
		case plan.Report != nil:
			b.changeOwner(plan.Report, b.keepOwnership)
		case plan.Heartbeat.Sequence > 0: // the committed heartbeat is missing in the bucket
			b.put(remote.HeartbeatKey(plan.Heartbeat), b.keepOwnership)
		case len(plan.Claims) > 0:
			b.put(remote.ClaimKey(plan.Claims[0]), b.keepOwnership)
		case plan.Advance:
			b.advance(owners)
		default:
			b.after(plan.Wait, b.keepOwnership)
		}
	})
}

// advance proposes the next heartbeat. If that proposal is committed, it writes the heartbeat to
// the bucket and deletes the obsolete ones.
func (b *tenantBroker) advance(owners *staterecord.Owners) {
	s := b.cluster.s
	random := ident.NewUUID(s.fill) // the heartbeat's nonce, and for the first one also the owner's ID
	change := b.keeper.Next(b.image(), owners, b.Now(), random, 0 /* writeTime */, sharedGrace.Milliseconds())
	b.changeOwner(change, func() {
		if b.image().Heartbeat() != change.Next {
			b.keepOwnership()
			return
		}
		heartbeats, _ := tier.Obsolete(b.image(), owners)
		b.put(remote.HeartbeatKey(change.Next), func() {
			b.request(func() {
				for _, h := range heartbeats {
					must.NoError(s.bucket.Delete(context.Background(), remote.HeartbeatKey(h)), "delete a heartbeat")
				}
			}, b.keepOwnership)
		})
	})
}
