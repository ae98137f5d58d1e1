package admin

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Faults holds the replicas that their brokers report as offline or corrupt. The metadata still
// shows such a replica as in sync, or as the leader, while no other replica can take over.
// A fault has a Reason, and says whether the replica is Offline rather than only corrupt.
type Faults map[replicaID]wire.ReplicaFault

type replicaID struct {
	topic             string
	partition, broker int32
}

// ReplicaHealth is what the metadata may not show about replicas: their faults, and the brokers that have
// failed but are not fenced. Without a quorum, no broker is ever fenced.
type ReplicaHealth struct {
	faults Faults
	down   map[int32]string // by broker, the words that say how it has failed
	// adding has the replicas that reassignments are adding, by topic and partition. They may be behind.
	adding map[string]map[int32][]int32
	minISR map[string]int // by topic, as far as it is degraded and its configs can be read
}

// Adding returns the replicas that reassignments are adding to a topic, by partition.
func (h ReplicaHealth) Adding(topic string) map[int32][]int32 { return h.adding[topic] }

// ReadReplicaHealth asks the brokers that have an in-sync replica of the topics for their faulty replicas.
// Apache Kafka reports none. A broker that does not respond is down, unless the active controller hears
// from it.
func (cl *Client) ReadReplicaHealth(ctx context.Context, topics kadm.TopicDetails) ReplicaHealth {
	var brokers []int32
	topics.EachPartition(func(p kadm.PartitionDetail) {
		for _, id := range p.ISR {
			if !slices.Contains(p.OfflineReplicas, id) && !slices.Contains(brokers, id) {
				brokers = append(brokers, id)
			}
		}
	})
	reports, errs := requestReports(ctx, cl, brokers, adminop.ListReplicaFaults)
	h := ReplicaHealth{faults: newFaults(brokers, reports), down: map[int32]string{}}
	mayHaveController := true
	if errors.Join(errs...) != nil {
		// After an error, the quorum is empty, and so shows no contact with any broker.
		quorum, err := describeQuorum(ctx, cl.seed(), cl.allowForDistance(probeTimeout))
		mayHaveController = err == nil
		for i, id := range brokers {
			if errs[i] != nil && !quorum.hasRecentContact(id) {
				h.down[id] = reasonUnanswered
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, cl.allowForDistance(probeTimeout))
	defer cancel()
	partitions := degraded(topics, h.down, h.faults)
	if len(partitions) > 0 {
		h.minISR, _ = cl.minISRs(ctx, partitions.Topics())
	}
	if mayHaveController { // only that can list the reassignments
		h.adding = cl.addingReplicas(ctx, partitions)
	}
	return h
}

// faultsOn asks brokers for their faulty replicas.
func (cl *Client) faultsOn(ctx context.Context, brokers []int32) Faults {
	return newFaults(brokers, collectReports(ctx, cl, brokers, adminop.ListReplicaFaults))
}

// newFaults indexes the report of each of brokers.
func newFaults(brokers []int32, reports [][]wire.ReplicaFault) Faults {
	faults := Faults{}
	for i, id := range brokers {
		for _, f := range reports[i] {
			faults[replicaID{f.Topic, f.Partition, id}] = f
		}
	}
	return faults
}

// collectReports runs an operation on the brokers in parallel, and returns
// each broker's list. The list is empty if the broker does not respond in time or does not know it.
func collectReports[T any](ctx context.Context, cl *Client, brokers []int32, op adminop.Op[adminop.None, []T]) [][]T {
	reports, _ := requestReports(ctx, cl, brokers, op)
	return reports
}

// requestReports is like collectReports, and also returns an error for each broker that has not
// responded. A refusal is a response, and gives an empty list: the reports are optional.
func requestReports[T any](
	ctx context.Context, cl *Client, brokers []int32, op adminop.Op[adminop.None, []T],
) ([][]T, []error) {
	ctx, cancel := context.WithTimeout(ctx, cl.allowForDistance(probeTimeout))
	defer cancel()
	reports := make([][]T, len(brokers))
	errs := make([]error, len(brokers))
	var wg sync.WaitGroup
	for i, id := range brokers {
		wg.Go(func() {
			var err error
			reports[i], err = op.Call(ctx, cl.Kafka.Broker(int(id)).Request, adminop.None{})
			if !errors.Is(err, adminop.ErrUnsupported) && !errors.As(err, new(*adminop.Error)) {
				errs[i] = err
			}
		})
	}
	wg.Wait()
	return reports, errs
}

// of returns the fault of a broker's replica of p.
func (f Faults) of(p kadm.PartitionDetail, broker int32) (wire.ReplicaFault, bool) {
	fault, ok := f[replicaID{p.Topic, p.Partition, broker}]
	return fault, ok
}
