package tier

import (
	"slices"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// A cluster writes periodic heartbeats to the object store, and a claim for each topic that it
// owns. It is identified there by a random owner ID. A listing holds these objects as a broker has
// last read them. A copy is a cluster that runs on a copy of another's disks.
//
// A copy of a stopped cluster looks like a restart, and an owner that cannot write looks like a stopped
// one. So a cluster that begins to use objects after a gap in the heartbeats may have displaced their
// rightful owner. It uploads, which destroys nothing, but deletes no segment for a grace period
// (docs/internals/tiers-and-backups.md). The displaced cluster writes a dispute when it returns,
// which stops the clock of that period, and can take all its records back.

// DefersDeletions reports whether the broker must keep all segment objects and deleted topics,
// because another cluster may need them. False alone allows no deletion: the broker must also hold
// the topic's claim, which Permits checks. graceMs is the configured length of the grace period. A
// length of 0 turns the period off, but does not end a dispute.
//
// A broker is confirmed once a listing has shown that it does not belong to a copy.
func (k *Keeper) DefersDeletions(im *metadata.Image, graceMs int64) bool {
	if im.Grace().Disputed {
		return true
	}
	// inheritsObjects is set if the cluster already had objects when the broker started.
	isUnproven := k.inheritsObjects && !k.IsConfirmed(im)
	return graceMs > 0 && (im.Grace().Active || isUnproven)
}

// hasObjects reports whether the cluster owns objects that a copy of it would regard as its own too.
func hasObjects(im *metadata.Image) bool {
	for id := range im.OwnedTopics() {
		// A tombstone marks a deleted topic that may still have objects.
		if im.HasRemoteLogs(id) || im.RemoteTombstone(id) != nil {
			return true
		}
	}
	return false
}

// NeedsHeartbeats reports whether the cluster has a topic whose objects it owns, or would own if tiered
// storage were turned on. A copy could otherwise be the first to claim that topic.
func NeedsHeartbeats(im *metadata.Image) bool {
	for range im.RemoteTombstones() {
		return true
	}
	for t := range im.Topics() {
		if !ident.IsInternalTopic(t.Name) && !im.Ownership(t.ID).ReadOnly {
			return true
		}
	}
	return false
}

// winningClaims returns the claims of other clusters that have prevailed over lost, the claims that
// this cluster must give up. There may be none: a cluster also gives up a takeover if the former
// owner has written another heartbeat in the meantime.
func winningClaims(listing *staterecord.Owners, lost []staterecord.Claim) (winners []staterecord.Claim) {
	for _, own := range lost {
		// The holder is the claim with the highest generation, which each takeover raises. Its
		// Owner is zero if several clusters have that generation.
		holder, _ := Holder(listing, own.Topic)
		isForeign := !holder.Owner.IsZero() && holder.Owner != own.Owner
		if isForeign && holder.Generation >= own.Generation {
			winners = append(winners, holder)
		}
	}
	return winners
}

// HasObsoleteDispute reports whether the cluster can delete the dispute for its owner ID. A dispute
// names the owner that must not delete. A copy that finds its original running cannot tell which of
// the two it is, so it gives up its topics and writes one too. A cluster outside a grace period has
// displaced nobody, so its dispute is of that kind. im must include a heartbeat that was proposed
// after the listing, so that it has any grace period that had begun by then.
func HasObsoleteDispute(im *metadata.Image, listing *staterecord.Owners) bool {
	return !im.Grace().Active && slices.Contains(listing.Disputes, im.Heartbeat().Owner)
}
