package tier

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Keeper decides for one run of a broker whether it may change the objects of a topic, and what it must
// do to keep them (docs/internals/tiers-and-backups.md). Clusters that share a bucket write marker
// objects to it: a claim for each topic that they own, and periodic heartbeats with rising sequence
// numbers. A rival is a heartbeat that a copy of this cluster has written, and a listing holds the markers as a broker
// has read them. Markers carry the cluster's random owner ID. The Keeper relies on four rules:
//
//  1. A heartbeat is committed before it is written. One that the metadata lacks therefore comes from a
//     copy of this cluster.
//  2. Heartbeats and claims have unique keys, and count only once a listing shows them without a rival.
//     Of two clusters that write at the same time, at least one finds the other.
//  3. A broker that has just started may be a copy. It writes nothing until its cluster commits a
//     heartbeat, or until the original would have written the next one.
//  4. The original may also be stopped. A heartbeat that follows that wait therefore begins a grace
//     period without deletions; see grace.go.
//
// All times come from one monotonic clock.
type Keeper struct {
	interval time.Duration

	// inherited is the last heartbeat at the start, and trustedAt is the end of the wait of rule 3.
	inherited staterecord.Heartbeat
	trustedAt time.Time
	// firstListed is the highest sequence of the inherited owner in the first listing, or -1 before it.
	firstListed int64
	// inheritsObjects is set if the cluster had objects at the start, which an original would share.
	inheritsObjects bool

	// last is the newest heartbeat in the metadata, and lastAt is when the broker saw it.
	last   staterecord.Heartbeat
	lastAt time.Time
	// offset is that of the last image. activeAt is its last change other than a heartbeat, or the last Wake.
	offset   moldau.Offset
	activeAt time.Time
	// confirmed is the owner of a heartbeat that was committed after the start and has passed rule 2.
	confirmed ident.UUID
}

// NewKeeper returns the Keeper of a broker that has just caught up with the metadata. interval is the
// time between the heartbeats that it proposes.
func NewKeeper(im *metadata.Image, now time.Time, interval time.Duration) *Keeper {
	k := &Keeper{interval: interval, inherited: im.Heartbeat(), trustedAt: now, firstListed: -1}
	if k.inherited.Sequence > 0 {
		// startDelay is two of the heartbeat's intervals and a margin.
		k.trustedAt = now.Add(startDelay(k.inherited))
	}
	k.last = k.inherited
	k.offset = im.Offset()
	k.activeAt = now
	k.inheritsObjects = hasObjects(im)
	return k
}

// Observe must be called for each new image.
func (k *Keeper) Observe(im *metadata.Image, now time.Time) {
	if h := im.Heartbeat(); h != k.last {
		k.last = h
		k.lastAt = now
	} else if im.Offset() != k.offset {
		k.activeAt = now
	}
	k.offset = im.Offset()
}

// Plan is the work that follows from a listing, in the order of the fields.
type Plan struct {
	// Report is not nil if the listing shows another cluster. The controller decides whether that is
	// true or the broker's metadata is behind. The plan then has nothing else.
	Report *staterecord.OwnerChange
	// Heartbeat, unless it is zero, and Claims are missing in the bucket. After writing them, the
	// broker lists again.
	Heartbeat staterecord.Heartbeat
	Claims    []staterecord.Claim
	// Advance is set if the broker should ask the controller to commit Next.
	Advance bool
	// Wait is the time until the next listing, if there is no work. It is 0 if no listing is needed
	// until NeedsHeartbeats is true.
	Wait time.Duration
}

// Plan returns the next step. im must not be older than the listing.
func (k *Keeper) Plan(im *metadata.Image, listing *staterecord.Owners, now time.Time) Plan {
	own := im.Heartbeat()
	if own.Owner == k.inherited.Owner && k.firstListed < 0 {
		k.observeFirstListing(LastHeartbeat(listing, own.Owner), now)
	}
	report := staterecord.OwnerChange{Owner: own.Owner}
	report.Rival, report.RivalAppeared = k.rival(own, listing)
	var p Plan
	for id := range im.OwnedTopics() {
		claim, state := ownClaim(im, listing, id)
		switch state {
		case claimLost:
			report.Lost = append(report.Lost, claim)
		case claimMissing:
			p.Claims = append(p.Claims, claim)
		}
	}
	switch {
	case !NeedsHeartbeats(im) && len(obsoleteClaims(im, listing)) == 0:
		return Plan{}
	case report.Rival.Sequence > 0 || len(report.Lost) > 0:
		report.LostTo = winningClaims(listing, report.Lost) // the other clusters' claims that have prevailed
		return Plan{Report: &report}
	case own.Sequence == 0: // the cluster has never had a heartbeat
		return Plan{Advance: true}
	case own == k.inherited && now.Before(k.trustedAt):
		return Plan{Wait: min(k.trustedAt.Sub(now), k.interval)}
	}
	listed := LastHeartbeat(listing, own.Owner)
	// A listed heartbeat that is newer than the inherited one has passed rule 2.
	if listed.Owner != k.inherited.Owner || listed.Sequence > k.inherited.Sequence {
		k.confirmed = cmp.Or(listed.Owner, k.confirmed)
	}
	if !k.IsConfirmed(im) {
		p.Claims = nil
	}
	if listed != own { // the committed heartbeat is not in the bucket yet
		p.Heartbeat = own
		return p
	}
	if own != k.inherited {
		p.Wait = k.lastAt.Add(k.pauseAfter(own, now)).Sub(now)
	}
	p.Advance = p.Wait <= 0
	return p
}

// observeFirstListing extends the wait of rule 3 if the last heartbeat in the bucket has a longer
// interval than the inherited one, because it may be the original's.
func (k *Keeper) observeFirstListing(last staterecord.Heartbeat, now time.Time) {
	k.firstListed = last.Sequence
	if last.IntervalMs > k.inherited.IntervalMs {
		k.trustedAt = now.Add(startDelay(last))
	}
}

// rival returns a heartbeat of the own owner ID that another cluster has written, or zero. A
// heartbeat with a lower sequence than own is normally an old one of this cluster. The controller
// therefore ignores it, unless appeared is set: the heartbeat is new since the first listing, or
// the bucket lacks this cluster's latest ones. That happens to a copy that has run with another
// bucket, where its sequence has overtaken that of the original.
func (k *Keeper) rival(
	own staterecord.Heartbeat, listing *staterecord.Owners,
) (rival staterecord.Heartbeat, appeared bool) {
	// The cluster has committed no heartbeat since the broker started, as in the wait of rule 3,
	// and the bucket has the cluster's heartbeats but not its last.
	isWatching := own == k.inherited && k.firstListed > 0 && !slices.Contains(listing.Heartbeats, own)
	// A cluster commits a heartbeat only after it has listed the previous one. A bucket that lacks
	// the previous one too is therefore not the one that this cluster has used.
	last := LastHeartbeat(listing, own.Owner)
	if isWatching && last.Sequence > 0 && last.Sequence < own.Sequence-1 {
		return last, true
	}
	for _, h := range listing.Heartbeats {
		switch {
		case h.Owner != own.Owner || h == own:
		case h.Sequence >= own.Sequence:
			return h, false
		case isWatching && h.Sequence > k.firstListed:
			return h, true
		}
	}
	return staterecord.Heartbeat{}, false
}

// Next returns the request to commit the heartbeat after the one in im. random must be a new UUID.
// writeTime is the duration of the broker's last write: observers must wait longer for an owner whose
// store is slow. graceMs is the configured length of a grace period.
func (k *Keeper) Next(
	im *metadata.Image, listing *staterecord.Owners, now time.Time,
	random ident.UUID, writeTime time.Duration, graceMs int64,
) *staterecord.OwnerChange {
	own := im.Heartbeat()
	next := staterecord.Heartbeat{
		Owner:      own.Owner,
		Sequence:   own.Sequence + 1,
		Nonce:      binary.BigEndian.Uint64(random[8:]), // any 8 random bytes
		IntervalMs: k.announcement(now, writeTime).Milliseconds(),
	}
	if own.Owner.IsZero() {
		next.Owner = random
	}
	// The controller begins or advances the grace period from this. A dispute is a marker by which
	// a cluster that has lost objects to this one stops the clock of that period.
	isFirstSinceStart := own == k.inherited // no broker has continued the heartbeats, so they have a gap
	grace := staterecord.GraceStep{
		FollowsGap: isFirstSinceStart && k.inheritsObjects,
		Disputed:   slices.Contains(listing.Disputes, next.Owner),
		ElapsedMs:  k.elapsedSince(own, now).Milliseconds(),
		LengthMs:   graceMs,
	}
	return &staterecord.OwnerChange{Owner: own.Owner, Next: next, Grace: grace}
}

// Permits reports whether the broker may write and delete objects of a topic, as of the listing.
func (k *Keeper) Permits(im *metadata.Image, listing *staterecord.Owners, topic ident.TopicID) bool {
	_, state := ownClaim(im, listing, topic)
	isAwake := !IsIdle(LastHeartbeat(listing, im.Heartbeat().Owner))
	return isAwake && im.Owns(topic) && state == claimHeld && k.IsConfirmed(im) && !k.isContested(im, listing, topic)
}

// IsConfirmed reports whether a listing has shown that the broker does not belong to a copy.
func (k *Keeper) IsConfirmed(im *metadata.Image) bool {
	return !k.confirmed.IsZero() && k.confirmed == im.Heartbeat().Owner
}

// isContested reports whether the listing suggests that another cluster uses the objects of a topic.
func (k *Keeper) isContested(im *metadata.Image, listing *staterecord.Owners, topic ident.TopicID) bool {
	rival, _ := k.rival(im.Heartbeat(), listing)
	_, state := ownClaim(im, listing, topic)
	return rival.Sequence > 0 || state == claimLost
}

// IsAbandoned reports whether no cluster uses the objects of a topic that this cluster has deleted. It
// had the given owner ID when it wrote to the topic.
func (k *Keeper) IsAbandoned(
	im *metadata.Image, listing *staterecord.Owners, topic ident.TopicID, owner ident.UUID,
) bool {
	own := im.Heartbeat()
	rival, _ := k.rival(own, listing)
	holder, isClaimed := Holder(listing, topic)
	isForeign := isClaimed && holder.Owner != owner
	return own.Owner == owner && rival.Sequence == 0 && !isForeign
}

type claimState int

const (
	claimMissing claimState = iota // the cluster must write it
	claimHeld                      // it is listed, without a competitor
	claimLost                      // another cluster may use the topic
)

// ownClaim returns the claim that the cluster needs for a topic. Each takeover raises the
// generation of the claim, and the highest one wins. Two claims of one generation are both lost,
// because either cluster may have been the first to start writing.
func ownClaim(im *metadata.Image, listing *staterecord.Owners, topic ident.TopicID) (staterecord.Claim, claimState) {
	o := im.Ownership(topic)
	own := staterecord.Claim{Topic: topic, Generation: o.Generation, Owner: im.Heartbeat().Owner}
	state := claimMissing
	for _, c := range listing.Claims[topic] {
		if c == own {
			state = claimHeld
		} else if c.Generation >= own.Generation {
			return own, claimLost
		}
	}
	// Former is the last heartbeat of the cluster from which the topic is taken over, or zero.
	if state == claimMissing && !wasObserved(listing, own, o.Former) {
		return own, claimLost
	}
	return own, state
}

// wasObserved reports whether the listing agrees with the observation on which a takeover rests. The
// owner may have returned since, or the observer may have watched another store.
func wasObserved(listing *staterecord.Owners, own staterecord.Claim, former staterecord.Heartbeat) bool {
	// The holder is the claim with the highest generation. Its Owner is zero if there is none, or a
	// tie.
	holder, _ := Holder(listing, own.Topic)
	isForeign := !holder.Owner.IsZero() && holder.Owner != own.Owner
	if isForeign && holder.Owner != former.Owner {
		return false
	}
	return LastHeartbeat(listing, former.Owner).Sequence <= former.Sequence
}

// Obsolete returns the cluster's heartbeats and claims that can be deleted. im must include a heartbeat
// that was proposed after the listing, so that it has every topic whose claim is listed.
//
// The previous heartbeat is kept, because a concurrent listing could miss both it and its successor.
func Obsolete(im *metadata.Image, listing *staterecord.Owners) ([]staterecord.Heartbeat, []staterecord.Claim) {
	own := im.Heartbeat()
	var heartbeats []staterecord.Heartbeat
	for _, h := range listing.Heartbeats {
		if h.Owner == own.Owner && h.Sequence < own.Sequence-1 {
			heartbeats = append(heartbeats, h)
		}
	}
	return heartbeats, obsoleteClaims(im, listing)
}

// obsoleteClaims returns the cluster's claims of the topics that it has created and deleted, in no
// particular order. A claim from a takeover stays, because the former owner may still return.
func obsoleteClaims(im *metadata.Image, listing *staterecord.Owners) []staterecord.Claim {
	var obsolete []staterecord.Claim
	owner := im.Heartbeat().Owner
	for id, claims := range listing.Claims { // order does not matter: each claim is deleted by itself
		own := staterecord.Claim{Topic: id, Owner: owner}
		// A tombstone marks a deleted topic that may still have objects.
		if slices.Contains(claims, own) && im.TopicByID(id) == nil && im.RemoteTombstone(id) == nil {
			obsolete = append(obsolete, own)
		}
	}
	return obsolete
}
