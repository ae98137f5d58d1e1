package api

// DeleteRecords (key 21), versions 0–2
//
// Behaviour: Advances each partition's log start offset to the given offset, where -1 means the
// high watermark. Returns the low watermark, the lowest log start offset of all replicas (KIP-107).
// The request is rejected for internal topics and for compacted topics whose cleanup.policy does
// not include delete.
// Differs from Apache: The new log start offsets are durable before the response is sent, not up to
// a minute later.

import (
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/server"
)

func deleteRecords(b *Broker, c *server.Call, req *kmsg.DeleteRecordsRequest) server.Pending {
	resp := kmsg.NewPtrDeleteRecordsResponse()
	im := b.Metadata.Image()
	deadline := c.Arrived.Add(time.Duration(req.TimeoutMillis) * time.Millisecond)
	for _, t := range req.Topics {
		out := kmsg.NewDeleteRecordsResponseTopic()
		out.Topic = t.Topic
		allowed := b.allowedTopic(c, access.Delete, t.Topic)
		for _, rp := range t.Partitions {
			p := kmsg.NewDeleteRecordsResponseTopicPartition()
			p.Partition, p.LowWatermark = rp.Partition, -1
			code := moldau.TopicAuthorizationFailed
			if allowed {
				p.LowWatermark, code = b.deletePartitionRecords(c, im.Topic(t.Topic), rp, deadline)
			}
			p.ErrorCode = int16(code)
			out.Partitions = append(out.Partitions, p)
		}
		resp.Topics = append(resp.Topics, out)
	}
	checkpointErrors := b.Logs.CheckpointLogStarts()
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if p.ErrorCode != 0 {
				continue
			}
			if part, code := b.leaderPartition(im.Topic(t.Topic), p.Partition); code == moldau.None && checkpointErrors[part.LogDir()] != nil {
				p.ErrorCode, p.LowWatermark = int16(moldau.KafkaStorageError), -1
			}
		}
	}
	return respondNow(resp, c.Version)
}

func (b *Broker) deletePartitionRecords(c *server.Call, topic *metadata.Topic, req kmsg.DeleteRecordsRequestTopicPartition, deadline time.Time) (int64, moldau.Code) {
	p, code := b.leaderPartition(topic, req.Partition)
	if code != moldau.None {
		return -1, code
	}
	if moldau.IsInternalTopic(topic.Name) { // a coordinator would lose state on its next load
		return -1, moldau.InvalidTopicException
	}
	if !b.awaitLoaded(c, p, deadline) {
		return -1, moldau.RequestTimedOut
	}
	if !p.Settings().DeleteAllowed {
		return -1, moldau.PolicyViolation
	}
	low, err := p.DeleteRecords(moldau.Offset(req.Offset))
	switch {
	case err == nil:
		return int64(low), moldau.None
	case errors.Is(err, partition.ErrAboveHighWatermark):
		return -1, moldau.OffsetOutOfRange
	case errors.Is(err, partition.ErrOffline) && p.IsGone():
		return -1, moldau.NotLeaderOrFollower
	default:
		b.Logger.Error("cannot delete records", "partition", p.Name.String(), "before", req.Offset, "error", err)
		return -1, moldau.KafkaStorageError
	}
}
