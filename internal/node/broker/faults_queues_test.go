//go:build synctests

package broker

import (
	"context"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/testkit/history"
	"github.com/moldau/moldau/internal/testkit/soak"
)

// TestFaultsWithQueues is TestFaults for a share group, whose members have faults too. The queue's
// topic is tiered in every other run.
func TestFaultsWithQueues(t *testing.T) {
	if testing.Short() {
		t.Skip("runs whole clusters for seconds")
	}
	forEachSeed(t, soak.Seeds{Regular: 2, Soak: 8}, func(t *testing.T, seed uint64) {
		r := newFaultRun(t, seed)
		for _, n := range r.nodes {
			n.config = append(n.config, history.QueueBrokerConfig()...)
		}
		r.repair()
		r.awaitHealth()
		q := startQueueClients(r)
		r.clients = q.faultClients
		defer q.close()
		r.pause(3 * time.Second)
		for range 6 {
			r.injectRound()
		}
		q.drain()
		h := q.events
		r.logf("%d records, %d deliveries, %d acceptances, %d dead letters", h.Count(history.Send, history.OK),
			h.Count(history.Deliver, history.Unknown), h.Count(history.Accept, history.OK),
			h.Count(history.DeadLetter, history.Unknown))
		for _, violation := range h.CheckOnly(history.NoLostDeliveries, history.SingleLock, history.FinalAcceptance) {
			t.Error(violation)
		}
		if h.Count(history.Accept, history.OK) == 0 {
			t.Error("no acceptance was confirmed")
		}
		r.expectNothingSetAside(r.lostData...)
	})
}

// queueClients are a producer, the members of a share group and an operator who moves replicas.
type queueClients struct {
	*faultClients
	queue  history.Queue
	events *history.History
}

func startQueueClients(r *faultRun) *queueClients {
	q := &queueClients{
		faultClients: newFaultClients(r),
		queue:        history.Queue{Name: "jobs", Partitions: faultPartitions},
		events:       history.New(nil),
	}
	configs := map[string]*string{"segment.ms": kadm.StringPtr("3000")}
	if r.seed%2 == 0 {
		configs["remote.storage.enable"] = kadm.StringPtr("true")
		configs["local.retention.ms"] = kadm.StringPtr("2000")
	}
	client := q.newClient()
	defer client.Close()
	r.eventually(func() error { return q.queue.Create(q.ctx, client, configs) })
	r.awaitHealth()
	q.start(&q.admin, q.moveReplicas)
	q.start(&q.writers, q.produceJobs)
	q.start(&q.readers, q.work(1), q.work(2), q.work(3))
	return q
}

func (q *queueClients) produceJobs(*rand.Rand) {
	client := q.newClient()
	defer client.Close()
	if err := q.events.Produce(q.writers.ctx, q.queue, client, 100*time.Millisecond); err != nil {
		q.r.t.Errorf("the producer did not finish: %v", err)
	}
}

func (q *queueClients) work(n int) func(*rand.Rand) {
	return func(rng *rand.Rand) {
		if err := q.events.Work(q.readers.ctx, q.queue, "worker-"+strconv.Itoa(n), rng, q.options()...); err != nil {
			q.r.t.Error(err)
		}
	}
}

// moveReplicas reassigns partitions and elects leaders. Any request may fail.
func (q *queueClients) moveReplicas(rng *rand.Rand) {
	admin := kadm.NewClient(q.newClient())
	defer admin.Close()
	topics := []string{q.queue.Name, q.queue.DeadLetterTopic(), ident.ShareTopic, ident.OffsetsTopic}
	for q.admin.next(rng, 5*time.Second) {
		ctx, cancel := context.WithTimeout(q.admin.ctx, 5*time.Second)
		var req kadm.AlterPartitionAssignmentsReq
		req.Assign(pickOne(rng, topics), rng.Int32N(faultPartitions), q.randomReplicas(rng))
		_, _ = admin.AlterPartitionAssignments(ctx, req)
		_, _ = admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, nil)
		cancel()
	}
}

// drain lets the cluster heal, waits until the group has finished all records, and stops the clients.
func (q *queueClients) drain() {
	q.r.logf("the faults have ended")
	q.stopAdmin()
	q.r.awaitHealth()
	defer time.AfterFunc(5*clusterDeadline, q.cancel).Stop()
	q.writers.stop()
	q.r.eventually(func() error {
		return q.events.RecordDrained(q.ctx, q.queue, q.options(kgo.FetchMaxWait(time.Second))...)
	})
	q.readers.stop()
}
