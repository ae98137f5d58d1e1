package controller

import (
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// AttachVersionStep is added to the version of a remote log that is taken over. The cluster that wrote
// the log may return, and stops if it finds a version that its own commits never reach.
const AttachVersionStep = 1 << 40

// readOnlyEpochGap separates the leader epochs of a read-only topic from those that its owner uses
// meanwhile. If a later restore replaces the topic's remote log with the owner's, a replica could
// otherwise mistake its own records for the owner's.
const readOnlyEpochGap = 10_000

// AttachRemoteLogs performs one step of `moldau tier restore`
// (docs/internals/tiers-and-backups.md). It stages the pages in attach: it stores their lists of
// segments in the metadata, where no topic uses them yet. If attach is the last step, it also
// creates the topic with its old ID and the staged remote logs, or replaces the remote logs of an
// existing topic. The topic is read-only, unless the step is a takeover, by which this cluster
// becomes the owner of the objects (docs/internals/tiers-and-backups.md). A step without pages and
// partitions only discards what was staged.
func AttachRemoteLogs(
	im *metadata.Image, topic *kmsg.CreateTopicsRequestTopic, attach *staterecord.RemoteAttach, env Env,
) (kmsg.CreateTopicsResponseTopic, []staterecord.Record) {
	a := attacher{
		topicCreator: topicCreator{im: im, env: env, placer: newReplicaPlacer(im)},
		topic:        *topic,
		req:          attach,
	}
	if apiErr := a.run(); apiErr != nil {
		return notCreated(topic.Topic, apiErr), nil
	}
	rt := notCreated(topic.Topic, nil /* apiErr */) // a success without counts and configs
	rt.TopicID = attach.TopicID
	if attach.DryRun {
		return rt, nil
	}
	return rt, a.recs
}

// attacher holds the state of one AttachRemoteLogs command. Its image includes its records.
type attacher struct {
	topicCreator
	topic kmsg.CreateTopicsRequestTopic
	req   *staterecord.RemoteAttach
}

func (a *attacher) add(recs ...staterecord.Record) {
	a.recs = append(a.recs, recs...)
	a.im, _ /* delta */ = a.im.Apply(a.im.Offset(), a.im.Epoch(), recs)
}

func (a *attacher) run() *apiError {
	if a.req.Restart && a.im.HasStagedRemoteLogs(a.req.TopicID) {
		a.add(&staterecord.AttachRemoteLogs{TopicID: a.req.TopicID}) // without partitions, it discards them
	}
	if len(a.req.Pages)+len(a.req.Partitions) == 0 {
		return nil
	}
	configs, apiErr := a.check()
	if apiErr != nil {
		return apiErr
	}
	for _, page := range a.req.Pages {
		if apiErr := a.stage(page); apiErr != nil {
			return apiErr
		}
	}
	if len(a.req.Partitions) == 0 {
		return nil
	}
	if a.im.TopicByID(a.req.TopicID) == nil {
		a.add(topicRecords(staterecord.Topic{Name: a.topic.Topic, ID: a.req.TopicID}, configs)...)
	}
	if apiErr := a.addPartitions(); apiErr != nil {
		return apiErr
	}
	return a.attach()
}

// check validates the topic, and returns its config overrides if it is new.
func (a *attacher) check() (map[string]string, *apiError) {
	name, id := a.topic.Topic, a.req.TopicID
	switch existing := a.im.TopicByID(id); {
	case isReservedID(id) || a.topic.NumPartitions < 1:
		return nil, apiErrorf(errcode.InvalidRequest, "the topic %.260q has a reserved ID or no partitions", name)
	case a.takesOver() && a.im.IsBackupCopy():
		return nil, apiErrorf(errcode.PolicyViolation,
			"this cluster is a copy of a backup, which only reads the bucket: restore the backup without --copy")
	// The upper half is kept free, so that later allocations cannot overflow.
	case a.req.NextProducerID > math.MaxInt64/2:
		return nil, apiErrorf(errcode.InvalidRequest, "the next producer ID %d is out of range", a.req.NextProducerID)
	case a.im.RemoteTombstone(id) != nil && a.im.DeletedTopic(id) != nil:
		return nil, apiErrorf(errcode.InvalidRequest,
			"this cluster has deleted the topic: restore it with 'moldau topic undelete %.260s'",
			humanize.ShellWord(name))
	case a.im.RemoteTombstone(id) != nil:
		return nil, apiErrorf(errcode.InvalidRequest,
			"the topic with the ID %s was deleted from this cluster, which is removing its objects", id)
	case existing == nil:
	case !a.req.Replace || existing.Name != name:
		return nil, apiErrorf(errcode.TopicAlreadyExists, "the topic with the ID %s already exists as %q",
			id, existing.Name)
	case !a.im.Tiered(name):
		return nil, apiErrorf(errcode.InvalidConfig, "the topic %q exists without tiered storage: set %s=true first",
			name, config.RemoteStorageEnableKey)
	case a.im.Owns(id) && !a.takesOver():
		return nil, apiErrorf(errcode.InvalidRequest,
			"this cluster owns the topic %q, so only a takeover can replace its remote logs", name)
	default:
		return nil, nil
	}
	if apiErr := a.checkName(name, 1 /* occurrences */); apiErr != nil {
		return nil, apiErr
	}
	configs, apiErr := a.parseConfigs(&a.topic)
	if apiErr == nil && !config.Tiered(configs) {
		apiErr = apiErrorf(errcode.InvalidConfig, "a topic with remote logs needs %s=true",
			config.RemoteStorageEnableKey)
	}
	return configs, apiErr
}

// takesOver reports whether the cluster becomes the owner of the objects. The generation counts the
// takeovers of a topic.
func (a *attacher) takesOver() bool { return a.req.Takeover.Generation > 0 }

func (a *attacher) stage(page metadata.RemoteLogChange) *apiError {
	page.Topic = a.req.TopicID
	code := errcode.InvalidRequest
	if page.Partition >= 0 && page.Partition < a.topic.NumPartitions && isWellFormed(page) {
		log := a.im.StagedRemoteLog(page.Topic, page.Partition)
		// A repeated request may hold segments that are staged already. They are dropped.
		page.Append, code = newSegments(log, page.Append)
	}
	if code != errcode.None {
		return apiErrorf(errcode.InvalidRequest,
			"the segments of partition %d are out of order, or the topic has no such partition", page.Partition)
	}
	a.add(&staterecord.RemoteLog{RemoteLogChange: page, Staged: true})
	return nil
}

// addPartitions adds the partitions that the topic lacks.
func (a *attacher) addPartitions() *apiError {
	t := a.im.TopicByID(a.req.TopicID)
	have := len(t.Partitions)
	want := len(a.req.Partitions)
	factor := int(a.topic.ReplicationFactor)
	switch {
	case want != int(a.topic.NumPartitions):
		return apiErrorf(errcode.InvalidRequest, "the topic has %d partitions, but %d are described",
			a.topic.NumPartitions, want)
	case have >= want:
		return nil
	case have > 0:
		factor = addedPartitionFactor(t)
	case factor == -1:
		factor = DefaultReplicationFactor(a.im, a.env)
	case factor < 1:
		return apiErrorf(errcode.InvalidReplicationFactor,
			"the replication factor %d is neither positive nor -1 for the default", factor)
	}
	if apiErr := a.placer.checkReplicationFactor(factor); apiErr != nil {
		return apiErr
	}
	minISR := newPartitionMinISR(a.im, a.env, topicOverrides(a.im, t.Name), factor)
	var recs []staterecord.Record
	for i, replicas := range a.placer.placeTopic(t, a.env.Seed+uint64(have), want-have, factor, minISR) {
		recs = append(recs, newPartition(a.im, t.ID, int32(have+i), replicas))
	}
	a.add(recs...)
	return nil
}

// attach adds the record that moves the staged logs to the topic.
func (a *attacher) attach() *apiError {
	rec := &staterecord.AttachRemoteLogs{TopicID: a.req.TopicID}
	for i, p := range a.req.Partitions {
		n := int32(i)
		staged := a.im.StagedRemoteLog(rec.TopicID, n)
		current := a.im.RemoteLog(rec.TopicID, n)
		switch {
		case staged.Len() != int(p.Segments) || staged.End() != p.End:
			return apiErrorf(errcode.InvalidRequest,
				"partition %d has %d staged segments instead of %d: is another restore of this topic running?",
				n, staged.Len(), p.Segments)
		case p.Version < 0 || p.Version > math.MaxInt64/2 || p.LeaderEpoch > math.MaxInt32/2: // room to grow
			return apiErrorf(errcode.InvalidRequest,
				"the version %d or leader epoch %d of partition %d is out of range", p.Version, p.LeaderEpoch, n)
		}
		epoch := p.LeaderEpoch
		for s := range staged.All() {
			epoch = max(epoch, s.Epoch)
		}
		attached := staterecord.AttachedPartition{
			Partition:      n,
			MinLeaderEpoch: epoch + 1,                           // above every epoch in the remote log
			Version:        max(p.Version, current.Version()+1), // above that of the log which it replaces
		}
		if a.takesOver() {
			attached.Version += AttachVersionStep
		} else {
			attached.MinLeaderEpoch += readOnlyEpochGap
		}
		rec.Partitions = append(rec.Partitions, attached)
	}
	// Former identifies the cluster that owned the objects before.
	ownership := staterecord.Ownership{ReadOnly: true, Former: a.im.Ownership(rec.TopicID).Former}
	if a.takesOver() {
		ownership = a.req.Takeover
		// A cluster that was started from a backup or from cloned disks has marked even its
		// untiered topics as read-only, because the original may tier them under the same IDs. A
		// takeover from the original shows that this cluster has replaced it, so those marks go
		// too.
		a.add(releaseUntieredTopics(a.im, ownership.Former)...)
		a.add(RestartGrace(a.im)) // deletions wait, in case the former owner returns
	}
	a.add(rec, metadata.SetOwnership(rec.TopicID, ownership))
	// Skip the producer IDs in the logs, and those that the cluster that wrote them may still
	// allocate. Nothing is skipped if this cluster's next ID is above those in the logs already.
	if a.req.NextProducerID > a.im.NextProducerID() {
		a.add(&staterecord.ProducerIDs{Broker: ident.NoBroker, Epoch: -1, Next: a.req.NextProducerID + producerIDRange})
	}
	return nil
}
