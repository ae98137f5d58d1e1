package controller

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
)

// AlterPartitionReassignments has partitions be where they are asked to be, as long as that is where they are: replicas do not move
// between brokers. What is wrong with a request is told as if they did.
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

// checkReassignment checks where the replicas of one partition are asked to be; nil ends the reassignment that is under way.
func checkReassignment(im *metadata.Image, tp moldau.TopicPartition, brokers []int32, allowFactorChange bool) *apiError {
	p := im.Partition(tp)
	switch {
	case p == nil:
		return apiErrorf(moldau.UnknownTopicOrPartition, "there is no partition %d of a topic %.260q", tp.Partition, tp.Topic)
	case brokers == nil:
		return apiErrorf(moldau.NoReassignmentInProgress, "no replica of %v is on the move", tp)
	}
	replicas, apiErr := checkAssignment(im, tp.Partition, brokers, 0)
	switch {
	case apiErr != nil:
		return apiErr
	case !allowFactorChange && len(replicas) != len(p.Replicas):
		return apiErrorf(moldau.InvalidReplicationFactor, "%v has %d replicas, is to have %d, and the request does not allow that", tp, len(p.Replicas), len(replicas))
	case !slices.Equal(replicas, p.Replicas):
		return apiErrorf(moldau.InvalidReplicaAssignment, "%v is on the brokers %v and cannot move to others", tp, p.Replicas)
	}
	return nil
}

// ListPartitionReassignments tells the partitions among those asked for, or among all, whose replicas are on the move.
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
