package tier

import (
	"slices"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/schema"
)

// A copy of a stopped cluster looks like a restart, and an owner that cannot write looks like a stopped
// one. So a cluster that begins to use objects after a gap in the heartbeats may have displaced their
// rightful owner. It uploads, which destroys nothing, but deletes no segment for a grace period
// (ADR 0050). The displaced cluster writes a dispute when it returns, which stops the clock of that
// period, and can take all its records back.

// DefersDeletions reports whether the broker must keep all segment objects and deleted topics, because
// another cluster may need them. It is final only while Permits is true. graceMs is the configured length
// of the grace period, which does not count during a dispute.
//
// A broker that is not confirmed only gets this far while its controller is of a release without
// heartbeats, and then cannot know whether it belongs to a copy.
func (k *Keeper) DefersDeletions(im *metadata.Image, graceMs int64) bool {
	if im.Grace().Disputed {
		return true
	}
	isUnproven := k.inheritsObjects && !k.IsConfirmed(im)
	return graceMs > 0 && (im.Grace().Active || isUnproven)
}

// hasObjects reports whether the cluster owns objects that a copy of it would regard as its own too.
func hasObjects(im *metadata.Image) bool {
	for id := range im.OwnedTopics() {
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

// suspect is a cluster that seems to have displaced this one.
type suspect struct {
	owner ident.UUID
	topic ident.TopicID // whose claim it holds, or zero if it uses this cluster's owner ID
}

// noteSuspects remembers the clusters that a report is about.
func (k *Keeper) noteSuspects(listing *schema.Owners, report *schema.OwnerChange) {
	if report.Rival.Sequence > 0 {
		k.noteSuspect(suspect{owner: report.Owner})
	}
	for _, lost := range report.Lost {
		holder, _ := Holder(listing, lost.Topic)
		isForeign := !holder.Owner.IsZero() && holder.Owner != report.Owner
		if isForeign && holder.Generation >= lost.Generation {
			k.noteSuspect(suspect{owner: holder.Owner, topic: lost.Topic})
		}
	}
}

func (k *Keeper) noteSuspect(s suspect) {
	k.EndDispute(s.owner)
	k.suspects = append(k.suspects, s)
}

// Dispute returns the owner ID of a cluster to which this one has lost objects, or zero. The broker
// writes a dispute for it, and then calls EndDispute.
//
// A report is not enough, because a broker whose metadata is behind also reports its own cluster.
func (k *Keeper) Dispute(im *metadata.Image) ident.UUID {
	for _, s := range k.suspects {
		hasLost := im.Heartbeat().Owner != s.owner
		if !s.topic.IsZero() {
			hasLost = im.Ownership(s.topic).ReadOnly
		}
		if hasLost {
			return s.owner
		}
	}
	return ident.UUID{}
}

// EndDispute records that the dispute for an owner ID needs no further attempt.
func (k *Keeper) EndDispute(owner ident.UUID) {
	k.suspects = slices.DeleteFunc(k.suspects, func(s suspect) bool { return s.owner == owner })
}

// HasObsoleteDispute reports whether the cluster can delete the dispute for its owner ID. Outside a grace
// period, it comes from a copy that has found its original running. im must be as recent as for Obsolete.
func HasObsoleteDispute(im *metadata.Image, listing *schema.Owners) bool {
	return !im.Grace().Active && slices.Contains(listing.Disputes, im.Heartbeat().Owner)
}
