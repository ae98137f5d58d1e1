package broker

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moldau/moldau/internal/proto/ident"
)

const bootstrapServers = "controller.quorum.bootstrap.servers=10.0.0.1:9093,10.0.0.2:9093,10.0.0.3:9093"

// forEachTopology runs test on each way to configure a quorum. The voters are the nodes from 1 on,
// and the topic t has a replica on three brokers and the record "a".
func forEachTopology(t *testing.T, test func(c *testCluster, voters []ident.BrokerID)) {
	for _, topology := range []struct {
		name   string
		voters int
		start  func(t *testing.T) *testCluster
	}{
		{"voter list", 3, func(t *testing.T) *testCluster { return startCluster(t, 3) }},
		{"five voters", 5, func(t *testing.T) *testCluster { return startCluster(t, 5) }},
		{"bootstrap servers", 3, func(t *testing.T) *testCluster {
			return startCluster(t, 3, "controller.quorum.voters=", bootstrapServers)
		}},
		{"grown", 3, startGrownCluster},
		{"dedicated controllers", 3, startDedicatedControllers},
	} {
		t.Run(topology.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := topology.start(t)
				voters := c.ids()[:topology.voters]
				c.awaitVoters(voters...)
				c.createTopic("t", 1, 3, "min.insync.replicas=2")
				c.produce("t", "a")
				settle()
				test(c, voters)
			})
		})
	}
}

func startGrownCluster(t *testing.T) *testCluster {
	c := newCluster(t, 0)
	c.start(c.addNode())
	c.start(c.addNode(joinNode1))
	c.start(c.addNode(joinNode1))
	for _, id := range c.ids() {
		c.configure(id, "moldau.join=10.0.0.1:9092,10.0.0.2:9092,10.0.0.3:9092", fmt.Sprint("node.id=", id))
	}
	return c
}

func startDedicatedControllers(t *testing.T) *testCluster {
	c := newCluster(t, 3, "process.roles=controller")
	for _, id := range c.ids() {
		c.configure(id, fmt.Sprintf("listeners=CONTROLLER://10.0.0.%d:9093", id))
	}
	for id := 4; id <= 6; id++ {
		c.addNode(fmt.Sprint("node.id=", id), "process.roles=broker",
			"controller.listener.names=CONTROLLER", bootstrapServers)
	}
	c.start(c.ids()...)
	c.awaitBrokers(3)
	return c
}

// configure changes a node's configuration for its next start.
func (c *testCluster) configure(id ident.BrokerID, settings ...string) {
	c.node(id).config = append(c.node(id).config, settings...)
}

// expectPage waits until a node's status page contains want.
func (c *testCluster) expectPage(id ident.BrokerID, path, want string) {
	c.t.Helper()
	c.await(fmt.Sprintf("%s of node %d contains %q", path, id, want), func() bool {
		return strings.Contains(c.page(id, path), want)
	})
}

// removeVoter removes a voter as an operator does.
func (c *testCluster) removeVoter(b *Broker) {
	c.t.Helper()
	if err := c.activeController().cluster.RemoveVoter(c.context(), b.place.Self); err != nil {
		c.t.Fatal(err)
	}
}

// lastFollower returns the last of voters that is not the active controller.
func (c *testCluster) lastFollower(voters []ident.BrokerID) ident.BrokerID {
	last := voters[len(voters)-1]
	if c.controller() == last {
		return last - 1
	}
	return last
}

func TestVoterReturnsWithItsVolume(t *testing.T) {
	forEachTopology(t, func(c *testCluster, voters []ident.BrokerID) {
		c.stop(3)
		volume := c.node(3).Disk
		c.wipe(3)
		c.start(3)
		c.awaitVoters(voters...)
		c.awaitISR("t", 0, 3)
		c.produce("t", "b")

		c.stop(3)
		c.node(3).Disk = volume
		c.start(3)
		c.expectPage(3, "/healthz", "this node should be a voter")
		c.awaitVoters(voters...)
		c.awaitISR("t", 0, 3)
		settle()
		c.expectPage(c.controller(), "/metrics", fmt.Sprintf("moldau_quorum_failures_tolerated %d\n", len(voters)/2))

		c.kill(1)
		c.createTopic("needs-the-quorum", 1, 1)
		c.produce("t", "c")
		c.expectRecords("t", "a", "b", "c")
	})
}

// The volume has the only replica of some partitions.
func TestSoleReplicasReturnWithTheVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.createTopic("t", 1, 1)
		c.produce("t", "a")
		owner := c.leader("t", 0)
		c.stop(owner)
		volume := c.node(owner).Disk
		c.wipe(owner)
		c.start(owner)
		settle()
		c.stop(owner)
		c.node(owner).Disk = volume
		c.start(owner)
		c.produce("t", "b")
		c.expectRecords("t", "a", "b")
	})
}

// The node fails after its old disk was removed from the voters, and before the new one was added.
func TestInterruptedReplacement(t *testing.T) {
	if testing.Short() {
		t.Skip("replaces a voter in many clusters")
	}
	for _, disk := range []string{"first", "third"} {
		t.Run(disk, func(t *testing.T) {
			forEachTopology(t, func(c *testCluster, voters []ident.BrokerID) {
				id := c.lastFollower(voters)
				c.kill(id)
				first := c.node(id).Disk
				c.wipe(id)
				c.launch(id)
				c.await("the old disk is removed", func() bool {
					return len(c.activeController().cluster.Quorum().Voters) < len(voters)
				})
				c.kill(id)
				settle()
				c.expectPage(c.controller(), "/healthz", fmt.Sprintf("node %d should be a voter", id))
				gauge := fmt.Sprintf("moldau_quorum_failures_tolerated %d\n", len(voters)/2-1)
				c.expectPage(c.controller(), "/metrics", gauge)

				c.wipe(id)
				if disk == "first" {
					c.node(id).Disk = first
				}
				c.start(id)
				c.awaitVoters(voters...)
			})
		})
	}
}

func TestRemovedVoterKeepsItsDiskAndStaysRemoved(t *testing.T) {
	forEachTopology(t, func(c *testCluster, voters []ident.BrokerID) {
		id := c.lastFollower(voters)
		c.removeVoter(c.broker(id))
		c.stop(id)
		c.start(id)
		settle()
		c.awaitVoters(slices.DeleteFunc(voters, func(v ident.BrokerID) bool { return v == id })...)
		if len(c.broker(id).config.Quorum.Join) == 0 {
			c.expectPage(id, "/healthz", "moldau cluster add-voter")
		}
	})
}

func TestNewNodeReusesTheIDOfARemovedVoter(t *testing.T) {
	forEachTopology(t, func(c *testCluster, voters []ident.BrokerID) {
		last := voters[len(voters)-1]
		failed := c.broker(last)
		c.kill(last)
		settle()
		c.removeVoter(failed)
		c.wipe(last)
		c.start(last)
		c.awaitVoters(voters...)
	})
}

// Both disks of a controller run at once, on two machines.
func TestTwoProcessesWithOneIDDoNotTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startDedicatedControllers(t)
		twin := c.addNode(c.node(3).config...)
		c.configure(twin, "listeners=CONTROLLER://10.0.0.7:9093", "moldau.http.listener=10.0.0.7:9644",
			"controller.quorum.voters=", bootstrapServers, "controller.quorum.auto.join.enable=true")
		c.kill(3)
		c.start(twin)
		c.awaitVoters(1, 2, twin)
		c.start(3)
		for range 4 {
			settle()
			c.expectPage(3, "/healthz", "unless another process runs with node.id=3")
		}
		if n := strings.Count(c.node(1).log.String(), "metadata quorum voters changed"); n != 2 {
			t.Errorf("the voters changed %d times", n)
		}
		c.kill(twin)
		c.awaitVoters(1, 2, 3)
	})
}

func TestBrokerIsReconfiguredAsAVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.start(c.addNode("node.id=4", "process.roles=broker", "controller.listener.names=CONTROLLER",
			bootstrapServers))
		c.stop(4)
		c.configure(4, "process.roles=broker,controller",
			"listeners=PLAINTEXT://10.0.0.4:9092,CONTROLLER://10.0.0.4:9093",
			bootstrapServers+",10.0.0.4:9093")
		c.start(4)
		c.awaitVoters(1, 2, 3, 4)
	})
}

// All nodes get the change at once, so none could fetch the metadata from another.
func TestMetadataLogIsFoundWhereItIs(t *testing.T) {
	for _, change := range []string{"log.dirs=/more,/data", "log.dirs=/new,/data,/more", "metadata.log.dir=/metadata"} {
		t.Run(change, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3, "log.dirs=/data,/more")
				c.createTopic("t", 1, 3)
				c.produce("t", "a")
				for _, id := range c.ids() {
					c.kill(id)
					c.configure(id, change)
				}
				c.start(1, 2, 3)
				c.awaitVoters(1, 2, 3)
				c.expectRecords("t", "a")
			})
		})
	}
}

func TestMetadataLogDirChangesAndChangesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, "metadata.log.dir=/first")
		c.createTopic("t", 1, 3)
		for _, dir := range []string{"/second", "/first", "/second"} {
			c.stop(3)
			c.configure(3, "metadata.log.dir="+dir)
			c.start(3)
			c.awaitVoters(1, 2, 3)
			c.awaitISR("t", 0, 3)
		}
	})
}
