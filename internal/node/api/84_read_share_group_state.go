package api

// ReadShareGroupState (key 84), version 0
//
// Behaviour: Returns the state of share partitions, and fences the writes of earlier leader epochs
// (G-57, KIP-932).
// Differs from Apache: Brokers do not send it to each other. They use a private request that batches
// all groups and operations, and that orders the requests of a leader epoch.

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

func readShareGroupState(h *Handlers, c *server.Call, req *kmsg.ReadShareGroupStateRequest) server.Pending {
	var reqs []staterecord.ShareRequest
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			reqs = append(reqs, staterecord.ShareRequest{
				Op:    staterecord.ReadShare,
				Key:   staterecord.ShareKey{Group: req.GroupID, Topic: t.TopicID, Partition: p.Partition},
				Token: staterecord.FencingToken{Epoch: ident.LeaderEpoch(p.LeaderEpoch)},
			})
		}
	}
	return h.serveShareState(c, reqs, func(topics []shareTopicResults) kmsg.Response {
		resp := kmsg.NewPtrReadShareGroupStateResponse()
		for _, t := range topics {
			out := kmsg.ReadShareGroupStateResponseTopic{TopicID: t.id}
			for _, r := range t.partitions {
				out.Partitions = append(out.Partitions, kmsg.ReadShareGroupStateResponseTopicPartition{
					Partition:    r.index,
					ErrorCode:    int16(r.Code),
					ErrorMessage: r.message(),
					StateEpoch:   r.StateEpoch,
					StartOffset:  int64(r.State.Start),
					StateBatches: readStateBatches(r.State.Batches),
				})
			}
			resp.Topics = append(resp.Topics, out)
		}
		return resp
	})
}

func readStateBatches(
	batches []staterecord.StateBatch,
) (out []kmsg.ReadShareGroupStateResponseTopicPartitionStateBatch) {
	for _, b := range batches {
		out = append(out, kmsg.ReadShareGroupStateResponseTopicPartitionStateBatch{
			FirstOffset:   int64(b.First),
			LastOffset:    int64(b.Last),
			DeliveryState: int8(b.State),
			DeliveryCount: b.DeliveryCount,
		})
	}
	return out
}
