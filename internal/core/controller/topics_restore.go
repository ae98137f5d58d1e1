package controller

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// RestoreTopic brings back a deleted topic with its ID, configs and replicas
// (docs/internals/set-aside.md). The error is an *adminop.Error. A request for a topic that has
// been restored already succeeds without records.
func RestoreTopic(im *metadata.Image, req wire.RestoreTopicRequest, env Env) ([]staterecord.Record, error) {
	if t := im.Topic(req.Topic); t != nil && t.ID == req.TopicID && t.Restoration != nil {
		return nil, nil
	}
	r := topicRestorer{
		topicCreator: topicCreator{im: im, env: env, placer: newReplicaPlacer(im)},
		req:          req,
		deleted:      im.DeletedTopic(req.TopicID),
	}
	if apiErr := r.run(); apiErr != nil {
		return nil, &adminop.Error{Code: apiErr.code, Message: apiErr.message}
	}
	if req.DryRun {
		return nil, nil
	}
	return r.recs, nil
}

// topicRestorer holds the state of one RestoreTopic command.
type topicRestorer struct {
	topicCreator
	req         wire.RestoreTopicRequest
	deleted     *metadata.DeletedTopic
	restoration staterecord.Restoration
}

func (r *topicRestorer) run() *apiError {
	t := r.deleted
	// The request describes the logs of one deletion, and the caller's permissions apply to the name.
	isSame := t != nil && t.Name == r.req.Topic && t.DeletedMs == r.req.DeletedMs
	switch {
	case !isSame || len(r.req.Partitions) != len(t.Partitions):
		return apiErrorf(errcode.InvalidRequest, "the deleted topic %.260q can no longer be restored", r.req.Topic)
	case t.Mirror.ReadOnly():
		return apiErrorf(errcode.InvalidRequest,
			"the topic %q was a mirror's read-only copy: copy its records to another topic with --as", t.Name)
	case len(r.placer.active) == 0:
		return apiErrorf(errcode.InvalidReplicationFactor, "no running broker accepts replicas")
	}
	if apiErr := cmp.Or(r.deleteNewerTopic(), r.checkName(t.Name, 1 /* occurrences */)); apiErr != nil {
		return apiErr
	}
	configs, apiErr := r.mergeConfigs()
	if apiErr != nil {
		return apiErr
	}
	r.restoration = staterecord.Restoration{
		Partitions: int32(len(t.Partitions)),
		Epoch:      r.nextEpoch(),
		DeletedMs:  t.DeletedMs,
		RestoredMs: r.env.NowMs,
	}
	if t.Restoration != nil {
		r.restoration.Truncations = slices.Clone(t.Restoration.Truncations)
	}
	restored := staterecord.Topic{Name: t.Name, ID: t.ID, Restoration: &r.restoration, CreatedMs: t.CreatedMs}
	r.recs = append(r.recs, topicRecords(restored, configs)...)
	for n := range r.restoration.Partitions {
		r.recs = append(r.recs, r.restorePartition(n))
	}
	if r.im.RemoteTombstone(t.ID) != nil {
		r.recs = append(r.recs, &staterecord.RemoveRemoteTombstone{TopicID: t.ID})
	}
	return nil
}

// deleteNewerTopic frees the name if the request asks for that. The deletion is in the same entry of
// the metadata log as the restore, so no producer can take the name in between.
func (r *topicRestorer) deleteNewerTopic() *apiError {
	newer := r.im.Topic(r.req.Topic)
	if newer == nil || !r.req.Replace {
		return nil
	}
	target := deleteTargetByName(r.im, newer.Name)
	if apiErr := target.check(r.im, 1 /* occurrences */, math.MaxInt16 /* version */, r.env); apiErr != nil {
		return apiErr
	}
	isLossless := isKeptAfterDeletion(r.im, newer)
	for n := range int32(len(newer.Partitions)) {
		isLossless = isLossless && r.im.RemoteLog(newer.ID, n).Len() == 0
	}
	if !isLossless {
		return apiErrorf(errcode.InvalidRequest, "the records of the newer topic %q could not be copied with --as "+
			"afterwards, as those in tiered storage cannot: save them, and delete that topic", newer.Name)
	}
	r.recs = deletionRecords(r.im, newer, r.env.NowMs)
	r.im = preview(r.im, r.recs)
	return nil
}

// mergeConfigs returns the topic's old configs, with the changes of the request.
func (r *topicRestorer) mergeConfigs() (map[string]string, *apiError) {
	configs := map[string]string{}
	maps.Copy(configs, r.deleted.Configs)
	maps.Copy(configs, r.req.Configs)
	if config.Tiered(configs) != config.Tiered(r.deleted.Configs) {
		return nil, apiErrorf(errcode.InvalidConfig, "change %s after the undelete", config.RemoteStorageEnableKey)
	}
	name, id := r.req.Topic, r.req.TopicID
	layers := configLayers(r.im, r.env, configs)
	if apiErr := checkTopicConfig(r.im, r.env, name, nil /* before */, layers); apiErr != nil {
		return nil, apiErr
	}
	// The replicas would not see this as a change, and so would set nothing aside.
	before := preview(r.im, topicRecords(staterecord.Topic{Name: name, ID: id}, r.deleted.Configs))
	after := preview(r.im, topicRecords(staterecord.Topic{Name: name, ID: id}, configs))
	shortenings := Shortenings(before, after, metadata.Resource{Type: staterecord.TopicResource, Name: name})
	if len(shortenings) > 0 {
		return nil, apiErrorf(errcode.InvalidConfig, "%s would delete more records than with %s=%s: "+
			"change that after the undelete, when it can be undone",
			name, shortenings[0].Key, shortenings[0].Before.Value)
	}
	return configs, nil
}

// nextEpoch returns a leader epoch above those of all deleted topics with the name. Some clients
// ignore metadata with a lower epoch than they have seen under that name.
func (r *topicRestorer) nextEpoch() (epoch ident.LeaderEpoch) {
	for t := range r.im.DeletedTopics() {
		if t.Name != r.req.Topic {
			continue
		}
		for _, p := range t.Partitions {
			epoch = max(epoch, p.LeaderEpoch+1)
		}
	}
	return epoch
}

// restorePartition returns a partition without a leader, so that a recoveryElection compares the logs.
// Brokers give up deleted logs when they need the space. So only those that still have theirs are in
// the ELR, and two replicas that start empty cannot outvote a complete one.
func (r *topicRestorer) restorePartition(n int32) *staterecord.Partition {
	kept := r.req.Partitions[n]
	p := r.deleted.Partitions[n].Record(r.deleted.ID, n)
	r.replaceLostReplicas(p)
	p.LeaderEpoch = r.restoration.Epoch
	p.PartitionEpoch++
	complete := intersect(p.Replicas, union(p.ISR, p.ELR))
	p.ELR = intersect(complete, kept.Brokers)
	p.LastKnownELR = without(union(complete, intersect(p.Replicas, p.LastKnownELR)), p.ELR)
	p.Leader, p.ISR = ident.NoBroker, nil
	running := filter(p.Replicas, func(id ident.BrokerID) bool { return r.im.Broker(id).Active() })
	if len(p.ELR) == 0 && len(running) > 0 { // the user has agreed to go on with what these have
		p.LastKnownELR = running
		r.restoration.Truncations = append(r.restoration.Truncations, staterecord.Truncation{
			Partition:  n,
			End:        max(moldau.Offset(kept.End), r.deleted.RemoteLog(n).End()),
			RestoredMs: r.env.NowMs,
		})
	}
	if len(p.Replicas) == 1 { // it leads without an election
		p.Leader, p.ISR = p.Replicas[0], p.Replicas
		p.ELR, p.LastKnownELR = nil, nil
	}
	return p
}

// replaceLostReplicas moves the replicas whose brokers or log directories have left the cluster.
func (r *topicRestorer) replaceLostReplicas(p *staterecord.Partition) {
	old := r.deleted.Partitions[p.Partition]
	registered := filter(p.Replicas, func(id ident.BrokerID) bool { return r.im.Broker(id) != nil })
	if len(registered) < len(p.Replicas) {
		p.Replicas = r.placer.extend(uint64(p.Partition), registered, old.ReplicationFactor())
		p.Adding = nil
		p.Removing = nil
		p.Original = nil
	}
	p.Directories = nil
	for _, id := range p.Replicas {
		dir := old.Directory(id)
		if !old.HasReplica(id) || !r.im.ReplicaOnline(old, id) {
			dir = directoryFor(r.im.Broker(id), p.TopicID, p.Partition)
		}
		p.Directories = append(p.Directories, dir)
	}
}
