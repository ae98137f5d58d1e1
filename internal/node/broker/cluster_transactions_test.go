package broker

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// coordinatorTest is a cluster of three nodes with one coordinator of each kind, the topic
// "orders", and a transactional producer.
type coordinatorTest struct {
	*testCluster
	versions *kversion.Versions
	producer copier
}

func runCoordinatorTest(t *testing.T, versions *kversion.Versions, test func(*coordinatorTest), overrides ...string) {
	synctest.Test(t, func(t *testing.T) {
		c := &coordinatorTest{versions: versions, testCluster: startCluster(t, 3, append([]string{
			"offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1", "min.insync.replicas=2",
		}, overrides...)...)}
		c.createTopic("orders", 1, 3)
		commitOffset(t, c.client(), 0)
		c.producer = c.newProducer("copier")
		c.awaitInSync()
		test(c)
	})
}

func forEachVersionInCluster(t *testing.T, test func(*coordinatorTest)) {
	t.Run("version 1", func(t *testing.T) { runCoordinatorTest(t, kversion.V3_8_0(), test) })
	t.Run("version 2", func(t *testing.T) { runCoordinatorTest(t, kversion.Stable(), test) })
}

func (c *coordinatorTest) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *coordinatorTest) newProducer(id string) copier {
	cl := c.client(kgo.TransactionalID(id), kgo.MaxVersions(c.versions), kgo.TransactionTimeout(10*time.Minute))
	_, _, err := cl.ProducerID(c.context())
	c.check(err)
	return copier{cl, c.t}
}

func (c *coordinatorTest) awaitInSync() {
	c.awaitImages("all replicas are in sync", func(im *metadata.Image) bool {
		for topic := range im.Topics() {
			if slices.ContainsFunc(topic.Partitions, func(p *metadata.Partition) bool {
				return len(p.ISR) < len(p.Replicas)
			}) {
				return false
			}
		}
		return true
	})
}

// awaitFailover waits until the producer knows that one broker is down. franz-go fails a request if
// it picks the same dead broker twice in a row.
func (c *coordinatorTest) awaitFailover() {
	c.awaitBrokers(2)
	c.await("the producer has the new broker list", func() bool {
		resp, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}).RequestWith(c.context(), c.producer)
		return err == nil && len(resp.Brokers) == 2
	})
}

// others returns the brokers that do not lead partition 0 of the topic.
func (c *coordinatorTest) others(topic string) []ident.BrokerID {
	leader := c.leader(topic, 0)
	return slices.DeleteFunc(c.ids(), func(id ident.BrokerID) bool { return id == leader })
}

// createTopicOn creates a topic with one partition on the given brokers.
func (c *coordinatorTest) createTopicOn(name string, replicas ...ident.BrokerID) {
	topic := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: -1, ReplicationFactor: -1}
	topic.ReplicaAssignment = make([]kmsg.CreateTopicsRequestTopicReplicaAssignment, 1)
	for _, id := range replicas {
		topic.ReplicaAssignment[0].Replicas = append(topic.ReplicaAssignment[0].Replicas, int32(id))
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = append(req.Topics, topic)
	_, err := req.RequestWith(c.context(), c.client())
	c.check(err)
	c.awaitImages("topic "+name+" exists", func(im *metadata.Image) bool { return im.Topic(name) != nil })
}

func (c *coordinatorTest) setTopicConfig(topic, key, value string) {
	r, err := kadm.NewClient(c.client()).AlterTopicConfigs(c.context(), []kadm.AlterConfig{
		{Name: key, Value: &value},
	}, topic)
	c.check(err)
	c.check(r[0].Err)
}

func (c *coordinatorTest) deleteTopic(name string) {
	_, err := kadm.NewClient(c.client()).DeleteTopic(c.context(), name)
	c.check(err)
	c.awaitImages("topic "+name+" is deleted", func(im *metadata.Image) bool { return im.Topic(name) == nil })
}

// begin starts a transaction of p with one record in each topic.
func (c *coordinatorTest) begin(p copier, value string, topics ...string) {
	c.t.Helper()
	c.check(p.BeginTransaction())
	for _, topic := range topics {
		c.check(p.ProduceSync(c.context(), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
	}
}

func (c *coordinatorTest) commit(p copier) error { return p.EndTransaction(c.context(), kgo.TryCommit) }

// expectCommitted checks that the topic's committed records start with the given values.
func (c *coordinatorTest) expectCommitted(topic string, want ...string) {
	c.t.Helper()
	cl := c.client(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer cl.Close()
	var got []string
	for ctx := c.context(); len(got) < len(want) && ctx.Err() == nil; {
		cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("%s has the committed records %q, want %q", topic, got, want)
	}
}

func (c *coordinatorTest) awaitOffset(want int64) {
	c.t.Helper()
	cl := c.client()
	c.await(fmt.Sprint("the committed offset is ", want), func() bool {
		offset, err := committedOffset(c.t, cl)
		return err == nil && offset == want
	})
}

// TestTransactionsSurviveFailovers cuts the power of a broker in the middle of a transaction. Its
// partitions fail over without loss, so no producer is fenced: neither then, nor at its restart,
// nor when it leads again.
func TestTransactionsSurviveFailovers(t *testing.T) {
	forEachVersionInCluster(t, func(c *coordinatorTest) {
		c.createTopicOn("copies", append(c.others(ident.TransactionTopic), c.leader(ident.TransactionTopic, 0))...)
		idle := c.newProducer("idle")
		c.begin(idle, "idle", "orders")
		var values []string
		for i, topic := range []string{
			ident.TransactionTopic, "copies", ident.OffsetsTopic, ident.TransactionTopic, "orders",
			ident.TransactionTopic,
		} {
			values = append(values, fmt.Sprint(i))
			c.begin(c.producer, values[i], "copies")
			victim := c.leader(topic, 0)
			c.powerOff(victim)
			c.awaitFailover()
			c.await("the offset is added", func() bool { return c.producer.sendOffset(int64(i+1)) == nil })
			c.check(c.commit(c.producer))
			c.awaitOffset(int64(i + 1))
			c.start(victim)
			c.awaitInSync()
			c.await("the crash is forgotten", c.broker(victim).logs.CrashForgotten)
		}
		c.begin(c.producer, "aborted", "copies")
		c.producer.abort()
		c.producer.copy("last", 100)
		c.expectCommitted("copies", append(values, "last")...)
		c.check(c.commit(idle))
		c.expectCommitted("orders", "idle")
	})
}

// TestMarkersAreRetriedUntilWritten commits while the only replica of one partition is down and
// another topic is deleted. The coordinator then fails over with the markers pending.
func TestMarkersAreRetriedUntilWritten(t *testing.T) {
	forEachVersionInCluster(t, func(c *coordinatorTest) {
		remote := c.others(ident.TransactionTopic)
		c.createTopicOn("copies", remote[0])
		c.createTopicOn("deleted", remote[1])
		c.begin(c.producer, "a", "copies", "deleted")
		c.deleteTopic("deleted")
		c.stop(remote[0])
		c.check(c.commit(c.producer))
		<-time.After(time.Minute)
		c.start(remote[0])
		c.awaitBrokers(3)
		c.kill(c.leader(ident.TransactionTopic, 0))
		c.awaitFailover()
		c.producer.copy("b", 1)
		c.expectCommitted("copies", "a", "b")
	})
}

// TestTransactionsLeaveASilentBroker checks that a marker is not held up by its request to a host
// that has stopped responding.
func TestTransactionsLeaveASilentBroker(t *testing.T) {
	runCoordinatorTest(t, kversion.Stable(), func(c *coordinatorTest) {
		remote := c.others(ident.TransactionTopic)
		c.createTopicOn("copies", append(remote, c.leader(ident.TransactionTopic, 0))...)
		c.begin(c.producer, "a", "copies")
		c.isolate(remote[0])
		c.check(c.commit(c.producer))
		c.awaitImages("the leader has changed", func(im *metadata.Image) bool {
			return im.Topic("copies").Partitions[0].Leader != remote[0] || im == c.broker(remote[0]).cluster.Image()
		})
		p := partition0(c.t, c.broker(c.leader("copies", 0)), "copies")
		start := time.Now()
		c.await("the marker is committed", func() bool { return p.LastStableOffset() >= 2 })
		if time.Since(start) > 3*time.Second {
			c.t.Errorf("the marker took %v after the election", time.Since(start))
		}
	}, "broker.session.timeout.ms=2000", "broker.heartbeat.interval.ms=300",
		// the commit does not wait for the silent broker
		"transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1")
}

// TestLossOnAnotherBrokerFencesItsProducers crashes the machine of a partition's only replica,
// while the coordinator keeps running.
func TestLossOnAnotherBrokerFencesItsProducers(t *testing.T) {
	forEachVersionInCluster(t, func(c *coordinatorTest) {
		victim := c.others(ident.TransactionTopic)[0]
		c.createTopicOn("copies", victim)
		c.alterTopic("copies", unsynced)
		settle()
		unaffected := c.newProducer("unaffected")
		c.begin(unaffected, "kept", "orders")
		c.begin(c.producer, "lost", "copies", "orders")
		c.powerOff(victim)
		c.start(victim)
		c.await("the loss is reported", c.broker(victim).logs.CrashForgotten)
		if c.commit(c.producer) == nil {
			c.t.Error("the commit of lost records was acknowledged")
		}
		c.check(c.commit(unaffected))
		c.produce("orders", "last")
		c.expectCommitted("orders", "kept", "last")
	})
}

func TestUncleanElectionFencesProducers(t *testing.T) {
	runCoordinatorTest(t, kversion.Stable(), func(c *coordinatorTest) {
		remote := c.others(ident.TransactionTopic)
		c.createTopicOn("copies", remote...)
		c.setTopicConfig("copies", "min.insync.replicas", "1")
		c.setTopicConfig("copies", "unclean.leader.election.enable", "true")
		c.stop(remote[1])
		c.awaitFailover()
		c.begin(c.producer, "lost", "copies")
		c.kill(remote[0])
		c.start(remote[1])
		c.awaitFailover()
		c.await("the transaction is aborted", func() bool {
			aborted := 0
			c.broker(c.leader(ident.TransactionTopic, 0)).transactions.Each(func(_ int32, s *txn.Transactions) {
				aborted += s.Count().ByState[txn.CompleteAbort]
			})
			return aborted == 1
		})
		if c.commit(c.producer) == nil {
			c.t.Error("the commit of lost records was acknowledged")
		}
	})
}

// TestVerificationWaitsForTheCoordinator produces several batches while the coordinator is down.
// The client must get errors that it retries, and the batches must stay in order.
func TestVerificationWaitsForTheCoordinator(t *testing.T) {
	runCoordinatorTest(t, kversion.Stable(), func(c *coordinatorTest) {
		coordinator := c.leader(ident.TransactionTopic, 0)
		c.createTopicOn("copies", c.others(ident.TransactionTopic)...)
		c.stop(coordinator)
		c.awaitFailover()
		c.check(c.producer.BeginTransaction())
		c.await("the offset commit gets a retriable error", func() bool {
			return errors.Is(c.sendOffsetOnce(), kerr.CoordinatorNotAvailable)
		})
		values := []string{"a", "b", "c", "d"}
		results := make(chan error, len(values))
		for _, v := range values {
			c.producer.Produce(c.context(), &kgo.Record{Topic: "copies", Value: []byte(v)},
				func(_ *kgo.Record, err error) { results <- err })
			<-time.After(time.Second)
		}
		c.produce("orders", "other producers are not affected")
		if len(results) > 0 {
			c.t.Fatalf("a batch was acknowledged or failed without a coordinator: %v", <-results)
		}
		c.start(coordinator)
		for range values {
			c.check(<-results)
		}
		c.check(c.commit(c.producer))
		c.expectCommitted("copies", values...)
	}, "transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1")
}

// sendOffsetOnce sends the producer's TxnOffsetCommit to the group coordinator, without retries.
func (c *coordinatorTest) sendOffsetOnce() error {
	id, epoch, err := c.producer.ProducerID(c.context())
	c.check(err)
	b := c.broker(c.leader(ident.OffsetsTopic, 0))
	req := &kmsg.TxnOffsetCommitRequest{
		TransactionalID: "copier",
		ProducerID:      id,
		ProducerEpoch:   epoch,
		Group:           "readers",
		Generation:      -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{
			Topic:      "orders",
			TopicID:    b.cluster.Image().Topic("orders").ID,
			Partitions: make([]kmsg.TxnOffsetCommitRequestTopicPartition, 1),
		}},
	}
	resp, err := req.RequestWith(c.context(), c.only(b.config.NodeID).SeedBrokers()[0])
	c.check(err)
	return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
}

func TestCrashOfAllBrokers(t *testing.T) {
	for _, test := range []struct {
		name    string
		crash   func(*testCluster, ident.BrokerID)
		configs []string
		commits bool
	}{
		{"processes, unsynced topic", (*testCluster).kill, []string{unsynced}, true},
		{"machines, unsynced topic", (*testCluster).powerOff, []string{unsynced}, false},
		{"machines", (*testCluster).powerOff, nil, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			runCoordinatorTest(t, kversion.Stable(), func(c *coordinatorTest) {
				c.createTopic("copies", 1, 3, test.configs...)
				c.begin(c.producer, "a", "copies")
				for _, id := range c.ids() { // the coordinator's log survives, so only a report can fence
					c.check(partition0(c.t, c.broker(id), ident.TransactionTopic).Flush())
				}
				for _, id := range c.ids() {
					test.crash(c.testCluster, id)
				}
				c.start(c.ids()...)
				c.awaitInSync()
				for _, b := range c.serving() {
					c.await("the recovery has finished", b.logs.CrashForgotten)
				}
				if err := c.commit(c.producer); (err == nil) != test.commits {
					c.t.Fatalf("the commit returned %v", err)
				}
				if test.commits {
					c.expectCommitted("copies", "a")
				}
			})
		})
	}
}

// writeUnverified sends a transactional batch to partition 0 of "copies" on one broker.
func (c *coordinatorTest) writeUnverified(to ident.BrokerID, producer int64, epoch int16, value string) {
	b := record.NewBuilder(0)
	b.ProducerID = ident.ProducerID(producer)
	b.ProducerEpoch = ident.ProducerEpoch(epoch)
	b.BaseSequence = 0
	b.Transactional = true
	b.Add(record.Record{Timestamp: moldau.Timestamp(time.Now().UnixMilli()), Value: []byte(value)})
	batch, err := b.Build(nil)
	c.check(err)
	req := &kmsg.ProduceRequest{
		TransactionID: kmsg.StringPtr("copier"),
		Acks:          -1,
		TimeoutMillis: 10_000,
		Topics: []kmsg.ProduceRequestTopic{
			{Topic: "copies", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}},
		},
	}
	resp, err := req.RequestWith(c.context(), c.only(to).SeedBrokers()[0])
	c.check(err)
	if code := errcode.Code(resp.Topics[0].Partitions[0].ErrorCode); code != errcode.None {
		c.t.Fatal(code)
	}
}

// only returns a client whose only seed is the given broker.
func (c *coordinatorTest) only(id ident.BrokerID) *kgo.Client {
	return c.client(kgo.SeedBrokers(c.node(id).host+":9092"), kgo.MaxVersions(c.versions))
}

const noVerification = "transaction.partition.verification.enable=false"

func TestHangingTransactionsAcrossBrokers(t *testing.T) {
	runCoordinatorTest(t, kversion.V3_8_0(), func(c *coordinatorTest) {
		remote := c.others(ident.TransactionTopic)
		c.createTopicOn("copies", remote...)
		c.writeUnverified(remote[0], 1<<40, 0, "hanging")
		c.begin(c.producer, "live", "copies")
		<-time.After(time.Second)
		for _, b := range c.serving() {
			b.markers.AbortHanging(time.Now())
		}
		c.check(c.commit(c.producer))
		c.expectCommitted("copies", "live")
	}, noVerification)
}

// TestDeposedCoordinatorAbortsNothing isolates a coordinator whose broker also has the only replica
// of a partition. A transaction then writes to that partition under the next coordinator.
func TestDeposedCoordinatorAbortsNothing(t *testing.T) {
	runCoordinatorTest(t, kversion.V3_8_0(), func(c *coordinatorTest) {
		deposed := c.leader(ident.TransactionTopic, 0)
		c.createTopicOn("copies", deposed)
		id, epoch, err := c.producer.ProducerID(c.context())
		c.check(err)
		c.isolate(deposed)
		c.await("there is a new coordinator", func() bool { return c.leader(ident.TransactionTopic, 0) != deposed })
		add := &kmsg.AddPartitionsToTxnRequest{
			TransactionalID: "copier",
			ProducerID:      id,
			ProducerEpoch:   epoch,
			Topics:          []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "copies", Partitions: []int32{0}}},
		}
		versions := kversion.V3_8_0()
		versions.SetMaxKeyVersion(add.Key(), 3)
		successor := c.client(kgo.SeedBrokers(c.node(c.leader(ident.TransactionTopic, 0)).host+":9092"),
			kgo.MaxVersions(versions)).SeedBrokers()[0]
		c.await("the partition is added", func() bool {
			resp, err := add.RequestWith(c.context(), successor)
			return err == nil && resp.Topics[0].Partitions[0].ErrorCode == 0
		})
		c.writeUnverified(deposed, id, epoch, "live")
		<-time.After(time.Second)
		c.broker(deposed).markers.AbortHanging(time.Now())
		if p := partition0(c.t, c.broker(deposed), "copies"); p.Log().End() != 1 {
			c.t.Error("the live transaction was aborted")
		}
	}, noVerification)
}

// TestDeposedCoordinatorGivesNoFinalResponse commits a transaction at an isolated coordinator that
// knows only the previous one. To that coordinator, the request looks like a retry under version 1,
// and like a commit without a transaction under version 2.
func TestDeposedCoordinatorGivesNoFinalResponse(t *testing.T) {
	forEachVersionInCluster(t, func(c *coordinatorTest) {
		c.begin(c.producer, "first", "orders")
		c.check(c.commit(c.producer))
		c.expectCommitted("orders", "first")
		<-time.After(time.Second) // the coordinator completes the transaction
		id, epoch, err := c.producer.ProducerID(c.context())
		c.check(err)
		deposed := c.leader(ident.TransactionTopic, 0)
		c.isolate(deposed)
		c.await("there is a new coordinator", func() bool { return c.leader(ident.TransactionTopic, 0) != deposed })
		versions := new(kversion.Versions)
		c.versions.EachMaxKeyVersion(versions.SetMaxKeyVersion)
		versions.SetMaxKeyVersion(kmsg.AddPartitionsToTxn.Int16(), 3) // later versions are for brokers
		clientOf := func(b ident.BrokerID) *kgo.Broker {
			return c.client(kgo.SeedBrokers(c.node(b).host+":9092"), kgo.MaxVersions(versions)).SeedBrokers()[0]
		}
		successor := clientOf(c.leader(ident.TransactionTopic, 0))
		add := &kmsg.AddPartitionsToTxnRequest{
			TransactionalID: "copier",
			ProducerID:      id,
			ProducerEpoch:   epoch,
			Topics:          []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "orders", Partitions: []int32{0}}},
		}
		c.await("the partition is added", func() bool {
			resp, err := add.RequestWith(c.context(), successor)
			return err == nil && resp.Topics[0].Partitions[0].ErrorCode == 0
		})
		commitAt := func(b *kgo.Broker) error {
			resp, err := (&kmsg.EndTxnRequest{
				TransactionalID: "copier",
				ProducerID:      id,
				ProducerEpoch:   epoch,
				Commit:          true,
			}).RequestWith(c.context(), b)
			c.check(err)
			return kerr.ErrorForCode(resp.ErrorCode)
		}
		if err := commitAt(clientOf(deposed)); !kerr.IsRetriable(err) {
			c.t.Errorf("the deposed coordinator responded to the commit with %v, want a retriable error", err)
		}
		c.check(commitAt(successor))
	})
}

// TestDeposedCoordinatorServesNoStableOffsets fetches an offset from an isolated coordinator after its
// successor has accepted a later one. An exactly-once consumer would process the records in between again.
func TestDeposedCoordinatorServesNoStableOffsets(t *testing.T) {
	runCoordinatorTest(t, kversion.Stable(), func(c *coordinatorTest) {
		clientOf := func(b ident.BrokerID) *kgo.Client { return c.client(kgo.SeedBrokers(c.node(b).host + ":9092")) }
		fetchFrom := func(b ident.BrokerID) (int64, error) {
			group := kmsg.NewOffsetFetchRequestGroup()
			group.Group = "readers"
			resp, err := (&kmsg.OffsetFetchRequest{
				Groups:        []kmsg.OffsetFetchRequestGroup{group},
				RequireStable: true,
			}).RequestWith(c.context(), clientOf(b).SeedBrokers()[0])
			c.check(err)
			if err := kerr.ErrorForCode(resp.Groups[0].ErrorCode); err != nil {
				return 0, err
			}
			return resp.Groups[0].Topics[0].Partitions[0].Offset, nil
		}
		deposed := c.leader(ident.OffsetsTopic, 0)
		c.isolate(deposed)
		// Later on, the broker knows that it is cut off, and turns its clients away for that reason alone.
		if offset, err := fetchFrom(deposed); err == nil {
			c.t.Errorf("the coordinator returned %d, although it cannot know that it still leads", offset)
		}
		c.await("there is a new coordinator", func() bool { return c.leader(ident.OffsetsTopic, 0) != deposed })
		successor := c.leader(ident.OffsetsTopic, 0)
		commitOffset(c.t, clientOf(successor), 7)
		if offset, err := fetchFrom(deposed); !errors.Is(err, kerr.NotCoordinator) {
			c.t.Errorf("the deposed coordinator returned %d, %v; want NOT_COORDINATOR", offset, err)
		}
		if offset, err := fetchFrom(successor); offset != 7 || err != nil {
			c.t.Errorf("the new coordinator returned %d, %v; want 7", offset, err)
		}
	})
}
