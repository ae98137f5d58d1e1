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
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/journal"
	"github.com/moldau/moldau/internal/testkit/machine"
)

// All machines reboot, and only one follower's disk has kept the records.
// This test covers KIP-966.
func TestLongestLogLeadsAfterClusterPowerLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.createTopic("t", 1, 3, "min.insync.replicas=2", unsynced)
		c.createTopic("synced", 1, 3, "min.insync.replicas=2") // its election is not unclean
		// Nor are those of the offsets topic.
		kadm.NewClient(c.client()).FindGroupCoordinators(c.context(), "g")
		c.awaitISR(ident.OffsetsTopic, 0, 3)
		c.produce("t", "a", "b")
		_, survivor := c.leaderAndFollower("t")
		for _, id := range c.ids() {
			c.isolate(id)
		}
		for _, id := range c.ids() {
			if id == survivor {
				c.kill(id)
				c.node(id).Reboot()
			} else {
				c.powerOff(id)
			}
		}
		c.net.Heal()
		c.start(c.ids()...)
		c.produce("t", "c")
		c.expectRecords("t", "a", "b", "c")
		c.leader("synced", 0)
		c.leader(ident.OffsetsTopic, 0)
		if n := c.activeController().controller.Stats().Elections.Unclean; n != 1 {
			t.Errorf("%d unclean elections were counted, want 1", n)
		}
	})
}

func TestReassignmentMovesRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.createTopic("t", 1, 1)
		c.produce("t", "a", "b")
		source := c.leader("t", 0)
		target := slices.DeleteFunc(c.ids(), func(id ident.BrokerID) bool { return id == source })
		var req kadm.AlterPartitionAssignmentsReq
		req.Assign("t", 0, []int32{int32(target[0]), int32(target[1])})
		resp, err := kadm.NewClient(c.client()).AlterPartitionAssignments(c.context(), req)
		if err = errors.Join(err, resp.Error()); err != nil {
			t.Fatal(err)
		}
		c.awaitImages("the reassignment is complete", func(im *metadata.Image) bool {
			return slices.Equal(im.Topic("t").Partitions[0].Replicas, target)
		})
		c.await("the source has dropped its replica", func() bool { return c.replicaOn(source, "t") == nil })
		c.produce("t", "c")
		c.expectRecords("t", "a", "b", "c")
	})
}

// A client that uses transactions before all brokers have joined does not fix the replication factor.
func TestInternalTopicGrowsWithTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.start(1)
		initProducer := func() {
			if _, _, err := c.client(kgo.TransactionalID("x")).ProducerID(c.context()); err != nil {
				t.Fatal(err)
			}
		}
		initProducer()
		for _, id := range []string{"2", "3"} {
			c.start(c.addNode("node.id="+id, "process.roles=broker",
				"controller.listener.names=CONTROLLER", "controller.quorum.voters=1@10.0.0.1:9093"))
			initProducer()
		}
		for n := range int32(3) {
			c.awaitISR(ident.TransactionTopic, n, 3)
		}
		initProducer()
	})
}

func TestCordonedBrokerGetsNoReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		admin, all := kadm.NewClient(c.client()), "*"
		resp, err := admin.AlterBrokerConfigs(c.context(), []kadm.AlterConfig{
			{Name: "cordoned.log.dirs", Value: &all},
		}, 2)
		if err != nil || resp[0].Err != nil {
			t.Fatal(resp, err)
		}
		c.awaitImages("broker 2 is cordoned", func(im *metadata.Image) bool {
			return len(im.Broker(2).CordonedLogDirs) == 1
		})
		if _, err := admin.CreateTopic(c.context(), 1, 3, nil,
			"three"); !errors.Is(err, kerr.InvalidReplicationFactor) {
			t.Errorf("creating a topic on all brokers: %v", err)
		}
		c.createTopic("two", 6, 2)
		for n, p := range c.broker(1).cluster.Image().Topic("two").Partitions {
			if p.HasReplica(2) {
				t.Errorf("partition %d is on %v", n, p.Replicas)
			}
		}
	})
}

func TestLeaderlessPartitionIsDescribed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startBrokersOnlyCluster(t)
		c.createTopic("t", 1, 2)
		leader, follower := c.leaderAndFollower("t")
		c.stop(follower)
		c.stop(leader)
		c.awaitImages("both are fenced", func(im *metadata.Image) bool {
			return im.Broker(leader).Fenced && im.Broker(follower).Fenced
		})
		client := c.client(kgo.SeedBrokers(c.node(c.running()[1]).host + ":9092"))

		topics, err := kadm.NewClient(client).ListTopics(c.context(), "t")
		if err != nil {
			t.Fatal(err)
		}
		if p := topics["t"].Partitions[0]; !errors.Is(p.Err, kerr.LeaderNotAvailable) || p.Leader != -1 ||
			len(p.OfflineReplicas) != 2 {
			t.Errorf("Metadata returned %+v", p)
		}
		req := kmsg.NewPtrDescribeTopicPartitionsRequest()
		resp, err := req.RequestWith(c.context(), client)
		if err != nil {
			t.Fatal(err)
		}
		p, last := resp.Topics[0].Partitions[0], []int32{int32(leader)}
		if p.ErrorCode != 0 || p.LeaderID != -1 || len(p.ISR) > 0 ||
			!slices.Equal(p.EligibleLeaderReplicas, last) || !slices.Equal(p.LastKnownELR, last) {
			t.Errorf("DescribeTopicPartitions returned %+v", p)
		}
	})
}

// The last in-sync replica returns with an empty disk, before the replicas that have records.
func TestEmptyDiskIsNotElected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startBrokersOnlyCluster(t)
		c.createTopic("t", 1, 3)
		c.produce("t", "a", "b")
		c.stop(2)
		c.stop(3)
		c.awaitISR("t", 0, 1)
		c.stop(4)
		c.wipe(4)
		c.start(4)
		c.start(2, 3)
		c.produce("t", "c")
		c.expectRecords("t", "a", "b", "c")
		c.awaitISR("t", 0, 3)
	})
}

// The brokers stop one by one, and the last does not return with the others.
func TestElectionStopsWaitingForAnAbsentBroker(t *testing.T) {
	const absent, eligible, behind = ident.BrokerID(2), ident.BrokerID(3), ident.BrokerID(4)
	for _, fault := range []string{"none", "older disk", "power loss", "power loss and no journal"} {
		synctest.Test(t, func(t *testing.T) {
			c := startBrokersOnlyCluster(t)
			c.createTopic("t", 1, 3, "min.insync.replicas=2")
			c.produce("t", "a")
			old := c.node(eligible).Disk.Crash(memfs.All, 0)
			c.stop(behind)
			c.produce("t", "b")
			time.Sleep(time.Second) // the follower learns the high watermark
			switch fault {
			case "power loss":
				c.powerOff(eligible)
			case "power loss and no journal":
				c.powerOff(eligible)
				if err := c.node(eligible).Disk.Remove(machine.DataDir + "/" + journal.RingName); err != nil {
					t.Fatal(err)
				}
			default:
				c.stop(eligible)
			}
			c.awaitISR("t", 0, 1)
			c.stop(absent)
			if fault == "older disk" {
				c.node(eligible).Disk = old
			}
			c.start(eligible, behind)
			expectLeaderAfter := func(d time.Duration, want bool) {
				t.Helper()
				time.Sleep(d)
				leader := c.broker(behind).cluster.Image().Topic("t").Partitions[0].Leader
				if (leader != ident.NoBroker) != want {
					t.Fatalf("%s: the leader is %d", fault, leader)
				}
			}
			expectLeaderAfter(25*time.Second, false)
			expectLeaderAfter(10*time.Second, fault != "power loss and no journal")
			c.start(absent)
			c.awaitISR("t", 0, 3)
			if fault == "older disk" {
				c.expectSetAside(absent, "t", "committed: b")
			} else {
				c.expectRecords("t", "a", "b")
				c.expectSetAside(absent, "t")
			}
			if n := c.activeController().controller.Stats().Elections.Unclean; n != 0 {
				t.Errorf("%s: %d unclean elections were counted", fault, n)
			}
		})
	}
}
