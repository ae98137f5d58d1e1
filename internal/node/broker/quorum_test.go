package broker

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// ask sends a request to one node, as a client of its first listener would.
func (c *testCluster) ask(id ident.BrokerID, req kmsg.Request) kmsg.Response {
	c.t.Helper()
	client := c.client()
	defer client.Close()
	resp, err := client.Broker(int(id)).Request(c.context(), req)
	if err != nil {
		c.t.Fatal(err)
	}
	return resp
}

// describeQuorum returns the voters, the observers and the voters' endpoints that a node reports.
func (c *testCluster) describeQuorum(id ident.BrokerID) string {
	c.t.Helper()
	req := kmsg.NewPtrDescribeQuorumRequest()
	req.Topics = []kmsg.DescribeQuorumRequestTopic{
		{Topic: ident.MetadataTopic, Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1)},
	}
	resp := c.ask(id, req).(*kmsg.DescribeQuorumResponse)
	p := resp.Topics[0].Partitions[0]
	var parts []string
	for i, r := range slices.Concat(p.CurrentVoters, p.Observers) {
		if r.LogEndOffset != p.HighWatermark || r.LastCaughtUpTimestamp <= 0 || p.LeaderID != int32(c.controller()) {
			c.t.Errorf("leader %d with high watermark %d reports %+v", p.LeaderID, p.HighWatermark, r)
		}
		part := fmt.Sprint("observer ", r.ReplicaID)
		if i < len(p.CurrentVoters) {
			l := resp.Nodes[i].Listeners[0]
			part = fmt.Sprintf("%d@%s://%s:%d", r.ReplicaID, l.Name, l.Host, l.Port)
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, ", ")
}

func TestVoterRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 2)
		const seeds = "controller.quorum.bootstrap.servers=10.0.0.1:9093"
		c.start(c.addNode("node.id=3", seeds, "controller.listener.names=CONTROLLER",
			"controller.quorum.auto.join.enable=false",
			"listeners=PLAINTEXT://10.0.0.3:9092,CONTROLLER://10.0.0.3:9093"))
		c.start(c.addNode("node.id=4", seeds, "controller.listener.names=CONTROLLER", "process.roles=broker"))
		expect := func(want string) {
			t.Helper()
			settle()
			if got := c.describeQuorum(4); got != want {
				t.Fatalf("the quorum is %q, want %q", got, want)
			}
		}
		expect("1@CONTROLLER://10.0.0.1:9093, 2@CONTROLLER://10.0.0.2:9093, observer 3, observer 4")

		directory := func(id ident.BrokerID) ident.DirectoryID {
			status, self := c.broker(id).cluster.Quorum(), ident.DirectoryID{}
			for _, v := range slices.Concat(status.Voters, c.activeController().cluster.Raft().Observers()) {
				if v.ID == id {
					self = v.Directory
				}
			}
			return self
		}
		add := func(id int32, dir ident.DirectoryID, cluster *string) errcode.Code {
			req := &kmsg.AddRaftVoterRequest{
				ClusterID:        cluster,
				TimeoutMillis:    5000,
				VoterID:          id,
				VoterDirectoryID: dir,
			}
			return errcode.Code(c.ask(4, req).(*kmsg.AddRaftVoterResponse).ErrorCode)
		}
		remove := func(id int32, dir ident.DirectoryID) errcode.Code {
			req := &kmsg.RemoveRaftVoterRequest{VoterID: id, VoterDirectoryID: dir}
			return errcode.Code(c.ask(4, req).(*kmsg.RemoveRaftVoterResponse).ErrorCode)
		}
		for i, step := range []struct{ got, want errcode.Code }{
			{add(3, directory(3), new("other")), errcode.InconsistentClusterID},
			{add(3, ident.DirectoryID{}, nil), errcode.InvalidRequest},
			{add(4, directory(4), nil), errcode.InvalidRequest}, // not a controller
			{add(2, directory(3), nil), errcode.DuplicateVoter},
			{add(5, ident.DirectoryID{5}, nil), errcode.RequestTimedOut}, // not running
			{remove(3, directory(3)), errcode.VoterNotFound},
			{remove(1, directory(2)), errcode.VoterNotFound},
			{add(3, directory(3), nil), errcode.None},
			{remove(1, directory(1)), errcode.None},
			{remove(2, directory(2)), errcode.None},
			{remove(3, directory(3)), errcode.InvalidRequest}, // the last voter
		} {
			if step.got != step.want {
				t.Errorf("request %d returned %s, want %s", i, step.got, step.want)
			}
		}
		expect("3@CONTROLLER://10.0.0.3:9093, observer 1, observer 2, observer 4")
		c.createTopic("t", 1, 4)
	})
}

// Tools that bootstrap from a controller send their requests to the node that this response names.
func TestDescribeClusterNamesTheActiveController(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for _, id := range c.ids() {
			req := &kmsg.DescribeClusterRequest{Version: 2, EndpointType: 2}
			raw, err := c.broker(1).controllerPool.Request(ctx, c.node(id).host+":9093", id, req)
			if err != nil {
				t.Fatal(err)
			}
			resp := raw.(*kmsg.DescribeClusterResponse)
			if resp.ControllerID != int32(c.controller()) || len(resp.Brokers) != 3 ||
				resp.Brokers[2].Host != "10.0.0.3" || resp.Brokers[2].Port != 9093 {
				t.Errorf("node %d responds with %+v", id, resp)
			}
		}
	})
}
