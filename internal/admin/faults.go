package admin

import (
	"context"
	"encoding/json"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/wire"
)

// Faults holds the replicas that their brokers report as offline or corrupt. The metadata still
// shows such a replica as in sync, or as the leader, while no other replica can take over.
type Faults map[replicaID]wire.ReplicaFault

type replicaID struct {
	topic             string
	partition, broker int32
}

// Faults asks the brokers that have an in-sync replica of the topics for their faulty replicas. A
// broker that does not respond reports none, and so does Apache Kafka.
func (cl *Client) Faults(ctx context.Context, topics kadm.TopicDetails) Faults {
	var brokers []int32
	topics.EachPartition(func(p kadm.PartitionDetail) {
		for _, id := range p.ISR {
			if !slices.Contains(p.OfflineReplicas, id) && !slices.Contains(brokers, id) {
				brokers = append(brokers, id)
			}
		}
	})
	return cl.faultsOn(ctx, brokers)
}

// faultsOn asks brokers for their faulty replicas.
func (cl *Client) faultsOn(ctx context.Context, brokers []int32) Faults {
	reports := collectReports[wire.ReplicaFault](ctx, cl, brokers, wire.ReplicaFaultsTag)
	faults := Faults{}
	for i, id := range brokers {
		for _, f := range reports[i] {
			faults[replicaID{f.Topic, f.Partition, id}] = f
		}
	}
	return faults
}

// collectReports requests a tagged field of DescribeLogDirs from the brokers in parallel, and returns
// each broker's list. The list is empty if the broker does not respond in time or does not know the tag.
func collectReports[T any](ctx context.Context, cl *Client, brokers []int32, tag uint32) [][]T {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	reports := make([][]T, len(brokers))
	var wg sync.WaitGroup
	for i, id := range brokers {
		wg.Go(func() {
			req := &kmsg.DescribeLogDirsRequest{Topics: []kmsg.DescribeLogDirsRequestTopic{}} // nil would list all
			// The presence of the tag is the request, whatever its value.
			req.UnknownTags.Set(tag, []byte{1})
			resp, err := req.RequestWith(ctx, cl.kafka.Broker(int(id)))
			if err != nil || json.Unmarshal(wire.TaggedField(&resp.UnknownTags, tag), &reports[i]) != nil {
				reports[i] = nil
			}
		})
	}
	wg.Wait()
	return reports
}

// of returns the fault of a broker's replica of p.
func (f Faults) of(p kadm.PartitionDetail, broker int32) (wire.ReplicaFault, bool) {
	fault, ok := f[replicaID{p.Topic, p.Partition, broker}]
	return fault, ok
}
