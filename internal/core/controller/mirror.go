package controller

import (
	"cmp"
	"encoding/binary"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A mirror copies topics from another cluster, the source. Each of its topics passes through the
// states mirroring, promoting (nobody writes) and promoted (clients write). Copies is true in the
// first state, and ReadOnly in the first two. A failover is a promotion that does without the
// source. It may truncate the topics to the mirror's snapshot, a set of offsets at which no
// transaction is copied only in part.

// skippedRangesMax limits the ranges of skipped offsets that the metadata keeps for a partition.
// The mirror skips offsets that the source has deleted before they were copied. The ranges tell the
// operator what is missing, and only the latest are kept.
const skippedRangesMax = 8

// ChangeMirror checks a change of a mirror or its topics, and returns the result and the metadata
// records to commit. now is the time on which the cluster's nodes agree.
func ChangeMirror(
	im *metadata.Image, c *wire.MirrorChange, env Env, now time.Time,
) (adminop.Error, []staterecord.Record) {
	recs, apiErr := changeMirror(im, c, env, now)
	if apiErr != nil {
		return adminop.Error{Code: apiErr.code, Message: apiErr.message}, nil
	}
	return adminop.Error{}, recs
}

func changeMirror(im *metadata.Image, c *wire.MirrorChange, env Env, now time.Time) ([]staterecord.Record, *apiError) {
	if c.Op == wire.CreateMirror {
		return createMirror(im, c, env)
	}
	if im.Mirror(c.Mirror) == nil {
		return nil, apiErrorf(errcode.ResourceNotFound, "there is no mirror %.100q", c.Mirror)
	}
	// Each mirror has a task on one broker, which follows the source's topics and groups. Its epoch
	// fences a task that has been replaced. The changes of operators and of partition leaders have
	// no epoch.
	isFromTask := c.TaskEpoch != 0
	if isFromTask && im.IsMirrorTaskFenced(c.Mirror, c.TaskEpoch) {
		return nil, apiErrorf(errcode.FencedLeaderEpoch, "epoch %d of the task of mirror %q has ended",
			c.TaskEpoch, c.Mirror)
	}
	switch c.Op {
	case wire.RaiseTaskEpoch:
		return raiseTaskEpoch(im, c)
	case wire.NoteMoldauSource:
		noted := *im.Mirror(c.Mirror)
		noted.HasMoldauSource = true
		return []staterecord.Record{&noted}, nil
	case wire.AlterMirror:
		return alterMirror(im, c)
	case wire.ReverseMirrorTopic:
		return reverseMirrorTopic(im, c, env, now)
	case wire.DeleteMirror:
		return deleteMirror(im, c.Mirror)
	case wire.AddMirrorTopic:
		return addMirrorTopic(im, c, env, now)
	case wire.SetMirrorState:
		return setMirrorState(im, c, env, now)
	case wire.StopMirrorTopic:
		return stopMirrorTopic(im, c)
	case wire.ExpireMirrorTopic:
		return expireMirrorTopic(im, c)
	case wire.StopMirrorPartition, wire.SkipMirrorOffsets, wire.NoteSourceEpoch:
		return changeMirrorPartition(im, c)
	case wire.StoreMirrorCheckpoints:
		return storeMirrorCheckpoints(im, c), nil
	case wire.ResumeMirrorTopics:
		return resumeMirrorTopics(im, c)
	case wire.CommitMirrorSnapshot:
		return commitMirrorSnapshot(im, c)
	case wire.FailOverToSnapshot:
		return failOverToSnapshot(im, c, env, now)
	case wire.ReportSnapshotDamage:
		return reportSnapshotDamage(im, c), nil
	}
	return nil, apiErrorf(errcode.InvalidRequest, "the active controller lacks the mirror operation %.100q", c.Op)
}

func createMirror(im *metadata.Image, c *wire.MirrorChange, env Env) ([]staterecord.Record, *apiError) {
	if err := config.CheckMirrorName(c.Mirror); err != nil {
		return nil, apiErrorf(errcode.InvalidRequest, "%v", err)
	}
	for _, pattern := range slices.Concat(c.TopicPatterns, c.GroupPatterns) {
		if _, err := regexp.Compile(strings.TrimPrefix(pattern, "!")); err != nil { // "!" excludes names
			return nil, apiErrorf(errcode.InvalidRegularExpression, "%.300v", err)
		}
	}
	switch c.SourceClusterID {
	case "":
		return nil, apiErrorf(errcode.InvalidRequest, "the source of mirror %q has no cluster ID", c.Mirror)
	case env.ClusterID:
		return nil, apiErrorf(errcode.InvalidRequest, "the source of mirror %q has the ID of this cluster, %s",
			c.Mirror, env.ClusterID)
	}
	if m := im.Mirror(c.Mirror); m != nil {
		samePatterns := slices.Equal(m.Topics, c.TopicPatterns) && slices.Equal(m.Groups, c.GroupPatterns)
		if samePatterns && m.SourceClusterID == c.SourceClusterID {
			return nil, nil
		}
		return nil, apiErrorf(errcode.DuplicateResource, "the mirror %q already exists, with other settings", c.Mirror)
	}
	m := &staterecord.Mirror{
		Name:            c.Mirror,
		SourceClusterID: c.SourceClusterID,
		ProducerMask:    producerMask(env.NewTopicID()),
		Topics:          c.TopicPatterns,
		Groups:          c.GroupPatterns,
	}
	// A schema that is registered here must not get an ID that the source gives out later.
	return append(im.LeaveSchemaIDRange(), m), nil
}

// producerMask returns the value that the mirror XORs with each copied producer ID, so that copied
// IDs do not collide with local ones. It has 53 bits, the most that JSON tools show exactly. The
// highest bit is set, which puts the results far above the IDs that a cluster allocates. The other
// bits are random, so that the masks in a chain of mirrors do not cancel out.
func producerMask(random ident.UUID) int64 {
	const highest = 1 << 52
	return highest | int64(binary.BigEndian.Uint64(random[8:])%highest)
}

func deleteMirror(im *metadata.Image, name string) ([]staterecord.Record, *apiError) {
	var recs []staterecord.Record
	for t := range im.MirrorTopics(name) {
		if t.Mirror.ReadOnly() {
			return nil, apiErrorf(errcode.PolicyViolation,
				"the mirror %q still has the topic %q: promote, fail over or delete its topics first", name, t.Name)
		}
		released := t.Mirror.MirrorTopic
		released.Mirror = ""
		recs = append(recs, &released)
	}
	return append(recs, &staterecord.Mirror{Name: name, Remove: true}), nil
}

// addMirrorTopic creates a topic and marks it as mirrored in one entry of the metadata log, so that
// no client can write to it in between. If the topic exists, it adds the missing partitions.
func addMirrorTopic(
	im *metadata.Image, c *wire.MirrorChange, env Env, now time.Time,
) ([]staterecord.Record, *apiError) {
	if ident.IsInternalTopic(c.Topic) {
		return nil, apiErrorf(errcode.InvalidTopicException, "the internal topic %s cannot be mirrored", c.Topic)
	}
	if c.Partitions < 1 {
		return nil, apiErrorf(errcode.InvalidPartitions, "a mirrored topic cannot have %d partitions", c.Partitions)
	}
	if t := im.Topic(c.Topic); t != nil {
		return addMirrorPartitions(im, t, c, env)
	}
	if im.HasFailedOverToSnapshot(c.Mirror) { // the topic could have parts of transactions that the others lack
		return nil, apiErrorf(errcode.PolicyViolation, "the mirror %q has failed over", c.Mirror)
	}
	if apiErr := checkDefaultFactorKnown(im, env); apiErr != nil {
		return nil, apiErr
	}
	placer := newReplicaPlacer(im)
	brokers := len(placer.active) + len(placer.fenced)
	req := kmsg.NewCreateTopicsRequestTopic()
	req.Topic = c.Topic
	req.NumPartitions = c.Partitions
	req.ReplicationFactor = -1 // the default
	if factor := min(c.SourceReplicas, brokers); factor > DefaultReplicationFactor(im, env) {
		req.ReplicationFactor = int16(factor)
	}
	for _, name := range slices.Sorted(maps.Keys(c.Configs)) {
		value := c.Configs[name]
		req.Configs = append(req.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	env.NowMs = now.UnixMilli()
	creator := topicCreator{im: im, env: env, placer: placer}
	created, apiErr := creator.create(&req, 1 /* occurrences */)
	if apiErr != nil {
		return nil, apiErr
	}
	recs := append(creator.recs, &staterecord.MirrorTopic{
		TopicID:       created.TopicID,
		Mirror:        c.Mirror,
		SourceTopicID: c.SourceTopicID,
		State:         staterecord.Mirroring,
		ChangedMs:     now.UnixMilli(),
	})
	// A topic's snapshot also limits its compaction and its uploads to tiered storage. A topic that
	// is newer than the mirror's snapshot gets an empty one, because a failover would leave it
	// empty. A topic that the snapshot lists is being copied again from the start, which rules out
	// a failover to that snapshot. It gets none, because it may fit on the disk only if it is
	// uploaded meanwhile.
	if last := im.MirrorSnapshot(c.Mirror); last != nil && !slices.Contains(last.Topics, c.Topic) {
		recs = append(recs, &staterecord.TopicSnapshot{TopicID: created.TopicID})
	}
	return recs, nil
}

func addMirrorPartitions(
	im *metadata.Image, t *metadata.Topic, c *wire.MirrorChange, env Env,
) ([]staterecord.Record, *apiError) {
	switch {
	case t.Mirror == nil || t.Mirror.Mirror != c.Mirror:
		return nil, apiErrorf(errcode.TopicAlreadyExists,
			"the topic %q already exists in this cluster, and does not belong to the mirror %q; "+
				"delete it here, or exclude it from the mirror", t.Name, c.Mirror)
	case int(c.Partitions) <= len(t.Partitions):
		return nil, nil // nothing to add; if the source has recreated the topic, its leaders stop copying
	case !t.Mirror.Copies():
		return nil, apiErrorf(errcode.PolicyViolation, "the topic %q is %s", t.Name, t.Mirror.State)
	case !t.Mirror.SourceTopicID.IsZero() && t.Mirror.SourceTopicID != c.SourceTopicID:
		return nil, apiErrorf(errcode.InconsistentTopicID, "the source has recreated the topic %q", t.Name)
	}
	req := kmsg.CreatePartitionsRequestTopic{Topic: t.Name, Count: c.Partitions}
	return addPartitions(im, newReplicaPlacer(im), &req, env)
}

// mirrorTopics returns the topics that c names, each once.
func mirrorTopics(im *metadata.Image, c *wire.MirrorChange) ([]*metadata.Topic, *apiError) {
	var topics []*metadata.Topic
	for _, name := range slices.Compact(slices.Sorted(slices.Values(c.Topics))) {
		t := im.Topic(name)
		if t == nil || t.Mirror == nil || t.Mirror.Mirror != c.Mirror {
			return nil, apiErrorf(errcode.UnknownTopicOrPartition, "the mirror %q has no topic %.260q", c.Mirror, name)
		}
		topics = append(topics, t)
	}
	return topics, nil
}

// setMirrorState changes the state of topics and raises their leader epochs. In one epoch,
// therefore, either the mirror or the clients write, and a fetch response or a status from an
// earlier state is recognized by its epoch.
func setMirrorState(
	im *metadata.Image, c *wire.MirrorChange, env Env, now time.Time,
) ([]staterecord.Record, *apiError) {
	topics, apiErr := mirrorTopics(im, c)
	if apiErr != nil {
		return nil, apiErr
	}
	batch := newChangeBatch(im, env.Sessions)
	for _, t := range topics {
		next := t.Mirror.MirrorTopic
		next.State = c.State
		next.Failover = next.Failover || (c.Failover && t.Mirror.ReadOnly())
		if next.State == t.Mirror.State && next.Failover == t.Mirror.Failover {
			continue
		}
		if !canBecome(t.Mirror.State, &next) {
			return nil, apiErrorf(errcode.PolicyViolation, "the topic %q is %s and cannot become %.20s",
				t.Name, t.Mirror.State, c.State)
		}
		next.ChangedMs = now.UnixMilli()
		if next.State == staterecord.Promoted {
			next.CommonEnds = commonEnds(t, c.Ends[t.Name])
		}
		batch.recs = append(batch.recs, &next)
		// A topic that becomes writable with all its records no longer needs its snapshot.
		if dropsSnapshot(t.Mirror, &next) {
			batch.recs = append(batch.recs, &staterecord.TopicSnapshot{TopicID: t.ID, Remove: true})
		}
		for index := range t.Partitions {
			change := batch.change(t, int32(index))
			change.bumpLeaderEpoch = true
			change.commit()
		}
	}
	if batch.full() {
		return nil, apiErrorf(errcode.PolicyViolation, "the topics have too many partitions for one change: name fewer")
	}
	if c.Failover && len(batch.recs) > 0 { // clients may know schema IDs that were not copied
		batch.recs = append(batch.recs, im.LeaveSchemaIDRange()...)
	}
	return batch.recs, nil
}

// canBecome reports whether a topic may go from a state to next.
func canBecome(from staterecord.MirrorState, next *staterecord.MirrorTopic) bool {
	switch next.State {
	case staterecord.Mirroring:
		// A failover cannot be undone: its abort markers take offsets that the source uses for
		// other records.
		return from == staterecord.Promoting && !next.Failover
	case staterecord.Promoting:
		return from != staterecord.Promoted
	case staterecord.Promoted:
		return from == staterecord.Promoting
	}
	return false
}

// copiedTopic returns the topic with c.TopicID if the mirror is copying it.
func copiedTopic(im *metadata.Image, c *wire.MirrorChange) (*metadata.Topic, *apiError) {
	t := im.TopicByID(c.TopicID)
	if t == nil || !t.Mirror.Copies() || t.Mirror.Mirror != c.Mirror {
		return nil, apiErrorf(errcode.UnknownTopicID, "the mirror %q copies no topic with ID %s", c.Mirror, c.TopicID)
	}
	return t, nil
}

func stopMirrorTopic(im *metadata.Image, c *wire.MirrorChange) ([]staterecord.Record, *apiError) {
	t, apiErr := copiedTopic(im, c)
	if apiErr != nil || t.Mirror.Stopped != "" { // the first reason stays
		return nil, apiErr
	}
	stopped := t.Mirror.MirrorTopic
	stopped.Stopped = c.Reason
	return []staterecord.Record{&stopped}, nil
}

func expireMirrorTopic(im *metadata.Image, c *wire.MirrorChange) ([]staterecord.Record, *apiError) {
	t, apiErr := copiedTopic(im, c)
	if apiErr != nil || !mirrortask.MayExpire(t.Mirror) {
		return nil, apiErr
	}
	expiring := t.Mirror.MirrorTopic
	expiring.Expires = true
	return []staterecord.Record{&expiring}, nil
}

func changeMirrorPartition(im *metadata.Image, c *wire.MirrorChange) ([]staterecord.Record, *apiError) {
	t, apiErr := copiedTopic(im, c)
	if apiErr != nil {
		return nil, apiErr
	}
	if c.Partition < 0 || int(c.Partition) >= len(t.Partitions) {
		return nil, apiErrorf(errcode.UnknownTopicOrPartition, "the topic %q has no partition %d", t.Name, c.Partition)
	}
	if epoch := t.Partitions[c.Partition].LeaderEpoch; epoch != c.LeaderEpoch {
		return nil, apiErrorf(errcode.FencedLeaderEpoch, "the leader epoch is %d, not %d", epoch, c.LeaderEpoch)
	}
	p := t.Mirror.Partitions[c.Partition]
	p.TopicID = t.ID
	p.Partition = c.Partition
	switch c.Op {
	case wire.SkipMirrorOffsets:
		p.Skipped = withRange(p.Skipped, c.Skipped)
	case wire.NoteSourceEpoch:
		// SourceEpoch is the source's leader epoch in which it has served copied records. It is
		// stored plus 1, so that 0 means unknown.
		p.NextSourceEpoch = max(p.NextSourceEpoch, c.SourceEpoch+1)
	default:
		p.Stopped = cmp.Or(p.Stopped, c.Reason) // the first reason stays
	}
	return []staterecord.Record{&p}, nil
}

// storeMirrorCheckpoints stores, for compacted partitions, a time at which the copy lacked none of
// the source's tombstones. It checks no leader epoch, because such a checkpoint is true whichever
// leader has taken it. It ignores partitions that are no longer copied.
func storeMirrorCheckpoints(im *metadata.Image, c *wire.MirrorChange) (recs []staterecord.Record) {
	for _, checkpoint := range c.Checkpoints {
		t := im.TopicByID(checkpoint.TopicID)
		if t == nil || !t.Mirror.Copies() || t.Mirror.Mirror != c.Mirror {
			continue
		}
		exists := checkpoint.Partition >= 0 && int(checkpoint.Partition) < len(t.Partitions)
		p := t.Mirror.Partitions[checkpoint.Partition] // a map, so zero if the partition has no entry
		if !exists || checkpoint.AtMs <= p.CheckpointMs {
			continue
		}
		p.TopicID = t.ID
		p.Partition = checkpoint.Partition
		p.CheckpointMs = checkpoint.AtMs
		p.CheckpointEnd = checkpoint.End
		recs = append(recs, &p)
	}
	return recs
}

// withRange returns ranges with r added, merged with those that it touches. It keeps only the last
// skippedRangesMax, and does not modify ranges.
func withRange(ranges []staterecord.OffsetRange, r staterecord.OffsetRange) []staterecord.OffsetRange {
	var result []staterecord.OffsetRange
	for _, old := range ranges {
		if old.End < r.Start || old.Start > r.End {
			result = append(result, old)
		} else {
			r = staterecord.OffsetRange{Start: min(r.Start, old.Start), End: max(r.End, old.End)}
		}
	}
	result = append(result, r)
	return result[max(len(result)-skippedRangesMax, 0):]
}

// resumeMirrorTopics raises the leader epochs of the stopped partitions, so that their leaders compare
// the logs with the source's again.
func resumeMirrorTopics(im *metadata.Image, c *wire.MirrorChange) ([]staterecord.Record, *apiError) {
	topics, apiErr := mirrorTopics(im, c)
	if apiErr != nil {
		return nil, apiErr
	}
	// The metadata log rejects the records as a whole if they exceed the size of an entry. Without
	// the brokers' sessions, the changes ignore their health, which Maintain acts on anyway.
	batch := newChangeBatch(im, nil /* sessions */)
	for _, t := range topics {
		if resumed := t.Mirror.MirrorTopic; resumed.Stopped != "" {
			resumed.Stopped = ""
			resumed.Expires = false
			batch.recs = append(batch.recs, &resumed)
		}
		for index := range int32(len(t.Partitions)) {
			if t.Mirror.StopReason(index) == "" {
				continue
			}
			if p := t.Mirror.Partitions[index]; p.Stopped != "" {
				p.Stopped = ""
				batch.recs = append(batch.recs, &p)
			}
			change := batch.change(t, index)
			change.bumpLeaderEpoch = true
			change.commit()
		}
	}
	return batch.recs, nil
}

// checkNotMirrored returns an error for a topic whose partitions only its mirror may add.
func checkNotMirrored(t *metadata.Topic) *apiError {
	if t == nil || !t.Mirror.ReadOnly() {
		return nil
	}
	return apiErrorf(errcode.PolicyViolation,
		"the topic %q gets its partitions from the mirror %q: add them in the source", t.Name, t.Mirror.Mirror)
}
