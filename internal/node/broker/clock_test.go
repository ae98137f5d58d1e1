package broker

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
)

const (
	// clockError exceeds the default retention of records, offsets and transactional IDs.
	clockError = 8 * 24 * time.Hour
	// rightClockOffset separates the right time of these tests from that of the network, whose
	// deadlines a clock that is behind would otherwise miss. The times of all files are that far behind.
	rightClockOffset = 30 * 24 * time.Hour
)

// skewedClock is a clock whose error can change at any time.
type skewedClock struct {
	env.Clock
	skew atomic.Int64
}

func (c *skewedClock) Now() time.Time {
	return c.Clock.Now().Add(rightClockOffset + time.Duration(c.skew.Load()))
}

// clockCluster has three nodes that check for expired data every second.
type clockCluster struct {
	*testCluster
	clocks []*skewedClock // by node
}

func withClockCluster(t *testing.T, test func(clockCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := clockCluster{testCluster: newCluster(t, 3,
			"log.retention.check.interval.ms=1000", "offsets.retention.check.interval.ms=1000",
			"producer.id.expiration.check.interval.ms=1000", "log.message.timestamp.type=LogAppendTime",
			"offsets.retention.minutes=10080", // only a retention that is set deletes the offsets of this test
			"offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1",
			"share.coordinator.state.topic.num.partitions=1")}
		for _, n := range c.nodes {
			clock := &skewedClock{Clock: env.Real().Clock}
			c.clocks = append(c.clocks, clock)
			n.Adapt = func(e *env.Env) { e.Clock = clock }
		}
		c.start(c.ids()...)
		c.awaitBrokers(3)
		test(c)
	})
}

func (c clockCluster) setSkew(id ident.BrokerID, skew time.Duration) {
	c.clocks[id-1].skew.Store(int64(skew))
}

func (c clockCluster) restart(id ident.BrokerID, skew time.Duration) {
	c.stop(id)
	c.setSkew(id, skew)
	c.start(id)
	c.awaitISR("t", 0, 3)
}

// leadAll makes node 2 the leader of every partition, and so both coordinators.
func (c clockCluster) leadAll() {
	admin := kadm.NewClient(c.client())
	for _, topic := range []string{"t", ident.OffsetsTopic, ident.TransactionTopic} {
		var order kadm.AlterPartitionAssignmentsReq
		order.Assign(topic, 0, []int32{2, 1, 3})
		_, err := admin.AlterPartitionAssignments(c.context(), order)
		c.must(err)
		c.awaitISR(topic, 0, 3)
		_, err = admin.ElectLeaders(c.context(), kadm.ElectPreferredReplica, nil)
		c.must(err)
		c.await("the leadership of "+topic, func() bool { return c.leader(topic, 0) == 2 })
	}
}

// commit writes a record in a transaction, and commits an offset.
func (c clockCluster) commit(name string) {
	client := c.client(kgo.TransactionalID(name))
	defer client.Close()
	c.must(client.BeginTransaction())
	c.must(client.ProduceSync(c.context(), &kgo.Record{Topic: "t", Value: []byte(name)}).FirstErr())
	c.must(client.EndTransaction(c.context(), kgo.TryCommit))
	var offsets kadm.Offsets
	offsets.AddOffset("t", 0, 1, -1)
	c.must(kadm.NewClient(client).CommitAllOffsets(c.context(), name, offsets))
}

// expectKept checks that everything that commit has written for the names still exists.
func (c clockCluster) expectKept(names ...string) {
	c.t.Helper()
	for _, id := range c.running() {
		if start := c.replicaOn(id, "t").LogStart(); start != 0 {
			c.t.Fatalf("the log on node %d starts at offset %d", id, start)
		}
		if n := c.replicaOn(id, "t").ProducerCount(); n != len(names) {
			c.t.Errorf("node %d knows %d producers, want %d", id, n, len(names))
		}
	}
	admin := kadm.NewClient(c.client(kgo.SeedBrokers(c.node(c.running()[0]).host + ":9092")))
	for _, name := range names {
		offsets, err := admin.FetchOffsets(c.context(), name)
		c.must(err)
		if o, ok := offsets.Lookup("t", 0); !ok || o.At != 1 {
			c.t.Errorf("the offset of group %s is lost", name)
		}
		described, err := admin.DescribeTransactions(c.context(), name)
		c.must(err)
		if err := described[name].Err; err != nil {
			c.t.Errorf("transactional ID %s: %v", name, err)
		}
	}
}

func (c clockCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c clockCluster) expectWarning(id ident.BrokerID, text string) {
	c.t.Helper()
	c.await("the warning "+text, func() bool {
		return strings.Contains(strings.Join(c.broker(id).warnings(), "\n"), text)
	})
}

func TestClockOfLeaderJumpsAhead(t *testing.T) {
	withClockCluster(t, func(c clockCluster) {
		c.createTopic("t", 1, 3)
		c.commit("before")
		for _, id := range c.ids() { // one of them has each role
			c.setSkew(id, clockError)
			c.expectWarning(id, "ahead of the cluster's time")
			time.Sleep(70 * time.Second)
			c.expectKept("before")
			c.restart(id, 0)
		}
		c.expectKept("before")
	})
}

func TestLeaderStartsWithWrongClock(t *testing.T) {
	for _, skew := range []time.Duration{clockError, -clockError} {
		t.Run(fmt.Sprint(skew), func(t *testing.T) {
			withClockCluster(t, func(c clockCluster) {
				c.createTopic("t", 1, 3, "segment.ms=1000")
				c.commit("before")
				c.restart(2, skew)
				c.leadAll()
				c.expectWarning(2, "the cluster's time")
				c.commit("during")
				time.Sleep(5 * time.Second)
				c.expectKept("before", "during")
				c.restart(2, 0)
				time.Sleep(5 * time.Second)
				c.expectKept("before", "during")
			})
		})
	}
}

func TestTwoClocksDisagreeAfterAColdStart(t *testing.T) {
	withClockCluster(t, func(c clockCluster) {
		c.createTopic("t", 1, 3)
		c.commit("before")
		c.awaitISR(ident.OffsetsTopic, 0, 3)
		c.awaitISR(ident.TransactionTopic, 0, 3)
		for _, id := range c.ids() {
			c.stop(id)
		}
		c.setSkew(3, clockError)
		c.start(2, 3)
		c.expectWarning(2, "no other node confirms")
		c.expectKept("before")
		c.start(1)
		c.expectWarning(3, "ahead of the cluster's time")
		time.Sleep(70 * time.Second)
		c.expectKept("before")
	})
}

// TestTransactionTimesOutAfterTheTimeStepsBack starts a transaction while the coordinator goes by a
// clock that is ahead, and abandons it. A third node then overrules that clock.
func TestTransactionTimesOutAfterTheTimeStepsBack(t *testing.T) {
	withClockCluster(t, func(c clockCluster) {
		c.createTopic("t", 1, 3)
		c.commit("before")
		c.leadAll()
		for _, id := range c.ids() {
			c.stop(id)
		}
		c.setSkew(3, clockError)
		c.start(2, 3)
		c.awaitISR("t", 0, 2)
		client := c.client(kgo.SeedBrokers(c.node(2).host+":9092"), kgo.TransactionalID("abandoned"),
			kgo.TransactionTimeout(time.Minute))
		c.must(client.BeginTransaction())
		c.must(client.ProduceSync(c.context(), &kgo.Record{Topic: "t"}).FirstErr())
		c.start(1)
		time.Sleep(3 * time.Minute)
		p := c.replicaOn(c.leader("t", 0), "t")
		if p.LastStableOffset() != p.HighWatermark() {
			c.t.Errorf("the transaction at offset %d is still open", p.LastStableOffset())
		}
	})
}

func TestOnlyTheLeaderAppliesRetention(t *testing.T) {
	withClockCluster(t, func(c clockCluster) {
		c.createTopic("t", 1, 3)
		c.commit("before")
		_, follower := c.leaderAndFollower("t")
		c.node(follower).config = append(c.node(follower).config, "log.retention.ms=1", "log.retention.bytes=0")
		c.restart(follower, 0)
		time.Sleep(5 * time.Second)
		c.expectKept("before")
	})
}

func TestRetentionEmptiesAllReplicasWhileANodeIsDown(t *testing.T) {
	withClockCluster(t, func(c clockCluster) {
		c.createTopic("t", 1, 3, "retention.ms=30000")
		c.produce("t", "expires")
		c.kill(c.controller())
		for _, id := range c.running() {
			c.await("an empty log", func() bool { return c.replicaOn(id, "t").Log().Size() == 0 })
		}
	})
}
