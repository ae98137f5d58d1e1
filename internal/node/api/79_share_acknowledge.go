package api

// ShareAcknowledge (key 79), versions 1–2
//
// Behaviour: Accepts, releases or rejects records that the member has locked (KIP-932, G-54). The
// acknowledgements of a partition take effect together or not at all, and succeed once the share
// coordinator has stored them. REQUEST_TIMED_OUT means that they may still be stored. The request
// continues the session that ShareFetch has opened, or closes it with epoch -1.
// Version notes: v2 adds the renewal of locks (KIP-1222).
// Differs from Apache: A former leader answers NOT_LEADER_OR_FOLLOWER and names the current one.
// Without a dead-letter topic, a record is discarded only if it is rejected, or at a delivery limit that
// the group or the broker sets. Otherwise it is retried at intervals from 1 second to 15 minutes.
// Closing a session never uses up the last delivery of a record. The epoch -2147483648 acknowledges
// records that were fetched without a session.

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	coreshare "github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/node/share"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

func shareAcknowledge(h *Handlers, c *server.Call, req *kmsg.ShareAcknowledgeRequest) server.Pending {
	resp := kmsg.NewPtrShareAcknowledgeResponse()
	resp.SetVersion(c.Version)
	reject := func(code errcode.Code, message string) server.Pending {
		resp.ErrorCode = int16(code)
		if message != "" {
			resp.ErrorMessage = &message
		}
		return respondNow(resp, c.Version)
	}
	request, code, message := h.newShareRequest(c, req.GroupID, req.MemberID, req.ShareSessionEpoch, &req.UnknownTags)
	switch {
	case code != errcode.None:
		return reject(code, message)
	case request.Epoch == share.OpeningEpoch: // session epoch 0
		return reject(errcode.InvalidShareSessionEpoch, "only ShareFetch opens a share session")
	}
	addShareAcknowledgements(request, req)
	operation, code := h.beginShareRequest(c, request)
	if code != errcode.None {
		return reject(code, "" /* message */)
	}
	client := c.Peer
	write := func(r *server.Reply) {
		defer operation.Finish()
		resp.AcquisitionLockTimeoutMillis = int32(operation.LockDuration().Milliseconds())
		h.addShareAcknowledgeResults(resp, client, operation.Results())
		encodeResponse(r, resp)
	}
	// The connection waits for the operation and then calls write, or Abandon if it closes first.
	return server.Poll(waitUntilClosed(operation), write, operation.Abandon)
}

func addShareAcknowledgements(request *share.Request, req *kmsg.ShareAcknowledgeRequest) {
	request.MayRenew = req.IsRenewAck
	for _, topic := range req.Topics {
		for _, p := range topic.Partitions {
			id := share.PartitionID{Topic: topic.TopicID, Index: p.Partition}
			batches := request.Acknowledgements[id]
			for _, b := range p.AcknowledgementBatches {
				batches = append(batches, coreshare.Acknowledgement{
					First: moldau.Offset(b.FirstOffset),
					Last:  moldau.Offset(b.LastOffset),
					Types: b.AcknowledgeTypes,
				})
			}
			request.Acknowledgements[id] = batches
		}
	}
}

// addShareAcknowledgeResults adds results, which are sorted by topic, and the endpoints of the
// leaders to which they redirect the client.
func (h *Handlers) addShareAcknowledgeResults(
	resp *kmsg.ShareAcknowledgeResponse, client *server.Peer, results []*share.Result,
) {
	var endpoints []wire.NodeEndpoint
	for i, result := range results {
		if i == 0 || result.Topic != results[i-1].Topic {
			resp.Topics = append(resp.Topics, kmsg.ShareAcknowledgeResponseTopic{TopicID: result.Topic})
		}
		var leader wire.CurrentLeader
		leader, endpoints = h.shareLeaderHint(client, result, endpoints)
		p := kmsg.ShareAcknowledgeResponseTopicPartition{Partition: result.Index, ErrorCode: int16(result.AckCode)}
		p.CurrentLeader.LeaderID = int32(leader.ID)
		p.CurrentLeader.LeaderEpoch = int32(leader.Epoch)
		topic := &resp.Topics[len(resp.Topics)-1]
		topic.Partitions = append(topic.Partitions, p)
	}
	for _, e := range endpoints {
		node := kmsg.ShareAcknowledgeResponseNodeEndpoint{NodeID: int32(e.ID), Host: e.Host, Port: e.Port}
		if e.Rack != "" {
			node.Rack = &e.Rack
		}
		resp.NodeEndpoints = append(resp.NodeEndpoints, node)
	}
}
