package api

// WriteShareGroupState (key 85), versions 0–1
//
// Behaviour: Merges state batches into the state of share partitions. An offset keeps the highest
// delivery count, and among equal counts the highest state (G-57, KIP-932).
// Version notes: v1 adds the number of finished offsets from the start offset on (KIP-1226).
// Differs from Apache: Brokers do not send it to each other. They use a private request that batches
// all groups and operations, and that orders the requests of a leader epoch. A state batch with an invalid
// range, state or count is rejected with INVALID_REQUEST.

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

func writeShareGroupState(h *Handlers, c *server.Call, req *kmsg.WriteShareGroupStateRequest) server.Pending {
	var reqs []staterecord.ShareRequest
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			reqs = append(reqs, staterecord.ShareRequest{
				Op:         staterecord.UpdateShare,
				Key:        staterecord.ShareKey{Group: req.GroupID, Topic: t.TopicID, Partition: p.Partition},
				Token:      staterecord.FencingToken{Epoch: ident.LeaderEpoch(p.LeaderEpoch)},
				StateEpoch: p.StateEpoch,
				State:      writtenShareState(p),
			})
		}
	}
	return h.serveShareState(c, reqs, func(topics []shareTopicResults) kmsg.Response {
		resp := kmsg.NewPtrWriteShareGroupStateResponse()
		for _, t := range topics {
			out := kmsg.WriteShareGroupStateResponseTopic{TopicID: t.id}
			for _, r := range t.partitions {
				out.Partitions = append(out.Partitions, kmsg.WriteShareGroupStateResponseTopicPartition{
					Partition:    r.index,
					ErrorCode:    int16(r.Code),
					ErrorMessage: r.message(),
				})
			}
			resp.Topics = append(resp.Topics, out)
		}
		return resp
	})
}

func writtenShareState(p kmsg.WriteShareGroupStateRequestTopicPartition) staterecord.ShareState {
	state := staterecord.ShareState{Start: moldau.Offset(p.StartOffset), CompleteCount: p.DeliveryCompleteCount}
	for _, b := range p.StateBatches {
		state.Batches = append(state.Batches, staterecord.StateBatch{
			First:         moldau.Offset(b.FirstOffset),
			Last:          moldau.Offset(b.LastOffset),
			State:         staterecord.DeliveryState(b.DeliveryState),
			DeliveryCount: b.DeliveryCount,
		})
	}
	return state
}
