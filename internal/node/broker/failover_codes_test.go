package broker

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// These tests check the error codes in docs/internals/contract.md, G-11a. Unless a comment says
// otherwise, they are those that Apache Kafka 4.4 returns in the same situation.

// slowSuspicion keeps a silent follower in the ISR for the length of a test.
var slowSuspicion = []string{"broker.session.timeout.ms=600000", "replica.lag.time.max.ms=600000"}

// ask sends req to a broker once, and returns the response and how long it took.
func (c *coordinatorTest) ask(id ident.BrokerID, req kmsg.Request) (kmsg.Response, time.Duration) {
	c.t.Helper()
	start := time.Now()
	resp, err := c.only(id).SeedBrokers()[0].Request(c.context(), req)
	c.check(err)
	return resp, time.Since(start)
}

// silenceFollower cuts off a broker that leads neither topic nor the quorum.
func (c *coordinatorTest) silenceFollower(topic string) {
	active := c.controller()
	c.isolate(slices.DeleteFunc(c.others(topic), func(id ident.BrokerID) bool { return id == active })[0])
}

func fetchReaders(stable bool) *kmsg.OffsetFetchRequest {
	return &kmsg.OffsetFetchRequest{
		RequireStable: stable,
		Groups:        []kmsg.OffsetFetchRequestGroup{{Group: "readers", MemberEpoch: -1}},
	}
}

func TestGroupReadsWithASilentFollower(t *testing.T) {
	runCoordinatorTest(t, kversion.V3_8_0(), func(c *coordinatorTest) {
		heartbeat, commit := c.join()
		leader := c.leader(ident.OffsetsTopic, 0)
		c.silenceFollower(ident.OffsetsTopic)
		if code := commit(); code != errcode.CoordinatorNotAvailable {
			c.t.Fatalf("OffsetCommit: %v", code)
		}
		start := time.Now()
		if code := heartbeat(); code != errcode.None { // Apache Kafka waits, and returns COORDINATOR_NOT_AVAILABLE
			c.t.Errorf("Heartbeat: %v", code)
		}
		resp, _ := c.ask(leader, kmsg.NewPtrListGroupsRequest())
		if r := resp.(*kmsg.ListGroupsResponse); r.ErrorCode != 0 || len(r.Groups) != 1 {
			c.t.Errorf("ListGroups: %+v", r)
		}
		resp, _ = c.ask(leader, &kmsg.DescribeGroupsRequest{Groups: []string{"readers"}})
		if g := resp.(*kmsg.DescribeGroupsResponse).Groups[0]; g.ErrorCode != 0 || g.State != "Stable" {
			c.t.Errorf("DescribeGroups: %+v", g)
		}
		resp, _ = c.ask(leader, fetchReaders(false))
		if g := resp.(*kmsg.OffsetFetchResponse).Groups[0]; g.ErrorCode != 0 || g.Topics[0].Partitions[0].Offset != 0 {
			c.t.Errorf("OffsetFetch: %+v", g)
		}
		if took := time.Since(start); took > time.Second {
			c.t.Errorf("the reads took %v", took)
		}
		resp, _ = c.ask(leader, fetchReaders(true))
		if code := errcode.Code(resp.(*kmsg.OffsetFetchResponse).Groups[0].ErrorCode); code != errcode.NotCoordinator {
			c.t.Errorf("OffsetFetch with require_stable: %v", code)
		}
		c.net.Heal()
		c.awaitOffset(1)
	}, slowSuspicion...)
}

func TestTransactionReadsWithASilentFollower(t *testing.T) {
	runCoordinatorTest(t, kversion.V3_8_0(), func(c *coordinatorTest) {
		leader := c.leader(ident.TransactionTopic, 0)
		c.silenceFollower(ident.TransactionTopic)
		for _, id := range []string{"copier", "new"} {
			req := kmsg.NewPtrInitProducerIDRequest()
			req.TransactionalID = &id
			req.TransactionTimeoutMillis = 1000
			resp, _ := c.ask(leader, req)
			code := errcode.Code(resp.(*kmsg.InitProducerIDResponse).ErrorCode)
			if code != errcode.CoordinatorNotAvailable {
				c.t.Fatalf("InitProducerId: %v", code)
			}
		}
		resp, took := c.ask(leader, &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{"copier", "new"}})
		states := resp.(*kmsg.DescribeTransactionsResponse).TransactionStates
		got := fmt.Sprint(states[0].State, " ", states[0].ProducerEpoch, " ", errcode.Code(states[1].ErrorCode))
		if got != "Empty 0 TRANSACTIONAL_ID_NOT_FOUND" || took > time.Second {
			c.t.Errorf("DescribeTransactions: %s after %v", got, took)
		}
		resp, took = c.ask(leader, kmsg.NewPtrListTransactionsRequest())
		r := resp.(*kmsg.ListTransactionsResponse)
		if r.ErrorCode != 0 || len(r.TransactionStates) != 1 || took > time.Second {
			c.t.Errorf("ListTransactions: %+v after %v", r, took)
		}
	}, slowSuspicion...)
}

func TestAdminRequestsOutliveTheController(t *testing.T) {
	runCoordinatorTest(t, kversion.Stable(), func(c *coordinatorTest) {
		active := c.controller()
		broker := c.only(active%3 + 1).SeedBrokers()[0]
		create := func(name string) errcode.Code {
			req := kmsg.NewPtrCreateTopicsRequest()
			req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: 1, ReplicationFactor: 1}}
			resp, err := req.RequestWith(c.context(), broker)
			c.check(err)
			return errcode.Code(resp.Topics[0].ErrorCode)
		}
		create("before") // opens the connection to the controller
		c.isolate(active)
		if code := create("during"); code != errcode.None {
			c.t.Errorf("CreateTopics: %v", code)
		}
	})
}
