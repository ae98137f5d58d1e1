package broker

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// shareStateTest accesses the state of one share partition, whose coordinator is the leader of the
// only partition of __share_group_state.
type shareStateTest struct {
	*testCluster
	key staterecord.ShareKey
}

func runShareStateTest(t *testing.T, nodes int, test func(c *shareStateTest), overrides ...string) {
	synctest.Test(t, func(t *testing.T) {
		overrides = append(overrides, "share.coordinator.state.topic.num.partitions=1")
		c := &shareStateTest{testCluster: startCluster(t, nodes, overrides...)}
		c.createTopic("t", 1, int16(nodes))
		c.awaitISR("t", 0, nodes)
		c.key = staterecord.ShareKey{Group: "g", Topic: c.broker(1).cluster.Image().Topic("t").ID}
		test(c)
	})
}

// do sends a request through the client of a broker, and expects the given code.
func (c *shareStateTest) do(
	via ident.BrokerID, want errcode.Code, req staterecord.ShareRequest,
) staterecord.ShareResult {
	c.t.Helper()
	if req.Key.Group == "" {
		req.Key = c.key
	}
	got := c.broker(via).shareState.DoAll(c.context(), []staterecord.ShareRequest{req})[0]
	if got.Code != want {
		c.t.Fatalf("operation %d through broker %d: got %v (%s), want %v", req.Op, via, got.Code, got.Message, want)
	}
	return got
}

// create creates the state, and returns once all brokers know its topic.
func (c *shareStateTest) create(start moldau.Offset) {
	c.t.Helper()
	c.do(1, errcode.None, staterecord.ShareRequest{
		Op:    staterecord.CreateShare,
		State: staterecord.NewShareState(start),
	})
	c.awaitImages("the topic exists", func(im *metadata.Image) bool { return im.Topic(ident.ShareTopic) != nil })
}

// read reads the state in a leader epoch. It returns the state and a write in that epoch.
func (c *shareStateTest) read(
	via ident.BrokerID, epoch ident.LeaderEpoch,
) (staterecord.ShareState, staterecord.ShareRequest) {
	c.t.Helper()
	token := staterecord.FencingToken{Epoch: epoch}
	r := c.do(via, errcode.None, staterecord.ShareRequest{Op: staterecord.ReadShare, Token: token})
	return r.State, staterecord.ShareRequest{Op: staterecord.ReplaceShare, Token: token, StateEpoch: r.StateEpoch}
}

func (c *shareStateTest) expectStart(via ident.BrokerID, want moldau.Offset) {
	c.t.Helper()
	if got := c.do(via, errcode.None,
		staterecord.ShareRequest{Op: staterecord.SummarizeShare}).State.Start; got != want {
		c.t.Errorf("the start offset is %d, want %d", got, want)
	}
}

func TestShareStateFollowsAFailover(t *testing.T) {
	runShareStateTest(t, 3, func(c *shareStateTest) {
		c.do(2, errcode.GroupIDNotFound, staterecord.ShareRequest{Op: staterecord.ReadShare})
		if c.broker(2).topicExists(ident.ShareTopic) {
			c.t.Error("a read created the topic")
		}
		c.create(0)
		deposed := c.leader(ident.ShareTopic, 0)
		other := c.otherThan(deposed)[0]
		_, staleWrite := c.read(deposed, 1)
		staleWrite.State = staterecord.NewShareState(5)
		c.do(deposed, errcode.None, staleWrite)

		c.isolate(deposed)
		state, write := c.read(other, 2) // waits for the next coordinator
		if state.Start != 5 {
			c.t.Errorf("the next leader read %+v", state)
		}
		write.State = staterecord.NewShareState(9)
		c.do(other, errcode.None, write)
		c.do(deposed, errcode.CoordinatorNotAvailable, staleWrite)
		c.net.Heal()
		c.awaitISR(ident.ShareTopic, 0, 3)
		c.do(deposed, errcode.FencedLeaderEpoch, staleWrite)
		c.expectStart(deposed, 9)
	})
}

// Followers make a new log start offset durable at once, but sync their records only later.
func TestPrunedShareStateSurvivesAPowerLoss(t *testing.T) {
	if testing.Short() {
		t.Skip("writes megabytes of state")
	}
	runShareStateTest(t, 3, func(c *shareStateTest) {
		c.create(42)
		idle := c.key
		c.key.Group = "busy"
		c.create(0)
		coordinator := c.leader(ident.ShareTopic, 0)
		_, write := c.read(1, 1)
		for i := range moldau.Offset(20_000) {
			write.State.Batches = append(write.State.Batches, staterecord.StateBatch{First: 2 * i, Last: 2 * i})
		}
		isPruned := func(id ident.BrokerID) bool { return c.replicaOn(id, ident.ShareTopic).LogStart() > 0 }
		for !isPruned(coordinator) {
			c.do(1, errcode.None, write)
		}
		for _, id := range c.ids() {
			c.await("the replica is pruned", func() bool { return isPruned(id) })
			c.broker(id).logs.CheckpointLogStarts()
		}
		for _, id := range c.ids() {
			c.powerOff(id)
		}
		c.start(c.ids()...)
		c.awaitISR(ident.ShareTopic, 0, 3)
		c.key = idle
		c.expectStart(1, 42)
	}, brokersUnsynced)
}

func TestShareStateSurvivesChangesOfItsTopic(t *testing.T) {
	runShareStateTest(t, 1, func(c *shareStateTest) {
		c.create(42)
		admin := kadm.NewClient(c.client())
		_, err := admin.AlterTopicConfigs(c.context(), []kadm.AlterConfig{
			{Name: "retention.ms", Value: kadm.StringPtr("1")},
			{Name: "retention.bytes", Value: kadm.StringPtr("1")},
		}, ident.ShareTopic)
		if err != nil {
			c.t.Fatal(err)
		}
		added, err := admin.CreatePartitions(c.context(), 1, ident.ShareTopic)
		if err = errors.Join(err, added.Error()); !errors.Is(err, kerr.InvalidPartitions) {
			c.t.Errorf("adding a partition: %v", err)
		}
		<-time.After(5 * time.Second)
		c.stop(1)
		c.start(1)
		c.expectStart(1, 42)
	}, "log.retention.check.interval.ms=1000", "log.initial.task.delay.ms=0")
}

func TestShareStateOfADeletedTopicIsDeleted(t *testing.T) {
	runShareStateTest(t, 1, func(c *shareStateTest) {
		c.create(42)
		c.awaitMetric("moldau_share_states", 1)
		if _, err := kadm.NewClient(c.client()).DeleteTopic(c.context(), "t"); err != nil {
			c.t.Fatal(err)
		}
		c.awaitMetric("moldau_share_states", 0)
		c.do(1, errcode.UnknownTopicOrPartition, staterecord.ShareRequest{Op: staterecord.CreateShare})
	}, "moldau.undelete.retention.ms=5000")
}

// A power loss takes accepted records but not their state, and other records get their offsets
// before a consumer returns.
func TestShareStateAheadOfItsLog(t *testing.T) {
	runShareStateTest(t, 1, func(c *shareStateTest) {
		var start kadm.Offsets
		start.AddOffset("t", 0, 0, -1)
		altered, err := kadm.NewClient(c.client()).AlterShareGroupOffsets(c.context(), "g", start)
		if err = errors.Join(err, altered.Error()); err != nil {
			c.t.Fatal(err)
		}
		flush := func(topic string) {
			if err := c.replicaOn(1, topic).Flush(); err != nil {
				c.t.Fatal(err)
			}
		}
		c.produce("t", "kept")
		flush("t")
		c.produce("t", "lost", "lost too")
		c.acceptAll("kept", "lost", "lost too")
		flush(ident.ShareTopic)
		c.powerOff(1)
		c.start(1)
		c.produce("t", "a", "b", "c")
		c.expectRecords("t", "kept", "a")
		c.acceptAll("a", "b", "c")
	}, "offsets.topic.num.partitions=1", brokersUnsynced)
}

// acceptAll expects the given values in the first records that a member fetches, and accepts them.
func (c *shareStateTest) acceptAll(want ...string) {
	c.t.Helper()
	client := c.client(kgo.ShareGroup("g"), kgo.ConsumeTopics("t"), kgo.ShareMaxRecordsStrict())
	defer client.Close()
	ctx := c.context()
	var got []string
	for len(got) == 0 && ctx.Err() == nil {
		client.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			got = append(got, string(r.Value))
			r.Ack(kgo.AckAccept)
		})
	}
	if err := client.FlushAcks(ctx); err != nil || !slices.Equal(got, want) {
		c.t.Errorf("received %q, want %q (error: %v)", got, want, err)
	}
}
