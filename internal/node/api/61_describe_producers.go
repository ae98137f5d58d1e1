package api

// DescribeProducers (key 61), version 0
//
// Behaviour: Returns the idempotent and transactional producers in a partition's producer state
// (KIP-664, T-14). A follower describes its own replica.
// Differs from Apache: A partition that a request repeats is described once.

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

func describeProducers(h *Handlers, c *server.Call, req *kmsg.DescribeProducersRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeProducersResponse()
	im := h.Metadata.Image()
	seen := requested[string, int32]{}
	for _, t := range req.Topics {
		if seen.dropRepeats(t.Topic, &t.Partitions) {
			continue
		}
		out := kmsg.NewDescribeProducersResponseTopic()
		out.Topic = t.Topic
		authorized := h.authorizeTopic(c, access.Read, t.Topic)
		for _, index := range t.Partitions {
			p := kmsg.NewDescribeProducersResponseTopicPartition()
			p.Partition = index
			code := errcode.TopicAuthorizationFailed
			switch {
			case !authorized:
			case ident.CheckTopicName(t.Topic) != nil:
				code = errcode.InvalidTopicException
			default:
				p.ActiveProducers, code = h.activeProducers(im.Topic(t.Topic), index)
			}
			p.ErrorCode = int16(code)
			if code != errcode.None {
				p.ErrorMessage = messagef("cannot describe the producers of partition %d: %s", index, code)
			}
			out.Partitions = append(out.Partitions, p)
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

func (h *Handlers) activeProducers(
	topic *metadata.Topic, index int32,
) ([]kmsg.DescribeProducersResponseTopicPartitionActiveProducer, errcode.Code) {
	p, code := h.Partitions.Hosted(topic, index) // the local replica, whether it leads or follows
	if code != errcode.None {
		return nil, code
	}
	// The replica may still act as the leader although another has taken over, if this broker gets
	// no metadata or cannot apply it.
	if p.IsLeader() && h.hasLostLeadership(topic.ID, index) {
		return nil, errcode.NotLeaderOrFollower
	}
	var active []kmsg.DescribeProducersResponseTopicPartitionActiveProducer
	err := p.WithLog(func(log *commitlog.Log) error {
		// The leader of a tiered partition does not serve until its log continues the remote log.
		// Its producer state is about to be replaced then.
		if p.IsLeader() && !p.Serving() {
			return partition.ErrNotLeader
		}
		for _, s := range log.Producers() {
			active = append(active, kmsg.DescribeProducersResponseTopicPartitionActiveProducer{
				ProducerID:            int64(s.ID),
				ProducerEpoch:         int32(s.Epoch),
				LastSequence:          int32(s.LastSequence),
				LastTimestamp:         int64(s.LastTimestamp),
				CoordinatorEpoch:      s.CoordinatorEpoch,
				CurrentTxnStartOffset: int64(s.TxnStart),
			})
		}
		return nil
	})
	if err != nil {
		return nil, errcode.NotLeaderOrFollower
	}
	return active, errcode.None
}
