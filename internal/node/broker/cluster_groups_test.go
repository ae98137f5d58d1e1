package broker

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// join makes a consumer the only member of the group "readers". It returns functions that send that
// member's heartbeat and offset commit to the current coordinator, without retries.
func (c *coordinatorTest) join() (heartbeat, commit func() errcode.Code) {
	c.produce("orders", "a")
	cl := c.client(kgo.ConsumerGroup("readers"), kgo.ConsumeTopics("orders"), kgo.InstanceID("static"),
		kgo.DisableAutoCommit(),
		kgo.SessionTimeout(10*time.Second), kgo.MaxVersions(c.versions))
	c.check(cl.PollFetches(c.context()).Err())
	member, generation := cl.GroupMetadata()
	cl.Close() // a static member does not leave
	send := func(req kmsg.Request) kmsg.Response {
		resp, err := c.only(c.leader(ident.OffsetsTopic, 0)).SeedBrokers()[0].Request(c.context(), req)
		c.check(err)
		return resp
	}
	return func() errcode.Code {
			resp := send(&kmsg.HeartbeatRequest{Group: "readers", MemberID: member, Generation: generation})
			return errcode.Code(resp.(*kmsg.HeartbeatResponse).ErrorCode)
		}, func() errcode.Code {
			resp := send(&kmsg.OffsetCommitRequest{
				Group:      "readers",
				MemberID:   member,
				Generation: generation,
				Topics: []kmsg.OffsetCommitRequestTopic{
					{Topic: "orders", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1}}},
				},
			})
			return errcode.Code(resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode)
		}
}

// TestGroupsMoveWithTheirPartition checks that a member keeps its generation (G-11), and that the
// failover of many coordinators waits for no timer.
func TestGroupsMoveWithTheirPartition(t *testing.T) {
	runCoordinatorTest(t, kversion.V3_8_0(), func(c *coordinatorTest) {
		heartbeat, commit := c.join()
		if code := commit(); code != errcode.None {
			c.t.Fatal(code)
		}
		start := time.Now()
		c.kill(c.leader(ident.OffsetsTopic, 0))
		c.await("all coordinators are active", func() bool {
			active := 0
			for _, b := range c.serving() {
				active += b.groups.Stats().Active + b.transactions.Stats().Active
			}
			return active == 51
		})
		if time.Since(start) > time.Second {
			c.t.Errorf("the failover took %v", time.Since(start))
		}
		if code := heartbeat(); code != errcode.None {
			c.t.Errorf("heartbeat: %v", code)
		}
		c.awaitOffset(1)
	}, "transaction.state.log.num.partitions=50")
}

func TestGroupsBelowMinISR(t *testing.T) {
	runCoordinatorTest(t, kversion.V3_8_0(), func(c *coordinatorTest) {
		c.setTopicConfig(ident.OffsetsTopic, "min.insync.replicas", "3")
		heartbeat, commit := c.join()
		follower := c.others(ident.OffsetsTopic)[0]
		c.stop(follower)
		c.awaitISR(ident.OffsetsTopic, 0, 2)
		<-time.After(time.Minute)
		if h, o := heartbeat(), commit(); h != errcode.None || o != errcode.CoordinatorNotAvailable {
			c.t.Errorf("below the minimum: heartbeat %v, commit %v", h, o)
		}
		c.awaitOffset(0)
		<-time.After(time.Minute)
		c.start(follower)
		c.awaitInSync()
		if h, o := heartbeat(), commit(); h != errcode.None || o != errcode.None {
			c.t.Errorf("afterwards: heartbeat %v, commit %v", h, o)
		}
	})
}

// TestCorruptCoordinatorLogIsNotSkipped corrupts the latest commit on the next coordinator, which
// must hand over to the third replica instead of serving the commit before it.
func TestCorruptCoordinatorLogIsNotSkipped(t *testing.T) {
	runCoordinatorTest(t, kversion.Stable(), func(c *coordinatorTest) {
		const offset, encoded = 0x4142434445464748, "ABCDEFGH"
		commitOffset(c.t, c.client(), offset)
		state := c.serving()[0].cluster.Image().Topic(ident.OffsetsTopic).Partitions[0]
		disk := c.node(state.Replicas[1]).Disk
		name := "/data/__consumer_offsets-0/00000000000000000000.log"
		content, err := env.ReadFile(disk, name, 1<<20)
		c.check(err)
		f, err := disk.Open(name)
		c.check(err)
		_, err = f.WriteAt([]byte("x"), int64(bytes.Index(content, []byte(encoded))))
		c.check(errors.Join(err, f.Close()))
		c.stop(state.Leader)
		c.awaitOffset(offset)
		if c.leader(ident.OffsetsTopic, 0) != state.Replicas[2] {
			c.t.Error("the corrupt replica is still the leader")
		}
	})
}

// TestOffsetsFollowTheirTopic moves a topic away from the coordinator's broker and then deletes it.
func TestOffsetsFollowTheirTopic(t *testing.T) {
	runCoordinatorTest(t, kversion.Stable(), func(c *coordinatorTest) {
		commitOffset(c.t, c.client(), 7)
		remote := c.others(ident.OffsetsTopic)
		var move kadm.AlterPartitionAssignmentsReq
		move.Assign("orders", 0, []int32{int32(remote[0]), int32(remote[1])})
		_, err := kadm.NewClient(c.client()).AlterPartitionAssignments(c.context(), move)
		c.check(err)
		c.awaitImages("the replica is removed", func(im *metadata.Image) bool {
			return len(im.Topic("orders").Partitions[0].Replicas) == 2
		})
		<-time.After(time.Second)
		c.awaitOffset(7)
		c.deleteTopic("orders")
		c.await("the offset has expired with its topic", func() bool {
			offsets := 0
			c.broker(c.leader(ident.OffsetsTopic, 0)).groups.Each(func(_ int32, g *group.Groups) {
				offsets += g.Count().Offsets
			})
			return offsets == 0
		})
	}, "moldau.undelete.retention.ms=10000")
}

// TestTopicIsRecreatedWithoutACoordinator checks that the offsets of the old topic are not served.
func TestTopicIsRecreatedWithoutACoordinator(t *testing.T) {
	runCoordinatorTest(t, kversion.Stable(), func(c *coordinatorTest) {
		commitOffset(c.t, c.client(), 7)
		coordinator := c.leader(ident.OffsetsTopic, 0)
		c.stop(coordinator)
		c.deleteTopic("orders")
		c.createTopic("orders", 1, 2)
		c.start(coordinator)
		c.awaitOffset(-1)
	}, "offsets.topic.replication.factor=1")
}

func TestInternalTopicsFlushForATopicOnAnotherBroker(t *testing.T) {
	runCoordinatorTest(t, kversion.Stable(), func(c *coordinatorTest) {
		expect := func(flushes bool) {
			for _, b := range c.serving() {
				for _, topic := range []string{ident.OffsetsTopic, ident.TransactionTopic} {
					if n := partition0(c.t, b, topic).Settings().FlushMessages; (n == 1) != flushes {
						c.t.Errorf("broker %d has flush.messages=%d for %s", b.config.NodeID, n, topic)
					}
				}
			}
		}
		c.createTopic("ledger", 1, 1, "flush.messages=1")
		expect(true)
		c.deleteTopic("ledger")
		expect(false)
	}, brokersUnsynced)
}
