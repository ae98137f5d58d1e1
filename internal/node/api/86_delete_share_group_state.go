package api

// DeleteShareGroupState (key 86), version 0
//
// Behaviour: Deletes the state of share partitions. It succeeds also if there is none (G-57,
// KIP-932).
// Differs from Apache: Brokers do not send it to each other. They use a private request that batches
// all groups and operations, and that orders the requests of a leader epoch.

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

func deleteShareGroupState(h *Handlers, c *server.Call, req *kmsg.DeleteShareGroupStateRequest) server.Pending {
	var reqs []staterecord.ShareRequest
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			reqs = append(reqs, staterecord.ShareRequest{
				Op:    staterecord.DeleteShare,
				Key:   staterecord.ShareKey{Group: req.GroupID, Topic: t.TopicID, Partition: p.Partition},
				Token: staterecord.NoToken(), // no epoch to fence by: the deletion is unconditional
			})
		}
	}
	return h.serveShareState(c, reqs, func(topics []shareTopicResults) kmsg.Response {
		resp := kmsg.NewPtrDeleteShareGroupStateResponse()
		for _, t := range topics {
			out := kmsg.DeleteShareGroupStateResponseTopic{TopicID: t.id}
			for _, r := range t.partitions {
				out.Partitions = append(out.Partitions, kmsg.DeleteShareGroupStateResponseTopicPartition{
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
