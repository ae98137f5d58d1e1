package controller

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
)

// AlterPartitionReassignments validates reassignments as Kafka does. Moving replicas between
// brokers is not supported, so it accepts only a partition's current assignment.
func AlterPartitionReassignments(im *metadata.Image, req *kmsg.AlterPartitionAssignmentsRequest) *kmsg.AlterPartitionAssignmentsResponse {
	resp := req.ResponseKind().(*kmsg.AlterPartitionAssignmentsResponse)
	resp.AllowReplicationFactorChange = req.AllowReplicationFactorChange
	for _, topic := range req.Topics {
		rt := kmsg.NewAlterPartitionAssignmentsResponseTopic()
		rt.Topic = topic.Topic
		for _, p := range topic.Partitions {
			rp := kmsg.NewAlterPartitionAssignmentsResponseTopicPartition()
			rp.Partition = p.Partition
			tp := moldau.TopicPartition{Topic: topic.Topic, Partition: p.Partition}
			checkReassignment(im, tp, p.Replicas, req.AllowReplicationFactorChange).writeTo(&rp.ErrorCode, &rp.ErrorMessage)
			rt.Partitions = append(rt.Partitions, rp)
		}
		resp.Topics = append(resp.Topics, rt)
	}
	return resp
}

// checkReassignment validates the target replicas of one partition. nil brokers is a request to
// cancel a reassignment.
func checkReassignment(im *metadata.Image, tp moldau.TopicPartition, brokers []int32, allowFactorChange bool) *apiError {
	p := im.Partition(tp)
	switch {
	case p == nil:
		return apiErrorf(moldau.UnknownTopicOrPartition, "there is no partition %d of a topic %.260q", tp.Partition, tp.Topic)
	case brokers == nil:
		return apiErrorf(moldau.NoReassignmentInProgress, "no reassignment of %v is in progress", tp)
	}
	replicas, apiErr := checkAssignment(im, tp.Partition, brokers, 0)
	switch {
	case apiErr != nil:
		return apiErr
	case !allowFactorChange && len(replicas) != len(p.Replicas):
		return apiErrorf(moldau.InvalidReplicationFactor, "%v has %d replicas and the target has %d, but the request does not allow changing the replication factor", tp, len(p.Replicas), len(replicas))
	case !slices.Equal(replicas, p.Replicas):
		return apiErrorf(moldau.InvalidReplicaAssignment, "%v is on the brokers %v and cannot move to others", tp, p.Replicas)
	}
	return nil
}

// ListPartitionReassignments returns the reassignments in progress for the requested partitions, or
// for all partitions if none are specified.
func ListPartitionReassignments(im *metadata.Image, req *kmsg.ListPartitionReassignmentsRequest) *kmsg.ListPartitionReassignmentsResponse {
	resp := req.ResponseKind().(*kmsg.ListPartitionReassignmentsResponse)
	requested := req.Topics
	if requested == nil {
		for _, t := range allPartitions(im) {
			rt := kmsg.NewListPartitionReassignmentsRequestTopic()
			rt.Topic, rt.Partitions = t.Topic, t.Partitions
			requested = append(requested, rt)
		}
	}
	for _, topic := range requested {
		rt := kmsg.NewListPartitionReassignmentsResponseTopic()
		rt.Topic = topic.Topic
		for _, n := range topic.Partitions {
			p := im.Partition(moldau.TopicPartition{Topic: topic.Topic, Partition: n})
			if p == nil || len(p.ReassignmentAndELR().Adding)+len(p.ReassignmentAndELR().Removing) == 0 {
				continue
			}
			rp := kmsg.NewListPartitionReassignmentsResponseTopicPartition()
			rp.Partition, rp.Replicas, rp.AddingReplicas, rp.RemovingReplicas = n, toInt32s(p.Replicas), toInt32s(p.ReassignmentAndELR().Adding), toInt32s(p.ReassignmentAndELR().Removing)
			rt.Partitions = append(rt.Partitions, rp)
		}
		if len(rt.Partitions) > 0 {
			resp.Topics = append(resp.Topics, rt)
		}
	}
	return resp
}
