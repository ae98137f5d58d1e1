package controller

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Clusters that share a bucket write marker objects to it, under an owner ID:
//
//   - A claim names the owner of a topic's objects. Each takeover raises its generation.
//   - Heartbeats, with rising sequence numbers, show that the owner is running.
//   - A dispute tells a cluster that has displaced another one to delete nothing.
//
// After a gap in its heartbeats or a takeover, a cluster deletes nothing for a grace period.

// ChangeOwner returns the records for what a broker has found in the bucket
// (docs/internals/tiers-and-backups.md). It commits at most one heartbeat for each sequence number,
// and makes topics read-only that another cluster uses. The dispute with that cluster is pending
// until a broker reports that it has written it.
func ChangeOwner(im *metadata.Image, c *staterecord.OwnerChange) []staterecord.Record {
	if !c.DisputeWritten.IsZero() {
		return removePendingDispute(im, c.DisputeWritten)
	}
	own := im.Heartbeat()
	// The broker's metadata is out of date.
	if c.Owner != own.Owner {
		return nil
	}
	// A copy of this cluster uses the same owner ID. This cluster gives up its topics, and tells
	// the other to delete nothing.
	if isRival(own, c) {
		recs := withSkippedEpochs(im, DisownAsCopy(im))
		return append(recs, addPendingDisputes(im, []ident.UUID{own.Owner})...)
	}
	var recs []staterecord.Record
	var winners []ident.UUID
	winnerOf := map[ident.TopicID]ident.UUID{}
	for _, claim := range c.LostTo {
		winnerOf[claim.Topic] = claim.Owner
	}
	// Lost has the claims of this cluster that another has overridden, and LostTo those that have
	// prevailed. A finding about another generation is out of date.
	for _, claim := range c.Lost {
		if im.Owns(claim.Topic) && im.Ownership(claim.Topic).Generation == claim.Generation {
			// Former is the cluster from which this one took the topic over, if any. A later
			// takeover needs it only if the topic has no claim, because a claim names its owner.
			former := im.Ownership(claim.Topic).Former
			recs = append(recs, disownTopic(im, claim.Topic, former.Owner)...)
			if im.TopicByID(claim.Topic) != nil { // the objects of a deleted topic are not worth a dispute
				winners = append(winners, winnerOf[claim.Topic])
			}
		}
	}
	recs = withSkippedEpochs(im, recs)
	recs = append(recs, addPendingDisputes(im, winners)...)
	// Next is the heartbeat that the broker wants to write. Only the first one may introduce an
	// owner ID.
	keepsOwner := own.Owner.IsZero() || c.Next.Owner == own.Owner
	if keepsOwner && c.Next.Sequence == own.Sequence+1 {
		recs = append(recs, metadata.SetHeartbeat(c.Next))
		step := c.Grace
		// No time elapses during a dispute. An operator ends it by setting the length of the period
		// to at most the time that has elapsed. One broker's own setting must not have that effect.
		if im.Grace().Disputed {
			step.LengthMs = clusterWideGraceMs(im)
		}
		if grace := nextGrace(im.Grace(), step); grace != im.Grace() {
			recs = append(recs, metadata.SetGrace(grace))
		}
	}
	return recs
}

// pendingDisputesMax limits the pending disputes of a cluster that can never write them.
const pendingDisputesMax = 64

// addPendingDisputes returns the record, if one is needed, that makes the brokers write a dispute for each
// owner ID other than zero.
func addPendingDisputes(im *metadata.Image, owners []ident.UUID) []staterecord.Record {
	pending := im.PendingDisputes()
	before := len(pending)
	for _, owner := range owners {
		if !owner.IsZero() && !slices.Contains(pending, owner) {
			pending = append(pending, owner)
		}
	}
	if len(pending) == before {
		return nil
	}
	latest := pending[max(len(pending)-pendingDisputesMax, 0):]
	return []staterecord.Record{metadata.SetPendingDisputes(latest)}
}

func removePendingDispute(im *metadata.Image, owner ident.UUID) []staterecord.Record {
	pending := im.PendingDisputes()
	i := slices.Index(pending, owner)
	if i < 0 {
		return nil
	}
	return []staterecord.Record{metadata.SetPendingDisputes(slices.Delete(pending, i, i+1))}
}

// withSkippedEpochs returns recs, which make topics read-only, and records that raise the leader
// epochs of those topics by readOnlyEpochGap. A cluster and its copy would otherwise write
// different records in the same epochs, and once a restore or takeover has attached the other's
// remote log, a replica could not tell its own records from those. The topics that do not fit into
// one operation are marked for skipEpochsOfMarkedTopics.
func withSkippedEpochs(im *metadata.Image, recs []staterecord.Record) []staterecord.Record {
	if len(recs) == 0 {
		return nil
	}
	after, _ /* delta */ := im.Apply(im.Offset(), im.Epoch(), recs)
	for t := range after.ReadOnlyTopics() {
		if im.Ownership(t.ID).ReadOnly {
			continue
		}
		if len(recs) < operationRecordsMax {
			recs = append(recs, skipEpochs(t)...)
			continue
		}
		ownership := after.Ownership(t.ID)
		ownership.NeedsEpochSkip = true
		recs = append(recs, metadata.SetOwnership(t.ID, ownership))
	}
	return recs
}

// skipEpochsOfMarkedTopics returns the next records for the topics that withSkippedEpochs has
// marked.
func skipEpochsOfMarkedTopics(im *metadata.Image) (recs []staterecord.Record) {
	for t := range im.ReadOnlyTopics() {
		if len(recs) >= operationRecordsMax {
			break
		}
		if ownership := im.Ownership(t.ID); ownership.NeedsEpochSkip {
			ownership.NeedsEpochSkip = false
			recs = append(recs, metadata.SetOwnership(t.ID, ownership))
			recs = append(recs, skipEpochs(t)...)
		}
	}
	return recs
}

// skipEpochs returns the records that raise all leader epochs of t by readOnlyEpochGap.
func skipEpochs(t *metadata.Topic) (recs []staterecord.Record) {
	for i, p := range t.Partitions {
		skip := staterecord.NewPartitionChange()
		skip.TopicID = t.ID
		skip.Partition = int32(i)
		skip.Leader = p.Leader
		skip.SkippedEpochs = readOnlyEpochGap
		recs = append(recs, skip)
	}
	return recs
}

// nextGrace returns the grace period after a heartbeat. It counts only the time in which the cluster
// writes heartbeats, so it depends on no wall clock.
func nextGrace(g staterecord.Grace, step staterecord.GraceStep) staterecord.Grace {
	// A gap, in which no broker was running, starts the period from zero. A dispute stops it from
	// elapsing.
	if !g.Active && !step.FollowsGap {
		return g
	}
	g.Active = true
	g.Disputed = g.Disputed || step.Disputed
	switch {
	case step.FollowsGap:
		g.ElapsedMs = 0
	case !g.Disputed:
		g.ElapsedMs += step.ElapsedMs
	}
	if g.ElapsedMs >= step.LengthMs {
		return staterecord.Grace{}
	}
	return g
}

// clusterWideGraceMs returns the length of the grace period that is set dynamically for all brokers, or
// math.MaxInt64 if there is none.
func clusterWideGraceMs(im *metadata.Image) int64 {
	value := im.Config(metadata.Resource{Type: staterecord.BrokerResource})[config.RemoteGraceKey]
	lengthMs, err := strconv.ParseInt(strings.TrimSpace(value), 10, 64)
	if err != nil {
		return math.MaxInt64
	}
	return lengthMs
}

// RestartGrace returns the record that accompanies a takeover. The former owner may only have been unable
// to write its heartbeats.
func RestartGrace(im *metadata.Image) staterecord.Record {
	return metadata.SetGrace(staterecord.Grace{Active: true, Disputed: im.Grace().Disputed})
}

// isRival reports whether a copy of this cluster has written c.Rival. own is the last committed
// heartbeat, and a heartbeat is committed before it is written.
func isRival(own staterecord.Heartbeat, c *staterecord.OwnerChange) bool {
	if c.Rival.Sequence == 0 || c.Rival == own {
		return false
	}
	// This cluster cannot have written a heartbeat that it has not committed. An older one is
	// foreign only if it appeared after a later one was committed, which RivalAppeared says.
	return c.Rival.Sequence >= own.Sequence || c.RivalAppeared
}

// DisownAsCopy is Disown for a cluster whose original may be running. Both have the same topic IDs, so
// it also marks the topics without tiered storage. If the copy tiered one of them first, the original
// would later find foreign records in its place.
func DisownAsCopy(im *metadata.Image) []staterecord.Record {
	recs := Disown(im)
	for t := range im.Topics() {
		if !hasRemoteObjects(im, t) && !ident.IsInternalTopic(t.Name) {
			original := cmp.Or(im.Heartbeat().Owner, im.Ownership(t.ID).Former.Owner)
			recs = append(recs, markReadOnly(t.ID, original))
		}
	}
	return recs
}

// markReadOnly returns the record that makes a topic read-only. original is the owner ID that a takeover
// must watch if the topic has no claim, or zero if that is unknown.
func markReadOnly(id ident.TopicID, original ident.UUID) staterecord.Record {
	return metadata.SetOwnership(id, staterecord.Ownership{
		ReadOnly: true,
		Former:   staterecord.Heartbeat{Owner: original},
	})
}

// releaseUntieredTopics removes the marks that DisownAsCopy has given to topics without tiered storage,
// after a takeover from former. Only a takeover from its original shows that the copy has replaced it.
func releaseUntieredTopics(im *metadata.Image, former staterecord.Heartbeat) []staterecord.Record {
	// Before a takeover, `moldau tier take-ownership` checks that the former owner's heartbeats
	// have stopped. If it found none at all, it may have looked into the wrong bucket.
	if !former.Owner.IsZero() && former.Sequence == 0 {
		return nil
	}
	var recs []staterecord.Record
	for t := range im.ReadOnlyTopics() {
		if !hasRemoteObjects(im, t) && im.Ownership(t.ID).Former.Owner == former.Owner {
			recs = append(recs, metadata.SetOwnership(t.ID, staterecord.Ownership{}))
		}
	}
	return recs
}

func hasRemoteObjects(im *metadata.Image, t *metadata.Topic) bool {
	return im.Tiered(t.Name) || im.HasRemoteLogs(t.ID)
}

// Disown returns the records for a cluster that cannot be sure that it is the owner of its objects.
// All its topics with remote objects become read-only. Those that it creates later get a new owner ID.
func Disown(im *metadata.Image) []staterecord.Record {
	var recs []staterecord.Record
	for id := range im.OwnedTopics() {
		recs = append(recs, disownTopic(im, id, im.Heartbeat().Owner)...)
	}
	if im.Heartbeat().Sequence > 0 {
		recs = append(recs, metadata.SetHeartbeat(staterecord.Heartbeat{}))
	}
	if im.Grace().Active {
		recs = append(recs, metadata.SetGrace(staterecord.Grace{}))
	}
	return recs
}

// disownTopic makes a topic read-only. If the topic is deleted, it leaves the objects to their owner.
func disownTopic(im *metadata.Image, id ident.TopicID, original ident.UUID) []staterecord.Record {
	if im.RemoteTombstone(id) != nil {
		return append(forgetOwnership(im, id), &staterecord.RemoveRemoteTombstone{TopicID: id})
	}
	return []staterecord.Record{markReadOnly(id, original)}
}

// forgetOwnership returns the records for a deleted topic whose objects no longer concern the cluster.
func forgetOwnership(im *metadata.Image, id ident.TopicID) []staterecord.Record {
	if im.Ownership(id) == (staterecord.Ownership{}) {
		return nil
	}
	return []staterecord.Record{metadata.SetOwnership(id, staterecord.Ownership{})}
}
