package tiertool

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/tier"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/remote"
)

// The reasons for which a takeover is refused.
var (
	ErrOwnerAlive   = errors.New("another cluster is using its objects")
	ErrOwnerUnknown = errors.New("its former cluster has left no heartbeat in this store, " +
		"so it may still be running; " +
		"clusters without tiered topics write none")
)

// Takeover is the attempt to make a cluster the owner of a topic's objects, which alone may upload
// and delete them. An owner writes a claim for each of its topics to the store, and heartbeats with
// sequence numbers from 1. For each partition it writes a manifest, which lists the segments.
type Takeover struct {
	Ownership staterecord.Ownership // the new claim's generation, and the former owner's last heartbeat
	// Err is nil, ErrOwnerAlive or ErrOwnerUnknown.
	Err error

	topic   *Topic
	silence time.Duration // how long the former owner must show no sign of life
}

// Claimant describes the cluster that takes a topic over.
type Claimant struct {
	Owner ident.UUID // of its heartbeats; zero before the first
	// ReadOnly means that it has the topic but may only read its objects. It is false if the
	// cluster lacks the topic, or regards the objects as its own already.
	ReadOnly bool
	Original ident.UUID // the owner ID of the cluster of which it is a copy, or zero
}

// PlanTakeover prepares the takeover of t. force accepts an owner without heartbeats.
func (t *Topic) PlanTakeover(owners *staterecord.Owners, c Claimant, force bool) *Takeover {
	// The former owner is observable if it writes heartbeats, so that silence means it has stopped.
	ownership, isObservable := tier.Takeover(owners, t.ID, c.Owner)
	// holder is the topic's current claim. tier.Former returns the last heartbeat of an owner.
	switch holder, isClaimed := tier.Holder(owners, t.ID); {
	case !isClaimed:
		// Either the topic has no objects yet, or they were restored without their claim. If the
		// claimant is a copy, its original may still run and tier the topic later, so the
		// original's heartbeats are watched.
		ownership.Former = tier.Former(owners, c.Original)
		// Objects without a claim may be anyone's, so the original's heartbeats count only if there
		// are no objects.
		isObservable = ownership.Former.Sequence > 0 && len(t.Partitions) == 0
	case holder.Owner == c.Owner && !c.ReadOnly:
		// The claimant holds the claim and writes to the topic, so the reason for a takeover is
		// that another cluster has written manifests without a claim. That cluster's owner ID is
		// unknown.
		isObservable = false
	}
	takeover := &Takeover{Ownership: ownership, topic: t}
	// Another cluster may be using the objects, and heartbeats cannot rule that out.
	isAtRisk := !isObservable && (c.ReadOnly || len(t.Partitions) > 0)
	if isAtRisk && !force {
		takeover.Err = ErrOwnerUnknown
	} else if isAtRisk || ownership.Former.Sequence > 0 {
		takeover.silence = tier.Silence(ownership.Former)
	}
	return takeover
}

// watchInterval is the time between two listings of WatchOwners.
const watchInterval = 500 * time.Millisecond

// WatchOwners sets Err of the takeovers whose owners show a sign of life: a new heartbeat, claim or
// manifest. It compares no clocks, and calls progress with the time that is left.
func WatchOwners(
	ctx context.Context, clock env.Clock, store objectstore.Store, takeovers []*Takeover, progress func(time.Duration),
) error {
	begun := clock.Now()
	for {
		elapsed := clock.Now().Sub(begun)
		owners, err := remote.ListOwners(ctx, store)
		if err != nil {
			return err
		}
		var left time.Duration
		for _, takeover := range takeovers {
			// The former owner has written since, or a third cluster is taking the topic too.
			if tier.IsDisturbed(takeover.Ownership, owners, takeover.topic.ID) {
				takeover.Err = ErrOwnerAlive
			}
			if takeover.Err == nil {
				left = max(left, takeover.silence-elapsed)
			}
		}
		if left == 0 {
			return checkManifests(ctx, store, takeovers)
		}
		progress(left)
		if err := env.Sleep(ctx, clock, min(left, watchInterval)); err != nil {
			return err
		}
	}
}

// checkManifests sets Err of the takeovers whose topics have other manifests than when the bucket
// was first listed.
func checkManifests(ctx context.Context, store objectstore.Store, takeovers []*Takeover) error {
	current, err := listTopics(ctx, store, func(int) {} /* progress */)
	if err != nil {
		return err
	}
	for _, takeover := range takeovers {
		now := cmp.Or(current[takeover.topic.ID], &Topic{}) // empty if the topic has no objects
		if !slices.Equal(takeover.topic.manifestKeys(), now.manifestKeys()) {
			takeover.Err = ErrOwnerAlive
		}
	}
	return nil
}

func (t *Topic) manifestKeys() []remote.Key {
	var keys []remote.Key
	for _, p := range t.Partitions {
		if p.hasManifest() {
			keys = append(keys, p.manifestKey)
		}
	}
	return keys
}

// IncludeUnlisted extends the manifests of t, in memory, by the objects that continue them. Their
// writer may have committed these and deleted its local copy before it could write the next manifest,
// and a new owner would delete them as garbage. Like any upload, they have only committed records.
func (t *Topic) IncludeUnlisted(ctx context.Context, store objectstore.Store, now time.Time) error {
	for i := range t.Partitions {
		p := &t.Partitions[i]
		if p.Manifest == nil {
			continue
		}
		for _, k := range p.unlisted() {
			if !continues(p.Manifest, k) {
				continue
			}
			s, epochs, err := remote.Inspect(ctx, store, k, p.objects[k])
			if isStoreFailure(err) {
				return err
			}
			if err == nil { // a corrupt object was never committed, or is of no use
				// The object lacks the time of its last append, from which retention counts.
				// With the present time, its records cannot expire early.
				s.Modified = moldau.Timestamp(now.UnixMilli())
				extend(p.Manifest, s, epochs)
			}
		}
	}
	return nil
}

// unlisted returns the objects that may have been committed after the manifest, in offset order and
// then with the latest leader first.
func (p *Partition) unlisted() []remote.Key {
	var keys []remote.Key
	for k := range p.objects {
		if k.End > manifestEnd(p.Manifest) && k.Epoch >= p.Manifest.LeaderEpoch {
			keys = append(keys, k)
		}
	}
	slices.SortFunc(keys, func(a, b remote.Key) int {
		return cmp.Or(cmp.Compare(a.Base, b.Base), cmp.Compare(b.Epoch, a.Epoch), cmp.Compare(a.Nonce, b.Nonce))
	})
	return keys
}

func manifestEnd(m *remote.Manifest) moldau.Offset {
	if len(m.Segments) == 0 {
		return m.Start
	}
	return m.Segments[len(m.Segments)-1].End
}

// continues reports whether the controller could have accepted the object as the next segment of m.
func continues(m *remote.Manifest, k remote.Key) bool {
	if len(m.Segments) == 0 {
		return k.Base <= m.Start
	}
	last := m.Segments[len(m.Segments)-1]
	return k.Base == last.End && k.Epoch >= last.Epoch
}

func extend(m *remote.Manifest, s staterecord.RemoteSegment, epochs []staterecord.EpochStart) {
	m.Segments = append(m.Segments, s)
	for _, e := range epochs {
		if n := len(m.Epochs); n == 0 || e.Epoch > m.Epochs[n-1].Epoch {
			m.Epochs = append(m.Epochs, e)
		}
	}
}

// IsHeld reports whether the bucket names the cluster with the owner ID self as the topic's only owner.
func IsHeld(owners *staterecord.Owners, topic ident.TopicID, self ident.UUID) bool {
	holder, _ := tier.Holder(owners, topic)
	return !self.IsZero() && holder.Owner == self
}
