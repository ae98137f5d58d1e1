package cluster

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/bench/subject"
)

// A write stall is the longest time that any record waits for its acknowledgement while a node
// fails.

const (
	// stallPartitions is the partition count of the topic on which write stalls are measured.
	stallPartitions = 12
	// clientTimeout is the time after which a writer gives up a connection attempt or a produce request.
	clientTimeout = 500 * time.Millisecond
)

// fault is a failure of one node.
type fault struct {
	name       string // completes "write stall after"
	controller bool   // the node is the active controller
	// inject causes the failure of the node at an index, and returns the function that ends it.
	inject func(c *subject.Cluster, node int) (repair func(context.Context) error, err error)
}

var (
	killedBroker     = fault{name: "killing a broker", inject: kill}
	killedController = fault{name: "killing the active controller", controller: true, inject: kill}
)

func kill(c *subject.Cluster, node int) (func(context.Context) error, error) {
	c.Nodes[node].Crash()
	return c.Nodes[node].Launch, nil
}

func freeze(c *subject.Cluster, node int) (func(context.Context) error, error) {
	pid := strconv.Itoa(c.Nodes[node].PID)
	resume := func(context.Context) error { return runCommand("sh", "-c", "kill -CONT "+pid) }
	return resume, runCommand("sh", "-c", "kill -STOP "+pid)
}

func runCommand(program string, args ...string) error {
	command := exec.Command(program, args...)
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", command, err, out)
	}
	return nil
}

// failover measures the write stall after a node is killed.
func (b *benchmark) failover(ctx context.Context) error {
	const target = 0.05 // relative to Kafka's stall
	if err := b.compareStalls(ctx, killedBroker, target, &b.stalls); err != nil {
		return err
	}
	return b.compareStalls(ctx, killedController, target, new(subject.Runs))
}

// silent measures the write stall after a node is frozen, which leaves its connections open.
func (b *benchmark) silent(ctx context.Context) error {
	const target = 0.25 // relative to Kafka's stall
	f := fault{name: "SIGSTOP of a broker", inject: freeze}
	if err := b.compareStalls(ctx, f, target, &b.silentStalls); err != nil {
		return err
	}
	f = fault{name: "SIGSTOP of the active controller", controller: true, inject: freeze}
	return b.compareStalls(ctx, f, target, new(subject.Runs))
}

// compareStalls measures f on every cluster. target is the highest ratio of Moldau's stall to
// Kafka's. stalls collects the samples, in seconds and by cluster name.
func (b *benchmark) compareStalls(ctx context.Context, f fault, target float64, stalls *subject.Runs) error {
	err := b.repeat(func(c *subject.Cluster) error { return b.measureStall(ctx, c, f, stalls) })
	b.report("write stall after "+f.name, "s", stalls, target, b.result.Metrics.AtMost)
	return err
}

// measureStall writes to a new topic, injects f, and adds the longest time that any record waited for
// its acknowledgement to stalls. It then repairs the node.
func (b *benchmark) measureStall(ctx context.Context, c *subject.Cluster, f fault, stalls *subject.Runs) error {
	topic, err := b.createTopic(ctx, c, stallPartitions)
	if err != nil {
		return err
	}
	client, err := c.NewClient()
	if err != nil {
		return err
	}
	defer client.Close()
	if err := electPreferred(ctx, client, topic); err != nil {
		return err
	}
	w, err := startWriters(ctx, c, topic, subject.RecoveryTimeout)
	if err != nil {
		return err
	}
	defer w.abort()
	time.Sleep(2 * time.Second)
	victim, err := chooseVictim(ctx, c, client, f.controller)
	if err != nil {
		return err
	}
	repair, err := f.inject(c, victim)
	if err != nil {
		return err
	}
	stall, err := w.finish()
	if err := errors.Join(err, repair(ctx)); err != nil {
		return fmt.Errorf("after %s: %w", f.name, err)
	}
	stalls.Add(c.Name, stall.Seconds())
	fmt.Fprintf(b.progress, "%s on %s: stall of %v\n", f.name, c.Name, stall)
	return errors.Join(c.AwaitInSync(ctx), c.DeleteTopic(ctx, topic))
}

// electPreferred waits until every partition of the topic has its preferred leader, so that a node
// that has failed before leads its share.
func electPreferred(ctx context.Context, client *kgo.Client, topic string) error {
	admin := kadm.NewClient(client)
	return subject.Retry(ctx, func() error {
		topics, err := admin.ListTopics(ctx, topic)
		topics.EachPartition(func(p kadm.PartitionDetail) {
			if p.Leader != p.Replicas[0] {
				err = fmt.Errorf("partition %d of %s is not led by its first replica", p.Partition, topic)
			}
		})
		if err == nil {
			return nil
		}
		_, electErr := admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, topics.TopicsSet())
		return errors.Join(err, electErr)
	})
}

// writers write one record at a time to each partition of a topic. Each has its own client, so that
// a request that hangs delays only its partition.
type writers struct {
	cancel    context.CancelFunc
	running   sync.WaitGroup
	finishing atomic.Bool
	longest   [stallPartitions]time.Duration
	errs      [stallPartitions]error
}

// startWriters returns once every partition has taken a record. The writers fail after limit. The
// caller must call abort.
func startWriters(ctx context.Context, c *subject.Cluster, topic string, limit time.Duration) (*writers, error) {
	w := new(writers)
	ctx, w.cancel = context.WithTimeout(ctx, limit)
	for p := range int32(stallPartitions) {
		client, err := c.NewClient(kgo.DialTimeout(clientTimeout),
			kgo.ProduceRequestTimeout(clientTimeout/2), kgo.RequestTimeoutOverhead(clientTimeout/2))
		if err != nil {
			w.abort()
			return nil, err
		}
		context.AfterFunc(ctx, client.Close) // an idempotent write that was sent ignores ctx
		write := func() error {
			return client.ProduceSync(ctx, &kgo.Record{Topic: topic, Partition: p, Value: make([]byte, 100)}).FirstErr()
		}
		if err := write(); err != nil {
			w.abort()
			return nil, err
		}
		w.running.Go(func() { w.longest[p], w.errs[p] = w.run(write) })
	}
	return w, nil
}

// run writes until 100 records after the call of finish, and returns the longest wait.
func (w *writers) run(write func() error) (longest time.Duration, err error) {
	for remaining := 100; remaining > 0; time.Sleep(5 * time.Millisecond) {
		if w.finishing.Load() {
			remaining--
		}
		start := time.Now()
		if err := write(); err != nil {
			return 0, err
		}
		longest = max(longest, time.Since(start))
	}
	return longest, nil
}

// finish waits for the writers and returns the longest time that a record waited.
func (w *writers) finish() (time.Duration, error) {
	w.finishing.Store(true)
	w.running.Wait()
	return slices.Max(w.longest[:]), errors.Join(w.errs[:]...)
}

// abort ends the writers and closes their clients.
func (w *writers) abort() {
	w.cancel()
	w.running.Wait()
}
