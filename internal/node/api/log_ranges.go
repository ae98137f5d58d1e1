package api

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

const (
	// logRangesTimeout is how long logRanges waits for a leader.
	logRangesTimeout = 3 * time.Second
	// logRangesVersion is the version of its ListOffsets requests.
	logRangesVersion = 7
)

// logRange holds the log start offset and the high watermark of a partition.
type logRange struct{ start, end int64 }

// LogStarts is like logRanges, but returns only the log start offsets.
func (h *Handlers) LogStarts(
	ctx context.Context, partitions []moldau.TopicPartition,
) map[moldau.TopicPartition]moldau.Offset {
	starts := map[moldau.TopicPartition]moldau.Offset{}
	for tp, r := range h.logRanges(ctx, partitions) { // order does not matter: into a map
		starts[tp] = moldau.Offset(r.start)
	}
	return starts
}

// logRanges asks the leaders of partitions for their ranges. The partitions must be distinct, and
// their indexes must not be negative. The result lacks the partitions whose leader fails to answer
// in time.
func (h *Handlers) logRanges(
	ctx context.Context, partitions []moldau.TopicPartition,
) map[moldau.TopicPartition]logRange {
	ctx, cancel := env.WithTimeout(ctx, h.Env.Clock, logRangesTimeout)
	defer cancel()
	im := h.image()
	byLeader := map[ident.BrokerID][]moldau.TopicPartition{}
	for _, tp := range partitions {
		if topic := im.Topic(tp.Topic); topic != nil && int(tp.Partition) < len(topic.Partitions) {
			leader := topic.Partitions[tp.Partition].Leader
			byLeader[leader] = append(byLeader[leader], tp)
		}
	}
	delete(byLeader, ident.NoBroker)
	leaders := slices.Sorted(maps.Keys(byLeader))
	starts := make([]map[moldau.TopicPartition]int64, len(leaders))
	ends := make([]map[moldau.TopicPartition]int64, len(leaders))
	// All leaders are asked at once.
	_ = h.Env.Parallel("log range lookup", len(leaders), len(leaders), func(i int) error { // never fails
		starts[i] = h.offsetsAt(ctx, leaders[i], byLeader[leaders[i]], earliestTimestamp)
		ends[i] = h.offsetsAt(ctx, leaders[i], byLeader[leaders[i]], latestTimestamp)
		return nil
	})
	ranges := map[moldau.TopicPartition]logRange{}
	for i := range leaders {
		for tp, end := range ends[i] { // order does not matter: into a map
			if start, ok := starts[i][tp]; ok {
				ranges[tp] = logRange{start, end}
			}
		}
	}
	return ranges
}

// offsetsAt returns the offsets that a leader has for a special timestamp, as far as it answers.
func (h *Handlers) offsetsAt(
	ctx context.Context, leader ident.BrokerID, partitions []moldau.TopicPartition, timestamp int64,
) map[moldau.TopicPartition]int64 {
	offsets := map[moldau.TopicPartition]int64{}
	if leader == h.Config.Self {
		for _, tp := range partitions {
			if offset, ok := h.localOffset(ctx, tp, timestamp); ok {
				offsets[tp] = offset
			}
		}
		return offsets
	}
	resp, err := h.Brokers.Request(ctx, leader, offsetsRequest(partitions, timestamp))
	if err != nil {
		h.Logger.Debug("could not get offsets from a leader", "broker", leader, "error", err)
		return nil
	}
	for _, t := range resp.(*kmsg.ListOffsetsResponse).Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode == 0 {
				offsets[moldau.TopicPartition{Topic: t.Topic, Partition: p.Partition}] = p.Offset
			}
		}
	}
	return offsets
}

func offsetsRequest(partitions []moldau.TopicPartition, timestamp int64) *kmsg.ListOffsetsRequest {
	req := kmsg.NewPtrListOffsetsRequest()
	req.Version = logRangesVersion
	req.ReplicaID = int32(ident.NoBroker)
	for _, tp := range partitions {
		if len(req.Topics) == 0 || req.Topics[len(req.Topics)-1].Topic != tp.Topic {
			req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: tp.Topic})
		}
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition = tp.Partition
		p.Timestamp = timestamp
		last := &req.Topics[len(req.Topics)-1]
		last.Partitions = append(last.Partitions, p)
	}
	return req
}

// localOffset looks up an offset without a connection, because a broker need not be able to reach
// the address that it advertises. It returns false if this broker cannot answer as the leader now.
func (h *Handlers) localOffset(ctx context.Context, tp moldau.TopicPartition, timestamp int64) (int64, bool) {
	p, code := h.Partitions.Hosted(h.image().Topic(tp.Topic), tp.Partition) // the local replica
	if code != errcode.None || p.Loading() {
		return 0, false
	}
	leadership := p.Leadership()
	if leadership.Check(ident.NoEpoch, true /* leaderOnly */) != errcode.None {
		return 0, false
	}
	// This is the lookup of the ListOffsets handler, as a consumer would get it.
	lookup := offsetLookup{handlers: h, version: logRangesVersion, part: p, leadership: leadership}
	lookup.req.Timestamp = timestamp
	lookup.caughtUp = p.HighWatermarkCaughtUp()
	lookup.end = p.HighWatermark()
	result := lookup.run(ctx)
	return result.Offset, result.ErrorCode == 0
}
