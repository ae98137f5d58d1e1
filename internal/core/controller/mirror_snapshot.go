package controller

import (
	"slices"
	"time"

	"github.com/moldau/moldau/internal/core/failover"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A mirror copies topics from another cluster. Its snapshot is a set of offsets at which no
// transaction is copied only in part. A consistent failover truncates the topics to the snapshot
// and makes them writable.

// commitMirrorSnapshot replaces the snapshot of a mirror. The caller has asked the leaders whether
// their logs reach the new snapshot, so the change fails if a leader has changed since.
func commitMirrorSnapshot(im *metadata.Image, c *wire.MirrorChange) ([]staterecord.Record, *apiError) {
	if c.Snapshot == nil || c.Snapshot.Mirror != c.Mirror {
		return nil, apiErrorf(errcode.InvalidRequest, "the request has no snapshot of the mirror %q", c.Mirror)
	}
	if c.Snapshot.TakenMs >= staterecord.SnapshotTimeEnd {
		return nil, apiErrorf(errcode.InvalidRequest, "the time %d of the snapshot is out of range", c.Snapshot.TakenMs)
	}
	// The change has only the groups that differ from the previous snapshot, so that must be the last.
	if c.Snapshot.Number != im.NextSnapshotNumber(c.Mirror) {
		return nil, errSnapshotReplaced(c.Mirror)
	}
	if im.HasFailedOverToSnapshot(c.Mirror) {
		return nil, apiErrorf(errcode.PolicyViolation, "the mirror %q has failed over", c.Mirror)
	}
	recs := []staterecord.Record{c.Snapshot}
	for _, group := range c.GroupSnapshots {
		group.Mirror = c.Mirror
		recs = append(recs, &group)
	}
	for i := range c.TopicSnapshots {
		s := &c.TopicSnapshots[i]
		t, apiErr := copiedTopic(im, &wire.MirrorChange{Mirror: c.Mirror, TopicID: s.TopicID})
		if apiErr != nil {
			return nil, apiErr
		}
		if !hasEpochsOf(t, s) {
			return nil, apiErrorf(errcode.FencedLeaderEpoch, "a leader of the topic %q has changed", t.Name)
		}
		if old := t.Mirror.Snapshot; old == nil || !slices.Equal(old.Partitions, s.Partitions) {
			recs = append(recs, s)
		}
	}
	for t := range im.MirrorTopics(c.Mirror) {
		isDeleted := slices.Contains(c.DeletedTopics, t.ID) // or recreated in the source, or excluded
		switch {
		case !t.Mirror.Copies(): // its promotion or failover has begun, so it gets no new snapshot
		case isDeleted && t.Mirror.Snapshot != nil: // it keeps all its records in a failover
			recs = append(recs, &staterecord.TopicSnapshot{TopicID: t.ID, Remove: true})
		case t.Mirror.Snapshot == nil && !c.Snapshot.Provisional && slices.Contains(c.Snapshot.Topics, t.Name):
			// No earlier snapshot has held back this topic's compaction. Only a provisional
			// snapshot, which no failover uses, may list such a topic.
			return nil, apiErrorf(errcode.PolicyViolation, "the topic %q is being copied anew", t.Name)
		}
	}
	return recs, nil
}

func errSnapshotReplaced(mirror string) *apiError {
	return apiErrorf(errcode.InvalidUpdateVersion, "the snapshot of the mirror %q has changed meanwhile", mirror)
}

// hasEpochsOf reports whether the partitions of t still have the leader epochs that s records.
func hasEpochsOf(t *metadata.Topic, s *staterecord.TopicSnapshot) bool {
	if len(s.Partitions) > len(t.Partitions) {
		return false
	}
	for i, p := range s.Partitions {
		if p.Epoch != t.Partitions[i].LeaderEpoch {
			return false
		}
	}
	return true
}

// failOverToSnapshot starts the failover of all topics that a mirror copies. Each partition's
// snapshot gets a FailoverEpoch, which is the next leader epoch. From that epoch on, the replicas
// discard the copied records that follow the snapshot. The mirror's task has checked with
// failover.Check that the snapshot with this number is not provisional, and that the logs still hold
// it.
func failOverToSnapshot(
	im *metadata.Image, c *wire.MirrorChange, env Env, now time.Time,
) ([]staterecord.Record, *apiError) {
	if s := im.MirrorSnapshot(c.Mirror); s == nil || s.Number != c.SnapshotNumber {
		return nil, errSnapshotReplaced(c.Mirror)
	}
	// A task of an earlier release does not check this.
	if joining := failover.JoiningTopics(im, c.Mirror); len(joining) > 0 {
		return nil, apiErrorf(errcode.PolicyViolation, "%v", &failover.JoiningError{Topics: joining})
	}
	start := wire.MirrorChange{Mirror: c.Mirror, State: staterecord.Promoting, Failover: true}
	var snapshots []staterecord.Record
	for t := range im.MirrorTopics(c.Mirror) {
		if !t.Mirror.ReadOnly() || t.Mirror.Failover { // clients can write to it, or it is failing over
			continue
		}
		start.Topics = append(start.Topics, t.Name)
		if t.Mirror.Snapshot == nil {
			continue
		}
		final := &staterecord.TopicSnapshot{TopicID: t.ID}
		for i, p := range t.Partitions {
			// A partition that is newer than the snapshot gets zero offsets, because all its
			// records follow the snapshot.
			s, _ := t.Mirror.PartitionSnapshot(int32(i))
			s.FailoverEpoch = p.LeaderEpoch + 1
			final.Partitions = append(final.Partitions, s)
		}
		snapshots = append(snapshots, final)
	}
	recs, apiErr := setMirrorState(im, &start, env, now)
	if apiErr != nil {
		return nil, apiErr
	}
	// The records of setMirrorState remove the topics' snapshots, so the final ones must come last.
	return append(recs, snapshots...), nil
}

// reportSnapshotDamage notes why a failover to the snapshot is not consistent.
func reportSnapshotDamage(im *metadata.Image, c *wire.MirrorChange) []staterecord.Record {
	last := im.MirrorSnapshot(c.Mirror)
	if last == nil || last.Damage != "" {
		return nil
	}
	damaged := *last
	damaged.Damage = c.Reason
	return []staterecord.Record{&damaged}
}

// dropsSnapshot reports whether a topic that gets the state next loses its snapshot. That is so after
// a promotion or a failover. A consistent failover, which truncates to the snapshot, then stores it again.
func dropsSnapshot(m *metadata.TopicMirror, next *staterecord.MirrorTopic) bool {
	isFinal := next.Failover || next.State == staterecord.Promoted
	return isFinal && m.Snapshot != nil && !m.FailedOverToSnapshot()
}
