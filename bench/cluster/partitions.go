package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/bench/subject"
)

// topicPartitionsMax is the size of the topics that make up the partitions workload.
const topicPartitionsMax = 5000

// manyPartitions writes a record to each of many partitions, and measures the idle nodes and the
// time from killing a broker until every partition's leader serves requests again.
func (b *benchmark) manyPartitions(ctx context.Context) error {
	c := b.stopAllButMoldau() // nil if Moldau is not measured
	if c == nil {
		return nil
	}
	// The result is compared with the write stall, the longest wait for an acknowledgement, of a
	// topic of 12 partitions after a broker is killed. Measure that unless the failover workload
	// has done so.
	if b.stalls.Median[c.Name] == 0 {
		if err := b.measureStall(ctx, c, killedBroker, &b.stalls); err != nil {
			return err
		}
	}
	client, err := c.NewClient()
	if err != nil {
		return err
	}
	defer client.Close()
	sizes := map[string]int{}
	for created := 0; created < b.partitions; created += topicPartitionsMax {
		n := min(b.partitions-created, topicPartitionsMax)
		topic, err := b.createTopic(ctx, c, n)
		if err != nil {
			return err
		}
		sizes[topic] = n
		records := make([]*kgo.Record, n)
		for p := range records {
			records[p] = &kgo.Record{Topic: topic, Partition: int32(p), Value: make([]byte, 100)}
		}
		if err := client.ProduceSync(ctx, records...).FirstErr(); err != nil {
			return err
		}
		client.PurgeTopicsFromClient(topic) // so that it does not refresh their metadata
		fmt.Fprintf(b.progress, "wrote to %d of %d partitions\n", created+n, b.partitions)
	}
	if err := b.measureIdle(c); err != nil {
		return err
	}
	var times subject.Runs // samples and their median, by cluster name
	for range b.Reps {
		took, err := measureElections(ctx, c, client, sizes)
		if err != nil {
			return err
		}
		times.Add(c.Name, took.Seconds())
		fmt.Fprintf(b.progress, "all partitions were led again after %v\n", took)
	}
	name := fmt.Sprintf("%d partitions: all led again after killing a broker", b.partitions)
	b.result.Metrics.Add(name, times.Median[c.Name], "s")
	// The first argument of AtMost is the target that the metric must not exceed.
	b.result.Metrics.AtMost(3, name+", relative to the stall of 12", times.Median[c.Name]/b.stalls.Median[c.Name], "×")
	return nil
}

// measureIdle waits for the background flushes to finish, and reports the busiest and the largest
// node.
func (b *benchmark) measureIdle(c *subject.Cluster) error {
	settle, window := 45*time.Second, 20*time.Second
	if b.Quick {
		settle, window = time.Second, 2*time.Second
	}
	fmt.Fprintf(b.progress, "leaving the cluster idle for %s\n", settle+window)
	time.Sleep(settle)
	before, err1 := c.CPUTimes()
	time.Sleep(window)
	after, err2 := c.CPUTimes()
	memory, err3 := c.MemoryMax((*subject.Process).Memory)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	var busiest time.Duration
	for i := range after {
		busiest = max(busiest, after[i]-before[i])
	}
	b.result.Metrics.AtMost(500, fmt.Sprintf("%d partitions: memory of an idle node", b.partitions),
		float64(memory)/(1<<20), "MiB")
	b.result.Metrics.AtMost(5, fmt.Sprintf("%d partitions: CPU of an idle node", b.partitions),
		100*busiest.Seconds()/window.Seconds(), "% of a core")
	return nil
}

// measureElections kills a broker and returns the time until the leaders of all partitions respond to
// ListOffsets. It then restarts the broker and gives it its partitions back.
func measureElections(
	ctx context.Context, c *subject.Cluster, client *kgo.Client, sizes map[string]int,
) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*subject.RecoveryTimeout)
	defer cancel()
	// The victim is the index of a node other than the active controller.
	victim, err := chooseVictim(ctx, c, client, false /* controller */)
	if err != nil {
		return 0, err
	}
	survivor := c.Nodes[(victim+1)%len(c.Nodes)]
	start := time.Now()
	c.Nodes[victim].Crash()
	for topic, partitions := range sizes {
		if err := survivor.Endpoint.AwaitLeaders(ctx, topic, partitions); err != nil {
			return 0, err
		}
	}
	took := time.Since(start)
	if err := c.Nodes[victim].Launch(ctx); err != nil {
		return 0, err
	}
	if err := c.AwaitInSync(ctx); err != nil {
		return 0, err
	}
	for topic, partitions := range sizes {
		set := kadm.TopicsSet{}
		for p := range int32(partitions) {
			set.Add(topic, p)
		}
		results, err := kadm.NewClient(client).ElectLeaders(ctx, kadm.ElectPreferredReplica, set)
		if err != nil {
			return 0, err
		}
		for p, result := range results[topic] {
			if result.Err != nil && !errors.Is(result.Err, kerr.ElectionNotNeeded) {
				return 0, fmt.Errorf("elect the preferred leader of %s-%d: %w", topic, p, result.Err)
			}
		}
	}
	time.Sleep(5 * time.Second) // lets the restarted node finish its background work
	return took, nil
}
