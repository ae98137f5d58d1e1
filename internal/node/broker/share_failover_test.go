package broker

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// separateCoordinator creates the topic "u", whose leader is not the share coordinator.
func (c *shareFetchTest) separateCoordinator() (leader, coordinator ident.BrokerID) {
	c.t.Helper()
	coordinator = c.leader(ident.ShareTopic, 0)
	others := c.otherThan(coordinator)
	topic := kmsg.CreateTopicsRequestTopic{Topic: "u", NumPartitions: -1, ReplicationFactor: -1}
	topic.ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{
		{Replicas: []int32{int32(others[0]), int32(others[1]), int32(coordinator)}},
	}
	req := &kmsg.CreateTopicsRequest{TimeoutMillis: 10_000, Topics: []kmsg.CreateTopicsRequestTopic{topic}}
	if resp, err := req.RequestWith(c.context(), c.client()); err != nil || resp.Topics[0].ErrorCode != 0 {
		c.t.Fatal(err, resp)
	}
	c.awaitISR("u", 0, 3)
	c.resetGroup("u", 0)
	return others[0], coordinator
}

// awaitSuccessor waits until another node serves u-0, and returns it.
func (c *shareFetchTest) awaitSuccessor(old ident.BrokerID) (leader ident.BrokerID) {
	c.t.Helper()
	c.await("another broker leads", func() bool {
		for _, id := range c.otherThan(old) {
			if c.broker(id).cluster.Image().Topic("u").Partitions[0].Leader == id {
				leader = id
				return true
			}
		}
		return false
	})
	return leader
}

func TestDeposedShareLeaderDeliversNothing(t *testing.T) {
	withShareFetch(t, 3, nil, func(c *shareFetchTest) {
		old, _ := c.separateCoordinator()
		c.produceBatch("u", 0, 200, 1)
		a := c.memberAt(old, "u", "a")
		a.expectFetch("p0 0-99 #1")
		a.expectAcknowledge(errcode.None, ackRange(0, 49, share.Accept))

		c.isolate(old)
		leader := c.awaitSuccessor(old)
		b := c.memberAt(leader, "u", "b")
		b.send(b.newFetch(time.Minute))
		b.expectResponse("p0 50-149 #1")
		a.send(a.newFetch(time.Second, ackRange(50, 99, share.Accept)))
		if got := a.receive(); strings.Contains(got, "#") || !strings.HasPrefix(got, "ack ") {
			c.t.Errorf("the deposed leader has answered %q", got)
		}

		c.net.Heal()
		c.await("the old leader follows", func() bool { return !c.replicaOn(old, "u").IsLeader() })
		c.awaitISR("u", 0, 3)
		a.send(a.newFetch(time.Second))
		resp := a.receiveResponse().(*kmsg.ShareFetchResponse)
		hint := resp.Topics[0].Partitions[0].CurrentLeader
		if ident.BrokerID(hint.LeaderID) != leader || len(resp.NodeEndpoints) != 1 {
			c.t.Errorf("the old leader names %+v at %+v, want broker %d", hint, resp.NodeEndpoints, leader)
		}
		b.expectAcknowledge(errcode.None, ackRange(50, 149, share.Accept))
	})
}

func TestUnsentShareFetchSpendsNoDelivery(t *testing.T) {
	withShareFetch(t, 3, []string{"share.coordinator.state.topic.replication.factor=1"}, func(c *shareFetchTest) {
		leader, coordinator := c.separateCoordinator()
		a, b := c.memberAt(leader, "u", "a"), c.memberAt(leader, "u", "b")
		a.expectFetch("")
		c.produceBatch("u", 0, 200, 1)
		c.kill(coordinator)
		a.send(a.newFetch(time.Second))
		b.send(b.newFetch(time.Second))
		b.disconnect()
		c.expectDuration(4*time.Second, func() { a.expectResponse("") })
		c.await("health names the cause", func() bool {
			<-time.After(time.Second)
			return strings.Contains(c.page(leader, "/healthz"), "cannot load or store their state")
		})

		c.start(coordinator)
		a.send(a.newFetch(time.Minute))
		a.expectResponse("p0 0-99 #1")
		a.expectFetch("p0 100-199 #1")
		if page := c.page(leader, "/healthz"); strings.Contains(page, "share partitions") {
			c.t.Errorf("the warning has stayed: %s", page)
		}
	})
}

func TestDeadLettersResumeWithoutAConsumer(t *testing.T) {
	withShareFetch(t, 3, nil, func(c *shareFetchTest) {
		old, _ := c.separateCoordinator()
		c.configureGroup("errors.deadletterqueue.topic.name=dlq.u", "errors.deadletterqueue.copy.record.enable=true")
		c.produce("u", "poison")
		a := c.memberAt(old, "u", "a")
		a.expectFetch("p0 0-0 #1")
		a.expectAcknowledge(errcode.None, ackRange(0, 0, share.Reject))
		c.kill(old)
		c.awaitSuccessor(old)
		c.createTopic("dlq.u", 1, 2, "errors.deadletterqueue.group.enable=true")
		c.expectRecords("dlq.u", "poison")
	})
}
