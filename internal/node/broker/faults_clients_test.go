//go:build synctests

package broker

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
)

// The topics of a faultRun.
const (
	plainTopic     = "plain"     // loses nothing
	trimmedTopic   = "trimmed"   // has retention and DeleteRecords
	compactedTopic = "compacted" // has few keys, and tombstones
	txnTopic       = "txn"       // is compacted, but its keys are unique
	copyTopic      = "copy"      // is a transactional copy of plainTopic

	lateTopicPrefix = "late-" // of topics that are created between the faults

	faultPartitions = 2
	faultRetention  = 30 * time.Second
)

// faultClients are the applications of a faultRun. Each runs on its own goroutine.
type faultClients struct {
	r                       *faultRun
	history                 *faultHistory
	admin, writers, readers taskGroup
	ctx                     context.Context // ends when the run does
	cancel                  context.CancelFunc
	seeds                   []string
}

// taskGroup runs goroutines that end after ctx does.
type taskGroup struct {
	ctx    context.Context
	cancel context.CancelFunc
	tasks  sync.WaitGroup
}

func (g *taskGroup) stop() {
	g.cancel()
	g.tasks.Wait()
}

// next waits for a random time of at most limit, and reports whether the task should continue.
func (g *taskGroup) next(rng *rand.Rand, limit time.Duration) bool {
	select {
	case <-g.ctx.Done():
	case <-time.After(time.Duration(rng.Int64N(int64(limit)))):
	}
	return g.ctx.Err() == nil
}

func startFaultClients(r *faultRun) *faultClients {
	for topic, configs := range map[string][]string{
		plainTopic: nil, copyTopic: nil,
		trimmedTopic:   {fmt.Sprint("retention.ms=", faultRetention.Milliseconds())},
		compactedTopic: {"cleanup.policy=compact", "delete.retention.ms=2000", "min.cleanable.dirty.ratio=0.01"},
		txnTopic:       {"cleanup.policy=compact", "delete.retention.ms=2000", "min.cleanable.dirty.ratio=0.2"},
	} {
		if slices.Contains(r.tiered, topic) {
			configs = append(configs, "remote.storage.enable=true", "local.retention.ms=2000", "segment.jitter.ms=1000")
		}
		r.createTopic(topic, faultPartitions, 3, append(configs, "segment.ms=3000")...)
	}
	w := newFaultClients(r)
	w.start(&w.admin, w.administer)
	w.start(&w.writers, w.produce, w.transact, w.commitOffsets)
	w.start(&w.readers, w.read, w.consumeInGroup, w.consumeInGroup, w.copyRecords)
	return w
}

// newFaultClients starts no application. The caller must start each task group.
func newFaultClients(r *faultRun) *faultClients {
	c := &faultClients{r: r, history: newFaultHistory()}
	for _, id := range r.brokers {
		c.seeds = append(c.seeds, r.node(id).host+":9092")
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

func (c *faultClients) start(g *taskGroup, tasks ...func(*rand.Rand)) {
	g.ctx, g.cancel = context.WithCancel(c.ctx)
	for _, task := range tasks {
		rng := rand.New(rand.NewPCG(c.r.seed, c.r.rand.Uint64()))
		g.tasks.Go(func() { task(rng) })
	}
}

func (c *faultClients) stopAdmin() { c.admin.stop() }

// finish stops the writers and waits until the groups have committed all records.
func (c *faultClients) finish() {
	defer time.AfterFunc(5*clusterDeadline, c.cancel).Stop()
	c.writers.stop()
	if c.ctx.Err() != nil {
		c.r.t.Fatal("the writers did not finish")
	}
	admin := kadm.NewClient(c.newClient())
	defer admin.Close()
	c.r.eventually(func() error {
		ends, err := admin.ListEndOffsets(c.ctx, plainTopic)
		if err = errors.Join(err, ends.Error()); err != nil {
			return err
		}
		for _, group := range []string{"members", "copier"} {
			committed, err := admin.FetchOffsets(c.ctx, group)
			for p, end := range ends[plainTopic] {
				if at := committed[plainTopic][p].At; err != nil || at != end.Offset {
					return fmt.Errorf("group %s is at offset %d of %d in partition %d (error: %v)",
						group, at, end.Offset, p, err)
				}
			}
		}
		return nil
	})
	c.readers.stop()
}

func (c *faultClients) close() {
	c.cancel()
	c.admin.stop()
	c.writers.stop()
	c.readers.stop()
}

func (c *faultClients) options(opts ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{
		kgo.SeedBrokers(c.seeds...), kgo.Dialer(c.r.dial), kgo.WithContext(c.ctx),
		kgo.MetadataMinAge(250 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 250 * time.Millisecond }),
		kgo.RequestTimeoutOverhead(3 * time.Second),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProduceRequestTimeout(3 * time.Second),
		kgo.UnknownTopicRetries(-1),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.DisableClientMetrics(),
		kgo.AlwaysRetryEOF(), // a crash may precede the first response on a connection
	}, opts...)
}

func (c *faultClients) groupOptions(group string, opts ...kgo.Opt) []kgo.Opt {
	opts = append(opts, kgo.ConsumerGroup(group), kgo.ConsumeTopics(plainTopic), kgo.DisableAutoCommit(),
		kgo.SessionTimeout(6*time.Second), kgo.RebalanceTimeout(6*time.Second), kgo.HeartbeatInterval(time.Second))
	if c.r.seed%3 == 0 {
		opts = append(opts, kgo.Balancers(kgo.StickyBalancer()), kgo.ServerSideBalancer())
	}
	return opts
}

func (c *faultClients) newClient(opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(c.options(opts...)...)
	if err != nil {
		panic(err) // the options are constant
	}
	return client
}

// produce writes increasing numbers with an idempotent producer that retries for ever.
func (c *faultClients) produce(rng *rand.Rand) {
	h := c.history
	client := c.newClient(kgo.ProducerOnDataLossDetected(func(topic string, partition int32) {
		if topic == plainTopic {
			h.reportf("the sequence numbers of %s-%d have a gap", topic, partition)
		}
	}))
	defer client.Close()
	for n := 0; c.writers.next(rng, 200*time.Millisecond); n++ {
		topic := pickOne(rng, []string{plainTopic, trimmedTopic, compactedTopic})
		record := &kgo.Record{Topic: topic, Partition: rng.Int32N(faultPartitions), Value: []byte(strconv.Itoa(n))}
		if topic == compactedTopic {
			// Most keys are soon written for the last time, so that no later record hides an error.
			record.Key = []byte(strconv.Itoa(n/40 + rng.IntN(4)))
			if rng.IntN(3) == 0 {
				record.Value = nil
			}
		}
		client.Produce(c.ctx, record, func(record *kgo.Record, err error) {
			if err != nil {
				h.reportf("produce to %s-%d failed: %v", record.Topic, record.Partition, err)
				return
			}
			h.update(func() { h.acked.add(record) })
		})
	}
	_ = client.Flush(c.ctx) // finish reports a timeout
}

// fillNewTopic tries for a few seconds to create a topic and to write some records to it.
func (c *faultClients) fillNewTopic(topic string) {
	ctx, cancel := context.WithTimeout(c.ctx, 3*time.Second)
	defer cancel()
	client := c.newClient()
	defer client.Close()
	if _, err := kadm.NewClient(client).CreateTopic(ctx, 1, 3, nil, topic); err != nil {
		return
	}
	h := c.history
	h.update(func() { h.topicExists[topic] = true })
	done := make(chan struct{}, 3)
	for n := range cap(done) {
		record := &kgo.Record{Topic: topic, Value: fmt.Append(nil, topic, ".", n)}
		client.Produce(ctx, record, func(record *kgo.Record, err error) {
			if err == nil {
				h.update(func() { h.acked.add(record) })
			}
			done <- struct{}{}
		})
		select {
		case <-done:
		case <-ctx.Done(): // an idempotent producer does not give up a record that it has sent
			return
		}
	}
}

// transact commits and aborts transactions. After an error it starts a new producer, which fences the
// previous one. It ends with a transaction that succeeded.
func (c *faultClients) transact(rng *rand.Rand) {
	var client *kgo.Client
	for n := 0; (c.writers.next(rng, time.Second) || client == nil) && c.ctx.Err() == nil; n++ {
		if client == nil {
			client = c.newClient(kgo.TransactionalID("writer"), kgo.TransactionTimeout(10*time.Second))
		}
		txn := faultTxn{outcome: txnAborted}
		var records []*kgo.Record
		for i := range 2 + rng.Int32N(3) {
			value := fmt.Sprintf("%d.%d", n, i)
			txn.values = append(txn.values, value)
			records = append(records, &kgo.Record{
				Topic:     txnTopic,
				Partition: i % faultPartitions,
				Key:       []byte(value),
				Value:     []byte(value),
			})
		}
		err := client.BeginTransaction()
		if err == nil {
			err = client.ProduceSync(c.ctx, records...).FirstErr()
		}
		if err == nil {
			c.writers.next(rng, 500*time.Millisecond)
			commit := rng.IntN(3) > 0
			err = client.EndTransaction(c.ctx, kgo.TransactionEndTry(commit))
			switch {
			case commit && err == nil:
				txn.outcome = txnCommitted
			case commit:
				txn.outcome = txnUnknown
			}
		}
		c.history.update(func() { c.history.txns = append(c.history.txns, txn) })
		if err != nil {
			client.Close()
			client = nil
			<-time.After(250 * time.Millisecond)
		}
	}
	if client != nil {
		client.Close()
	}
}

// commitOffsets commits increasing offsets without retries and reads them back as a consumer does.
// Without RequireStable, a deposed coordinator may return an older offset (docs/internals/coordinators.md).
func (c *faultClients) commitOffsets(rng *rand.Rand) {
	admin := kadm.NewClient(c.newClient(kgo.RequestRetries(0)))
	defer admin.Close()
	h := c.history
	for n := int64(1); c.writers.next(rng, time.Second); n++ {
		if fetched, err := admin.FetchOffsets(kadm.RequireStable(c.ctx),
			"offsets"); errors.Is(err, kerr.GroupIDNotFound) || (err == nil && fetched.Error() == nil) {
			event := offsetEvent{fetched: true, offset: fetched[plainTopic][0].At, at: time.Now()}
			h.update(func() { h.offsets = append(h.offsets, event) })
		}
		var offsets kadm.Offsets
		offsets.AddOffset(plainTopic, 0, n, -1)
		err := admin.CommitAllOffsets(c.ctx, "offsets", offsets)
		h.update(func() { h.offsets = append(h.offsets, offsetEvent{offset: n, unknown: err != nil, at: time.Now()}) })
	}
}

// poll returns the next records and reports a log truncation (KIP-320).
func (c *faultClients) poll(client *kgo.Client) []*kgo.Record {
	fetches := client.PollFetches(c.readers.ctx)
	fetches.EachError(func(_ string, _ int32, err error) {
		if lost := (*kgo.ErrDataLoss)(nil); errors.As(err, &lost) {
			c.history.reportf("a consumer saw a truncation: %v", err)
		}
	})
	return fetches.Records()
}

// read follows all topics without a group. It prefers the replicas in the rack of node 5, if any.
func (c *faultClients) read(rng *rand.Rand) {
	client := c.newClient(kgo.ConsumeTopics(plainTopic, trimmedTopic, compactedTopic, txnTopic, copyTopic),
		kgo.Rack("r5"))
	defer client.Close()
	for c.readers.next(rng, 500*time.Millisecond) {
		records := c.poll(client)
		c.history.update(func() { c.history.read.add(records...) })
	}
}

func (c *faultClients) consumeInGroup(rng *rand.Rand) {
	client := c.newClient(c.groupOptions("members")...)
	defer client.Close()
	var uncommitted []*kgo.Record
	for c.readers.next(rng, time.Second) {
		if len(uncommitted) == 0 {
			uncommitted = c.poll(client)
			c.history.update(func() { c.history.consumed.add(uncommitted...) })
		}
		if client.CommitUncommittedOffsets(c.readers.ctx) == nil {
			uncommitted = nil
		}
	}
}

// copyRecords copies plainTopic exactly once. After an error it starts a new session.
func (c *faultClients) copyRecords(rng *rand.Rand) {
	for c.readers.next(rng, time.Second) {
		session, err := kgo.NewGroupTransactSession(c.options(
			c.groupOptions("copier", kgo.TransactionalID("copier"), kgo.TransactionTimeout(10*time.Second))...)...)
		if err != nil {
			panic(err) // the options are constant
		}
		for err == nil && c.readers.next(rng, time.Second) {
			var copies []*kgo.Record
			for _, record := range c.poll(session.Client()) {
				copies = append(copies, &kgo.Record{Topic: copyTopic, Partition: record.Partition, Value: record.Value})
			}
			if len(copies) == 0 {
				continue
			}
			if err = session.Begin(); err == nil {
				err = session.ProduceSync(c.ctx, copies...).FirstErr()
			}
			if err == nil {
				_, err = session.End(c.ctx, rng.IntN(5) > 0)
			}
		}
		session.Close()
	}
}

// administer sends random admin requests. Any of them may fail.
func (c *faultClients) administer(rng *rand.Rand) {
	admin := kadm.NewClient(c.newClient())
	defer admin.Close()
	h := c.history
	var created []string
	for n := 0; c.admin.next(rng, 2*time.Second); n++ {
		ctx, cancel := context.WithTimeout(c.admin.ctx, 5*time.Second)
		topic := pickOne(rng, []string{
			plainTopic, trimmedTopic, compactedTopic, txnTopic, copyTopic, "__consumer_offsets", "__transaction_state",
		})
		partition := rng.Int32N(faultPartitions)
		switch choice := rng.IntN(6); {
		case choice == 0 && len(created) < 3:
			name := fmt.Sprint("temporary-", n)
			_, err := admin.CreateTopic(ctx, 2, 3, map[string]*string{
				"remote.storage.enable": kadm.StringPtr("true"),
			}, name)
			if err == nil {
				created = append(created, name)
				h.update(func() { h.topicExists[name] = true })
			}
		case choice == 1 && len(created) > 0:
			name := created[0]
			created = created[1:]
			h.update(func() { delete(h.topicExists, name) })
			if _, err := admin.DeleteTopic(ctx, name); err == nil {
				h.update(func() { h.topicExists[name] = false })
			}
		case choice == 2:
			var req kadm.AlterPartitionAssignmentsReq
			req.Assign(topic, partition, c.randomReplicas(rng))
			_, _ = admin.AlterPartitionAssignments(ctx, req)
		case choice == 3:
			_, _ = admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, nil)
		case choice == 4:
			var req kadm.AlterReplicaLogDirsReq
			req.Add(pickOne(rng, c.r.logDirs), kadm.TopicsSet{topic: {partition: {}}})
			_, _ = admin.AlterBrokerReplicaLogDirs(ctx, int32(pickOne(rng, c.r.brokers)), req)
		case choice == 5:
			var before kadm.Offsets
			h.update(func() {
				if acked := h.acked[moldau.TopicPartition{Topic: trimmedTopic, Partition: partition}]; len(acked) > 0 {
					offset := acked[max(len(acked)-1-rng.IntN(20), 0)].offset
					before.AddOffset(trimmedTopic, partition, offset, -1)
					h.deletedBelow[partition] = max(h.deletedBelow[partition], offset)
				}
			})
			_, _ = admin.DeleteRecords(ctx, before)
		}
		cancel()
	}
}

// randomReplicas returns three brokers, or nil, which cancels a reassignment.
func (c *faultClients) randomReplicas(rng *rand.Rand) (replicas []int32) {
	for _, i := range rng.Perm(len(c.r.brokers))[:3] {
		replicas = append(replicas, int32(c.r.brokers[i]))
	}
	if rng.IntN(4) == 0 {
		return nil
	}
	return replicas
}
