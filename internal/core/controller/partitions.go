package controller

import (
	"encoding/binary"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// CreatePartitions adds partitions to topics, atomically per topic.
func CreatePartitions(
	im *metadata.Image, req *kmsg.CreatePartitionsRequest, env Env,
) (*kmsg.CreatePartitionsResponse, []staterecord.Record) {
	resp := req.ResponseKind().(*kmsg.CreatePartitionsResponse)
	var recs []staterecord.Record
	placer := newReplicaPlacer(im)
	for i, t := range req.Topics {
		isSameTopic := func(o kmsg.CreatePartitionsRequestTopic) bool { return o.Topic == t.Topic }
		if slices.ContainsFunc(req.Topics[:i], isSameTopic) {
			continue // a duplicate name gets only one result
		}
		topicRecs, apiErr := addPartitions(im, placer, &t, env)
		// A topic that is copied from another cluster gets its partitions from there.
		if mirrorErr := checkNotMirrored(im.Topic(t.Topic)); mirrorErr != nil {
			apiErr = mirrorErr
		}
		if slices.ContainsFunc(req.Topics[i+1:], isSameTopic) {
			apiErr = apiErrorf(errcode.InvalidRequest, "the topic %.260q is in the request more than once", t.Topic)
		}
		if apiErr == nil {
			apiErr = env.chargeMutation(len(topicRecs), req.ValidateOnly) // the client's quota (KIP-599)
		}
		if apiErr == nil {
			recs = append(recs, topicRecs...)
		}
		rt := kmsg.NewCreatePartitionsResponseTopic()
		rt.Topic = t.Topic
		apiErr.writeTo(&rt.ErrorCode, &rt.ErrorMessage)
		resp.Topics = append(resp.Topics, rt)
	}
	// The request fails as a whole. What it was charged against the client's quota is not refunded.
	if len(recs) > operationRecordsMax {
		for i := range resp.Topics {
			tooManyRecords(len(recs)).writeTo(&resp.Topics[i].ErrorCode, &resp.Topics[i].ErrorMessage)
		}
		recs = nil
	}
	if req.ValidateOnly {
		recs = nil
	}
	return resp, recs
}

func addPartitions(
	im *metadata.Image, placer replicaPlacer, req *kmsg.CreatePartitionsRequestTopic, env Env,
) ([]staterecord.Record, *apiError) {
	t := im.Topic(req.Topic)
	if t == nil {
		return nil, apiErrorf(errcode.UnknownTopicOrPartition, "there is no topic %.260q", req.Topic)
	}
	have, want := len(t.Partitions), int(req.Count)
	switch {
	case want == have:
		return nil, apiErrorf(errcode.InvalidPartitions, "the topic %q has %d partitions already", t.Name, have)
	case want < have:
		return nil, apiErrorf(errcode.InvalidPartitions, "the topic %q has %d partitions and cannot be reduced to %d",
			t.Name, have, want)
	case ident.IsClusterTopic(t.Name):
		return nil, apiErrorf(errcode.InvalidPartitions,
			"the number of partitions of %s cannot change, because the cluster would lose the state in it", t.Name)
	case want-have > operationRecordsMax:
		return nil, tooLarge(want-have, "partitions")
	case req.Assignment != nil && len(req.Assignment) != want-have:
		return nil, apiErrorf(errcode.InvalidReplicaAssignment,
			"the topic %q would get %d new partitions, but the request has %d assignments",
			t.Name, want-have, len(req.Assignment))
	}
	factor := DefaultReplicationFactor(im, env)
	if have > 0 {
		factor = addedPartitionFactor(t)
	}
	var added [][]ident.BrokerID
	if req.Assignment == nil {
		if apiErr := placer.checkReplicationFactor(factor); apiErr != nil {
			return nil, apiErr
		}
		minISR := newPartitionMinISR(im, env, topicOverrides(im, t.Name), factor)
		added = placer.placeTopic(t, env.Seed+uint64(have), want-have, factor, minISR)
	}
	for i, assignment := range req.Assignment {
		replicas, apiErr := checkAssignment(im, int32(have+i), assignment.Replicas, factor)
		if apiErr != nil {
			return nil, apiErr
		}
		added = append(added, replicas)
	}
	var recs []staterecord.Record
	for i, replicas := range added {
		recs = append(recs, newPartition(im, t.ID, int32(have+i), replicas))
	}
	return recs, nil
}

// addedPartitionFactor returns the replication factor for further partitions of t, which has some. If a
// reassignment is changing the factor, that is its target, because nothing would change theirs later.
// Such a change moves a few partitions at a time, which need not include the first.
func addedPartitionFactor(t *metadata.Topic) int {
	for _, p := range t.Partitions {
		if target := len(p.Replicas) - len(p.ReassignmentAndELR().Removing); target != p.ReplicationFactor() {
			return target
		}
	}
	return t.Partitions[0].ReplicationFactor()
}

// checkAssignment validates a manual replica assignment. factor is the required number of replicas,
// or 0 to allow any.
func checkAssignment(im *metadata.Image, partition int32, brokers []int32, factor int) ([]ident.BrokerID, *apiError) {
	bad := func(format string, args ...any) ([]ident.BrokerID, *apiError) {
		return nil, apiErrorf(errcode.InvalidReplicaAssignment, format, args...)
	}
	var replicas []ident.BrokerID
	live := 0
	for _, n := range brokers {
		id := ident.BrokerID(n)
		b := im.Broker(id)
		switch {
		case b == nil:
			return bad("partition %d is assigned to broker %d, which is not registered", partition, id)
		case slices.Contains(replicas, id):
			return bad("partition %d is assigned to broker %d more than once", partition, id)
		case isCordoned(b):
			return bad("partition %d is assigned to broker %d, whose log directories are all cordoned", partition, id)
		case b.Active():
			live++
		}
		replicas = append(replicas, id)
	}
	switch {
	case len(replicas) == 0:
		return bad("partition %d is assigned to no broker", partition)
	case factor > 0 && len(replicas) != factor:
		return bad("partition %d has %d replicas, but earlier partitions have %d", partition, len(replicas), factor)
	case live == 0:
		return bad("partition %d is assigned to brokers that are all fenced or shutting down", partition)
	}
	return replicas, nil
}

// directoryFor picks the log directory for a new replica. The choice is recorded before the broker
// creates the replica. If that directory is offline at a later start, the broker therefore does not
// recreate the replica, empty, in another one. A topic's partitions are assigned round-robin, from
// a start derived from the topic ID.
func directoryFor(b *metadata.Broker, topic ident.TopicID, partition int32) ident.DirectoryID {
	dirs := slices.DeleteFunc(slices.Clone(b.LogDirs), func(d ident.DirectoryID) bool {
		return slices.Contains(b.CordonedLogDirs, d)
	})
	if len(dirs) == 0 {
		dirs = b.LogDirs
	}
	if len(dirs) == 0 {
		return ident.DirectoryID{}
	}
	start := int(binary.BigEndian.Uint16(topic[len(topic)-2:]))
	return dirs[(start+int(partition))%len(dirs)]
}

// newPartition returns the record for a new partition. The active replicas form the ISR, and the
// first of them is the leader.
func newPartition(
	im *metadata.Image, topic ident.TopicID, partition int32, replicas []ident.BrokerID,
) *staterecord.Partition {
	p := &staterecord.Partition{Partition: partition, TopicID: topic, Replicas: replicas, Leader: ident.NoBroker}
	for _, id := range replicas {
		b := im.Broker(id)
		if b.Active() {
			p.ISR = append(p.ISR, id)
		}
		p.Directories = append(p.Directories, directoryFor(b, topic, partition))
	}
	if len(p.ISR) > 0 {
		p.Leader = p.ISR[0]
	}
	return p
}
