package api

// ReadShareGroupStateSummary (key 87), versions 0–1
//
// Behaviour: Returns the committed epochs and start offset of share partitions, and changes nothing.
// The start offset of a share partition without state is -1 (G-57, KIP-932).
// Version notes: v1 adds the number of finished offsets from the start offset on (KIP-1226).
// Differs from Apache: Brokers do not send it to each other. They use a private request that batches
// all groups and operations, and that orders the requests of a leader epoch.

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

func readShareGroupStateSummary(
	h *Handlers, c *server.Call, req *kmsg.ReadShareGroupStateSummaryRequest,
) server.Pending {
	var reqs []staterecord.ShareRequest
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			reqs = append(reqs, staterecord.ShareRequest{
				Op:  staterecord.SummarizeShare,
				Key: staterecord.ShareKey{Group: req.GroupID, Topic: t.TopicID, Partition: p.Partition},
			})
		}
	}
	return h.serveShareState(c, reqs, func(topics []shareTopicResults) kmsg.Response {
		resp := kmsg.NewPtrReadShareGroupStateSummaryResponse()
		for _, t := range topics {
			out := kmsg.ReadShareGroupStateSummaryResponseTopic{TopicID: t.id}
			for _, r := range t.partitions {
				out.Partitions = append(out.Partitions, kmsg.ReadShareGroupStateSummaryResponseTopicPartition{
					Partition:             r.index,
					ErrorCode:             int16(r.Code),
					ErrorMessage:          r.message(),
					StateEpoch:            r.StateEpoch,
					LeaderEpoch:           int32(r.LeaderEpoch),
					StartOffset:           int64(r.State.Start),
					DeliveryCompleteCount: r.State.CompleteCount,
				})
			}
			resp.Topics = append(resp.Topics, out)
		}
		return resp
	})
}
