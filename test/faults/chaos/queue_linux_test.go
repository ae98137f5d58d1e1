package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/history"
)

// A worker sleeps and stalls, and so finishes less than ten records a second. The backlog therefore grows with
// the length of a round, and further workers drain it at the end.
const workersUnderFaults, furtherWorkers = 3, 21

// queueWorkload is a producer and the unreliable members of a share group. They run in the test's
// process, with franz-go.
type queueWorkload struct {
	history.Queue
	stopProducer, stopWorkers func()
}

// startQueue creates a queue whose topic has the given config, and starts its clients.
func (r *round) startQueue(config map[string]*string) *queueWorkload {
	q := &queueWorkload{Queue: history.Queue{Name: fmt.Sprint("queue-", r.number), Partitions: partitions}}
	admin := r.newClient()
	defer admin.Close()
	r.await("the queue exists", func(ctx context.Context) error { return q.Create(ctx, admin, config) })
	q.stopProducer = r.startTasks(1, func(ctx context.Context, _ int) error {
		client := r.newClient(kgo.WithContext(r.t.Context()), kgo.UnknownTopicRetries(-1))
		defer client.Close()
		return r.history.Produce(ctx, q.Queue, client, 20*time.Millisecond)
	})
	q.stopWorkers = r.startWorkers(q.Queue, 0 /* first */, workersUnderFaults)
	return q
}

// startWorkers starts n members, which are numbered from first on.
func (r *round) startWorkers(q history.Queue, first, n int) (stop func()) {
	return r.startTasks(n, func(ctx context.Context, i int) error {
		random := rand.New(rand.NewPCG(uint64(r.number), uint64(first+i)))
		name := fmt.Sprintf("%s-worker-%d", q.Name, first+i)
		return r.history.Work(ctx, q, name, random, clientOptions(r.bootstrap(), clientUser)...)
	})
}

// startTasks runs n tasks until stop is called or the test ends.
func (r *round) startTasks(n int, task func(ctx context.Context, i int) error) (stop func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	var tasks sync.WaitGroup
	for i := range n {
		tasks.Go(func() {
			if err := task(ctx, i); err != nil && r.t.Context().Err() == nil {
				r.t.Error(err)
			}
		})
	}
	stop = func() {
		cancel()
		tasks.Wait()
	}
	r.t.Cleanup(stop)
	return stop
}

// finishQueue stops the producer, and waits until the group has finished all records.
func (r *round) finishQueue() {
	r.queue.stopProducer()
	stopFurther := r.startWorkers(r.queue.Queue, workersUnderFaults, furtherWorkers)
	r.await("the queue is drained", func(ctx context.Context) error {
		return r.history.RecordDrained(ctx, r.queue.Queue, clientOptions(r.bootstrap(), adminUser)...)
	})
	r.queue.stopWorkers()
	stopFurther()
	h := r.history
	r.t.Logf("round %d: the queue had %d deliveries, %d confirmed acceptances and %d dead letters", r.number,
		h.Count(history.Deliver, history.Unknown), h.Count(history.Accept, history.OK),
		h.Count(history.DeadLetter, history.Unknown))
}
