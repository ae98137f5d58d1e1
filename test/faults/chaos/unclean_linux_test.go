package chaos

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// uncleanReplicas assigns a partition to each pair of nodes. With two replicas, the only in-sync
// replica can fail while the metadata quorum still has a majority.
var uncleanReplicas = [][]int32{{1, 2}, {2, 3}, {3, 1}}

// uncleanWorkload writes to two tiered topics that allow unclean elections, and so may lose
// acknowledged records. It checks the guarantee that remains: once an offset is uploaded, its record
// neither changes nor disappears. The second topic has a short retention, so that objects are
// deleted all the time; only the final check of the bucket covers it.
type uncleanWorkload struct {
	*cluster
	kept, expiring string
	uploaded       [][]string // the values of kept that were seen in the remote log, by partition and offset
	stop           func()
}

func (c *cluster) startUncleanWorkload(round int) *uncleanWorkload {
	w := &uncleanWorkload{
		cluster:  c,
		kept:     fmt.Sprint("unclean-kept-", round),
		expiring: fmt.Sprint("unclean-expiring-", round),
	}
	c.hasSkippedCorrupt.Store(false) // no earlier repair has touched these topics
	w.uploaded = make([][]string, len(uncleanReplicas))
	w.createTopic(w.kept, "-1")
	w.createTopic(w.expiring, "6000")
	ctx, cancel := context.WithCancel(c.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { w.produce(ctx) })
	wg.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			_ = w.readUploaded(ctx) // faults interrupt it
		}
	})
	w.stop = func() { cancel(); wg.Wait() }
	return w
}

func (w *uncleanWorkload) createTopic(name, retentionMs string) {
	t := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: -1, ReplicationFactor: -1}
	for i, nodes := range uncleanReplicas {
		t.ReplicaAssignment = append(t.ReplicaAssignment, kmsg.CreateTopicsRequestTopicReplicaAssignment{
			Partition: int32(i),
			Replicas:  nodes,
		})
	}
	config := tieredTopicConfig()
	config["unclean.leader.election.enable"] = new("true")
	config["min.insync.replicas"] = new("1")
	config["retention.ms"] = &retentionMs
	for key, value := range config {
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: value})
	}
	client := w.newClient()
	defer client.Close()
	w.await("the topics exist", func(ctx context.Context) error {
		resp, err := (&kmsg.CreateTopicsRequest{
			Topics:        []kmsg.CreateTopicsRequestTopic{t},
			TimeoutMillis: 5000,
		}).RequestWith(ctx, client)
		if err == nil && resp.Topics[0].ErrorCode != kerr.TopicAlreadyExists.Code {
			err = kerr.ErrorForCode(resp.Topics[0].ErrorCode)
		}
		return err
	})
}

func (w *uncleanWorkload) produce(ctx context.Context) {
	client := w.newClient(kgo.UnknownTopicRetries(-1))
	defer client.Close()
	for n := 0; ctx.Err() == nil; n++ {
		for _, topic := range []string{w.kept, w.expiring} {
			client.TryProduce(ctx, &kgo.Record{
				Topic:     topic,
				Partition: int32(n % len(uncleanReplicas)),
				Value:     fmt.Append(nil, n),
			}, nil)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// readUploaded reads the remote log of each partition from its start, and compares it with the
// earlier reads.
func (w *uncleanWorkload) readUploaded(ctx context.Context) error {
	client := w.newClient()
	defer client.Close()
	metadata, err := kadm.NewClient(client).Metadata(ctx, w.kept)
	if err != nil {
		return err
	}
	topic := metadata.Topics[w.kept]
	errs := make([]error, len(uncleanReplicas))
	var wg sync.WaitGroup
	for i := range errs {
		p, ok := topic.Partitions[int32(i)]
		if !ok || p.Leader < 0 {
			errs[i] = fmt.Errorf("partition %d has no leader", i)
			continue
		}
		wg.Go(func() { errs[i] = w.readPartition(ctx, client.Broker(int(p.Leader)), topic.ID, p) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// readPartition sends all its requests to one leader in one epoch. A former leader may have other
// records at the offsets that its successor has uploaded.
func (w *uncleanWorkload) readPartition(
	ctx context.Context, leader *kgo.Broker, id kadm.TopicID, p kadm.PartitionDetail,
) error {
	end, err := remoteEnd(ctx, leader, p)
	if err != nil {
		return err
	}
	known := &w.uploaded[p.Partition]
	for next := int64(0); next < end; {
		values, err := fetchValues(ctx, leader, id, p, next)
		if errors.Is(err, kerr.OffsetOutOfRange) {
			w.t.Errorf("%s-%d is uploaded up to offset %d, but offset %d is out of range",
				p.Topic, p.Partition, end, next)
		}
		if err != nil {
			return err
		}
		for _, value := range values[:min(int64(len(values)), end-next)] {
			// An unclean election can choose a repaired replica, whose gaps are then uploaded.
			if value == noRecord && !w.hasSkippedCorrupt.Load() {
				w.t.Errorf("%s-%d has no record at the uploaded offset %d", p.Topic, p.Partition, next)
				return nil
			}
			if next == int64(len(*known)) {
				*known = append(*known, value)
			}
			if value != (*known)[next] {
				w.t.Errorf("%s-%d had the uploaded record %q at offset %d, and now has %q",
					p.Topic, p.Partition, (*known)[next], next, value)
				return nil
			}
			next++
		}
	}
	if end == 0 || end < int64(len(*known)) { // the leader may have older metadata
		return fmt.Errorf("the remote log of %s-%d ends at offset %d, and has ended at %d",
			p.Topic, p.Partition, end, len(*known))
	}
	return nil
}

// remoteEnd returns the offset after the last uploaded record.
func remoteEnd(ctx context.Context, leader *kgo.Broker, p kadm.PartitionDetail) (int64, error) {
	const latestTiered = -5 // KIP-1005
	req := kmsg.NewPtrListOffsetsRequest()
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: p.Topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{
		{Partition: p.Partition, CurrentLeaderEpoch: p.LeaderEpoch, Timestamp: latestTiered},
	}}}
	resp, err := req.RequestWith(ctx, leader)
	if err != nil {
		return 0, err
	}
	got := resp.Topics[0].Partitions[0]
	return got.Offset + 1, kerr.ErrorForCode(got.ErrorCode)
}

// noRecord is the value of an offset that an empty batch covers, or that the log skips.
const noRecord = ""

// fetchValues returns one value for each offset of a fetch, from the given offset on.
func fetchValues(
	ctx context.Context, leader *kgo.Broker, id kadm.TopicID, p kadm.PartitionDetail, offset int64,
) ([]string, error) {
	wanted := kmsg.NewFetchRequestTopicPartition()
	wanted.Partition = p.Partition
	wanted.CurrentLeaderEpoch = p.LeaderEpoch
	wanted.FetchOffset = offset
	wanted.PartitionMaxBytes = 1 << 20
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis, req.MinBytes = 500, 1
	req.Topics = []kmsg.FetchRequestTopic{{TopicID: id, Partitions: []kmsg.FetchRequestTopicPartition{wanted}}}
	resp, err := req.RequestWith(ctx, leader)
	if err != nil {
		return nil, err
	}
	if len(resp.Topics) == 0 {
		return nil, fmt.Errorf("fetch failed with code %d", resp.ErrorCode)
	}
	got, end := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: offset},
		&resp.Topics[0].Partitions[0], kgo.DefaultDecompressor(), nil)
	if got.Err != nil {
		return nil, got.Err
	}
	values := slices.Repeat([]string{noRecord}, int(end-offset))
	for _, r := range got.Records {
		values[r.Offset-offset] = string(r.Value)
	}
	return values, nil
}

// check reads every record that was ever seen in the remote log from the store again. The workload
// must be stopped.
func (w *uncleanWorkload) check() {
	w.awaitNoLocalRecords([]string{w.kept, w.expiring})
	w.await("no uploaded record is lost", func(context.Context) error { return w.readUploaded(w.t.Context()) })
	w.t.Logf("%d uploaded records of %s never changed", len(slices.Concat(w.uploaded...)), w.kept)
}

// electUncleanLeader lets node a upload records that its follower b lacks, and then makes b the
// leader.
func (inj *injection) electUncleanLeader() {
	inj.awaitHealthy()
	a, b := int32(inj.a.id), int32(inj.b.id)
	isShared := func(p kadm.PartitionDetail) bool {
		return strings.HasPrefix(p.Topic, "unclean-") && slices.Contains(p.Replicas, a) &&
			slices.Contains(p.Replicas, b)
	}
	inj.network.Cut(inj.b.id, inj.a.id, inj.c.id, clientHost)
	inj.awaitMetadata(inj.a, "one replica is in sync", func(p kadm.PartitionDetail) bool {
		return !isShared(p) || slices.Equal(p.ISR, []int32{a})
	})
	time.Sleep(5*time.Second + inj.duration) // a seals and uploads segments
	inj.a.kill()
	inj.network.Heal()
	inj.awaitMetadata(inj.c, "the other replica leads", func(p kadm.PartitionDetail) bool {
		return !isShared(p) || p.Leader == b
	})
	inj.wait()
	inj.a.start()
}

// awaitMetadata waits until all partitions satisfy ok in the view of node n.
func (c *cluster) awaitMetadata(n *node, condition string, ok func(kadm.PartitionDetail) bool) {
	c.await(condition, func(ctx context.Context) error {
		client := c.newClient(kgo.SeedBrokers(n.address()))
		defer client.Close()
		resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, client.SeedBrokers()[0])
		if err != nil {
			return err
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				d := (kadm.PartitionDetail{
					Topic:     *t.Topic,
					Partition: p.Partition,
					Leader:    p.Leader,
					Replicas:  p.Replicas,
					ISR:       p.ISR,
				})
				if !ok(d) {
					return fmt.Errorf("%+v", d)
				}
			}
		}
		return nil
	})
}
