package broker

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// holdReviewInterval is how often a broker asks about the queues that keep records past their retention.
const holdReviewInterval = 5 * time.Second

// reviewQueueHolds ends the holds of deleted queues. The configs that make a share group a queue outlive it
// if Kafka's tools delete it, and only its coordinator knows whether it exists.
func (b *Broker) reviewQueueHolds(ctx context.Context) {
	ctx, cancel := env.WithTimeout(ctx, b.env.Clock, holdReviewInterval)
	defer cancel()
	answers := map[string]bool{}
	partition.ReviewHolds(b.partitions.All(), func(queue string) bool {
		if _, ok := answers[queue]; !ok {
			answers[queue] = b.lacksShareGroup(ctx, queue)
		}
		return answers[queue]
	})
}

// lacksShareGroup reports whether a share group is known not to exist.
func (b *Broker) lacksShareGroup(ctx context.Context, id string) bool {
	im := b.cluster.Image()
	offsets := im.Topic(ident.OffsetsTopic)
	if offsets == nil {
		return true
	}
	leader := im.Leader(offsets.Partitions[coordinator.PartitionOf(id, len(offsets.Partitions))])
	resp, err := b.sendToBroker(ctx, leader, &kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: []string{id}})
	if err != nil {
		return false
	}
	groups := resp.(*kmsg.ShareGroupDescribeResponse).Groups
	return len(groups) == 1 && errcode.Code(groups[0].ErrorCode) == errcode.GroupIDNotFound
}

// sendToBroker sends a request to a broker, which may be this one.
func (b *Broker) sendToBroker(ctx context.Context, id ident.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	if id == b.config.NodeID {
		return b.api.ServeLocal(ctx, req)
	}
	return b.brokers.Request(ctx, id, req)
}
