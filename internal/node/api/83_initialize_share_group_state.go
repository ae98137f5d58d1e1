package api

// InitializeShareGroupState (key 83), version 0
//
// Behaviour: Sets the start offset and state epoch of share partitions, and discards their other
// state. It responds once that is replicated and on the coordinator's disk (G-57, KIP-932).
// Differs from Apache: Brokers do not send it to each other. They use a private request that batches
// all groups and operations, and that orders the requests of a leader epoch.

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

func initializeShareGroupState(h *Handlers, c *server.Call, req *kmsg.InitializeShareGroupStateRequest) server.Pending {
	var reqs []staterecord.ShareRequest
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			reqs = append(reqs, staterecord.ShareRequest{
				Op:         staterecord.InitializeShare,
				Key:        staterecord.ShareKey{Group: req.GroupID, Topic: t.TopicID, Partition: p.Partition},
				Token:      staterecord.NoToken(), // no leader epoch to fence by: only the state epoch is checked
				StateEpoch: p.StateEpoch,
				State:      staterecord.NewShareState(moldau.Offset(p.StartOffset)),
			})
		}
	}
	return h.serveShareState(c, reqs, func(topics []shareTopicResults) kmsg.Response {
		resp := kmsg.NewPtrInitializeShareGroupStateResponse()
		for _, t := range topics {
			out := kmsg.InitializeShareGroupStateResponseTopic{TopicID: t.id}
			for _, r := range t.partitions {
				out.Partitions = append(out.Partitions, kmsg.InitializeShareGroupStateResponseTopicPartition{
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
