package main

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/internal/loadgen"
)

// describeQuorum returns the index of the active controller's node and the quorum's epoch.
func describeQuorum(ctx context.Context, client *kgo.Client) (node int, epoch int32, err error) {
	req := kmsg.NewPtrDescribeQuorumRequest()
	req.Topics = []kmsg.DescribeQuorumRequestTopic{{Topic: "__cluster_metadata", Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1)}}
	err = subject.Retry(ctx, func() error {
		resp, err := req.RequestWith(ctx, client)
		if err != nil || resp.ErrorCode != 0 {
			return errors.Join(err, errors.New("cannot describe the quorum"))
		}
		p := resp.Topics[0].Partitions[0]
		node, epoch = int(p.LeaderID)-1, p.LeaderEpoch
		return kerr.ErrorForCode(p.ErrorCode)
	})
	return node, epoch, err
}

// chooseVictim returns the active controller's node, or another one.
func chooseVictim(ctx context.Context, c *subject.Cluster, client *kgo.Client, controller bool) (int, error) {
	node, _, err := describeQuorum(ctx, client)
	if !controller {
		node = (node + 1) % len(c.Nodes)
	}
	return node, err
}

func (b *benchmark) failover(ctx context.Context) error {
	var controllerStalls subject.Runs
	err := b.repeat(func(c *subject.Cluster) error {
		return errors.Join(b.measureStall(ctx, c, false, &b.stalls), b.measureStall(ctx, c, true, &controllerStalls))
	})
	b.report("write stall after killing a broker", "s", &b.stalls, 0.1, b.result.Metrics.AtMost)
	b.report("write stall after killing the active controller", "s", &controllerStalls, 0.25, b.result.Metrics.AtMost)
	return err
}

// measureStall writes to 12 partitions, kills a node, and adds the longest time that any record
// waited for its acknowledgement to stalls. It then restarts the node.
func (b *benchmark) measureStall(ctx context.Context, c *subject.Cluster, controller bool, stalls *subject.Runs) error {
	const partitions = 12
	topic, err := b.createTopic(ctx, c, partitions)
	if err != nil {
		return err
	}
	client, err := c.NewClient()
	if err != nil {
		return err
	}
	defer client.Close()
	victim, err := chooseVictim(ctx, c, client, controller)
	if err != nil {
		return err
	}
	writing, cancel := context.WithTimeout(ctx, subject.RecoveryTimeout)
	defer cancel()
	write := func(p int) error {
		return client.ProduceSync(writing, &kgo.Record{Topic: topic, Partition: int32(p), Value: make([]byte, 100)}).FirstErr()
	}
	for p := range partitions {
		if err := write(p); err != nil {
			return err
		}
	}
	// Each writer goes on until it has written 100 records after the kill.
	killed := make(chan struct{})
	longest, errs := make([]time.Duration, partitions), make([]error, partitions)
	var wg sync.WaitGroup
	for p := range partitions {
		wg.Go(func() {
			for after := 0; after < 100 && errs[p] == nil; time.Sleep(5 * time.Millisecond) {
				select {
				case <-killed:
					after++
				default:
				}
				start := time.Now()
				errs[p] = write(p)
				longest[p] = max(longest[p], time.Since(start))
			}
		})
	}
	time.Sleep(2 * time.Second)
	c.Nodes[victim].Crash()
	close(killed)
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	stalls.Add(c.Name, slices.Max(longest).Seconds())
	fmt.Fprintf(b.progress, "failover on %s, active controller killed: %t: stall of %v\n", c.Name, controller, slices.Max(longest))
	if err := c.Nodes[victim].Launch(ctx); err != nil {
		return err
	}
	return errors.Join(c.AwaitInSync(ctx), deleteTopic(ctx, c, topic))
}

// saturated counts leader changes while producers and busy loops compete with the nodes for the CPU.
func (b *benchmark) saturated(ctx context.Context) error {
	c := b.moldau()
	if c == nil {
		return nil
	}
	topic, err := b.createTopic(ctx, c, 12)
	if err != nil {
		return err
	}
	batch, err := loadgen.NewBatch(1, 10, 0, "none", nil) // small, so that the CPU is the limit and the disk does not fill
	if err != nil {
		return err
	}
	before, err := sumEpochs(ctx, c, topic)
	if err != nil {
		return err
	}
	busy, stop := context.WithTimeout(ctx, b.saturation)
	defer stop()
	threads := 2 * runtime.NumCPU()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2 * threads))
	for range threads {
		go func() { // ends with busy
			for busy.Err() == nil {
			}
		}()
	}
	for start := time.Now(); busy.Err() == nil; {
		spec := loadgen.ProduceSpec{Topic: topic, Batch: batch, Clients: 12, InFlight: 5, Acks: -1, Duration: time.Minute, Stop: busy.Done()}
		report, err := c.Nodes[0].Cluster.Produce(ctx, spec)
		if err != nil {
			return fmt.Errorf("a write failed, probably because of a false failover: %w", err)
		}
		fmt.Fprintf(b.progress, "saturated for %s of %s: %.0f records/s\n", time.Since(start).Round(time.Second), b.saturation, report.RecordsPerSecond())
	}
	after, err := sumEpochs(ctx, c, topic)
	b.result.Metrics.AtMost(0, fmt.Sprintf("leader changes in %s with saturated cores", b.saturation), float64(after-before), "")
	return errors.Join(err, deleteTopic(ctx, c, topic))
}

// sumEpochs returns the sum of the quorum's epoch and the leader epochs of a topic.
func sumEpochs(ctx context.Context, c *subject.Cluster, topic string) (int32, error) {
	client, err := c.NewClient()
	if err != nil {
		return 0, err
	}
	defer client.Close()
	_, sum, err := describeQuorum(ctx, client)
	if err != nil {
		return 0, err
	}
	topics, err := kadm.NewClient(client).ListTopics(ctx, topic)
	topics.EachPartition(func(p kadm.PartitionDetail) { sum += p.LeaderEpoch })
	return sum, err
}
