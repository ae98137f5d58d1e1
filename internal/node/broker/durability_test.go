//go:build synctests

package broker

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/undelete"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/store/journal"
	"github.com/moldau/moldau/internal/store/logdir"
	"github.com/moldau/moldau/internal/testkit/machine"
)

const replayMessage = "restored records from the journal"

// cutAllPower takes all that is not synced from all nodes at once, and starts them again.
func (c *undoCluster) cutAllPower() {
	for _, id := range c.running() {
		c.powerOff(id)
	}
	c.start(c.ids()...)
	c.awaitBrokers(len(c.nodes))
}

func TestDefaultsSurviveAPowerLossOfAllNodes(t *testing.T) {
	configs := []string{"offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1"}
	withUndoCluster(t, 3, configs, func(c *undoCluster) {
		c.createTopic("t", 2, 3, "min.insync.replicas=2")
		plain, transactional := c.producer(), c.producer(kgo.TransactionalID("teller"))
		for round := range int64(3) {
			c.write(plain, 0, 0)
			c.commit(round + 1)
			c.must(transactional.BeginTransaction())
			c.write(transactional, 1, 0)
			c.must(transactional.EndTransaction(c.context(), kgo.TryCommit))
			c.cutAllPower()
			c.expectPosition(round + 1)
			c.awaitISR("t", 0, 3)
			c.awaitISR("t", 1, 3)
			if all := c.committed("t"); len(all[0])+len(all[1]) != c.written {
				t.Fatalf("%d records were written, and the topic has %v", c.written, all)
			}
			if n := c.activeController().controller.Stats().Elections.Unclean; n > 0 {
				t.Errorf("%v elections count as unclean", n)
			}
		}
		if c.countLogged(replayMessage) == 0 {
			t.Error("no record was only in a journal")
		}
	})
}

// The journal has entries from before and after each event when the power fails.
func TestJournalFollowsChangesOfALog(t *testing.T) {
	for name, event := range map[string]func(c *undoCluster){
		"move and back": func(c *undoCluster) {
			for range 2 {
				p, to := c.replicaOn(1, "t"), "/data/a"
				if p.LogDir().Path == to {
					to = "/data/b"
				}
				var moves kadm.AlterReplicaLogDirsReq
				moves.Add(to, kadm.TopicsSet{"t": {0: {}}})
				_, err := kadm.NewClient(c.client()).AlterBrokerReplicaLogDirs(c.context(), 1, moves)
				c.must(err)
				c.await("the move has ended", func() bool { return p.LogDir().Path == to && !isMoving(c.broker(1)) })
				c.write(c.producer(), 0, 0)
			}
		},
		"another topic of that name": func(c *undoCluster) {
			c.delete("t")
			c.createTopic("t", 1, 1)
		},
		"undelete": func(c *undoCluster) {
			c.delete("t")
			c.restore(undelete.Options{})
		},
		"compaction": func(c *undoCluster) {
			c.alterTopic("t", "cleanup.policy=compact", "segment.ms=1000", "min.cleanable.dirty.ratio=0")
			for range 3 {
				c.written = 0 // the keys repeat
				<-time.After(2 * time.Second)
				c.write(c.producer(), 0, 0)
			}
			<-time.After(2 * time.Second)
			if n := len(c.committed("t")[0]); n != 6 {
				c.t.Fatalf("the compaction has left %d records", n)
			}
		},
		"trim": func(c *undoCluster) { c.trim(2) },
		"no space for a checkpoint": func(c *undoCluster) {
			disk, producer := c.node(1).Disk, c.producer()
			disk.SetHook(func(op memfs.Op) error {
				if op.Kind == "create" && strings.Contains(op.Name, journal.StateName) {
					return syscall.ENOSPC
				}
				return nil
			})
			for range 30 { // more than the ring holds
				c.write(producer, 0, 0)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			configs := []string{"log.dirs=/data/a,/data/b", "log.cleaner.backoff.ms=500"}
			withUndoCluster(t, 1, configs, func(c *undoCluster) {
				c.createTopic("t", 1, 1)
				c.write(c.producer(), 0, 0)
				event(c)
				c.write(c.producer(), 0, 0)
				<-time.After(2 * time.Second) // the cleaner finishes
				want := c.committed("t")
				c.cutAllPower()
				c.expectCommitted("t", want)
				c.expectNotes(c.client())
			})
		})
	}
}

// A deposed leader has records in its journal that the cluster has replaced with others.
func TestTruncatedRecordsDoNotReturnFromTheJournal(t *testing.T) {
	withUndoCluster(t, 3, nil, func(c *undoCluster) {
		c.createTopic("t", 1, 3, "min.insync.replicas=2")
		c.produce("t", "a")
		old := c.leader("t", 0)
		lone := c.producer(kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite())
		c.must(lone.ProduceSync(c.context(), &kgo.Record{Topic: "t", Value: []byte("b")}).FirstErr())
		c.awaitISR("t", 0, 3)
		settle()
		c.isolate(old)
		c.must(lone.ProduceSync(c.context(), &kgo.Record{Topic: "t", Value: []byte("x")}).FirstErr())
		c.await("another node leads", func() bool {
			return c.broker(c.otherThan(old)[0]).cluster.Image().Topic("t").Partitions[0].Leader != old
		})
		c.net.Heal()
		settle()
		c.awaitISR("t", 0, 3)
		c.produce("t", "c")
		c.cutAllPower()
		c.awaitISR("t", 0, 3)
		for _, id := range c.ids() {
			segment, _ := c.replicaOn(id, "t").Log().Read(2, 1<<20, 3, true /* minOne */)
			batch, err := segment.Append(nil)
			segment.Release()
			if err != nil || !strings.HasSuffix(string(batch), "c\x00") {
				t.Errorf("node %d has %q at offset 2: %v", id, batch, err)
			}
		}
		c.expectNotes(c.client())
	})
}

// Open transactions survive a power loss only on the topics of that list.
func TestTopicStaysListedAsSyncedWhenOneReplicaLeaves(t *testing.T) {
	withUndoCluster(t, 3, nil, func(c *undoCluster) {
		c.createTopic("t", 6, 1)
		from := c.leader("t", 0)
		var move kadm.AlterPartitionAssignmentsReq
		move.Assign("t", 0, []int32{int32(c.otherThan(from)[0])})
		_, err := kadm.NewClient(c.client()).AlterPartitionAssignments(c.context(), move)
		c.must(err)
		c.await("the replica has left", func() bool { return c.replicaOn(from, "t") == nil })
		settle()
		b := c.broker(from)
		if !listsTopic(b, machine.DataDir+"/moldau.synced", b.cluster.Image().Topic("t").ID) {
			t.Error("the topic is no longer listed")
		}
	})
}

func TestReplicasRepairWhatADamagedJournalHeld(t *testing.T) {
	withUndoCluster(t, 3, nil, func(c *undoCluster) {
		c.createTopic("t", 1, 3, "min.insync.replicas=2")
		c.produce("t", "a", "b", "c")
		victim := c.leader("t", 0)
		for _, id := range c.ids() {
			c.powerOff(id)
		}
		c.must(c.node(victim).Disk.Remove(machine.DataDir + "/" + journal.RingName))
		c.start(c.ids()...)
		c.expectWorking("a", "b", "c")
		health, err := c.admin.Health(c.context())
		c.must(err)
		if !health.Healthy || len(health.Warnings) != 1 || !strings.Contains(health.Warnings[0], "journal") {
			t.Errorf("health: %+v", health)
		}

		disk := c.node(victim).Disk
		entries, err := disk.ReadDir(machine.DataDir)
		c.must(err)
		for _, e := range entries {
			if logdir.IsDamagedRing(e.Name()) {
				c.must(disk.Remove(machine.DataDir + "/" + e.Name()))
			}
		}
		<-time.After(15 * time.Second)
		if health, err := c.admin.Health(c.context()); err != nil || len(health.Warnings) > 0 {
			t.Errorf("after the ring was deleted: %+v, %v", health, err)
		}
	})
}

func TestAnyTwoNodesServeAfterAPowerLoss(t *testing.T) {
	withUndoCluster(t, 3, nil, func(c *undoCluster) {
		c.createTopic("t", 1, 3, "min.insync.replicas=2")
		var want []string
		for _, absent := range c.ids() {
			want = append(want, fmt.Sprint(absent))
			c.produce("t", fmt.Sprint(absent))
			others := c.otherThan(absent)
			for _, id := range c.ids() {
				c.powerOff(id)
			}
			c.start(others...)
			c.awaitISR("t", 0, 2)
			c.await("the records are committed", func() bool {
				return int(c.replicaOn(c.leader("t", 0), "t").HighWatermark()) == len(want)
			})
			c.start(absent)
			c.awaitISR("t", 0, 3)
			c.expectRecords("t", want...)
		}
	})
}

// The absent node has the only copy of the records.
func TestNodesThatCannotVouchWaitForTheThird(t *testing.T) {
	for name, isJournalLost := range map[string]bool{"journals lost": true, "topic not synced": false} {
		t.Run(name, func(t *testing.T) {
			withUndoCluster(t, 3, nil, func(c *undoCluster) {
				c.createTopic("other", 1, 3, "min.insync.replicas=2")
				configs := []string{"min.insync.replicas=2"}
				if !isJournalLost {
					configs = append(configs, unsynced)
				}
				c.createTopic("t", 1, 3, configs...)
				c.produce("t", "a", "b")
				c.kill(3)
				for _, id := range c.running() {
					c.powerOff(id)
					if isJournalLost {
						c.must(c.node(id).Disk.Remove(machine.DataDir + "/" + journal.StateName))
					}
				}
				c.start(1, 2)
				<-time.After(time.Minute)
				if p := c.broker(1).cluster.Image().Topic("t").Partitions[0]; p.Leader != ident.NoBroker {
					t.Fatalf("broker %d leads", p.Leader)
				}
				c.start(3)
				c.expectRecords("t", "a", "b")
			})
		})
	}
}

func TestDeletedJournalIsReplaced(t *testing.T) {
	for _, name := range []string{journal.RingName, journal.StateName} {
		withUndoCluster(t, 1, nil, func(c *undoCluster) {
			c.createTopic("t", 1, 1)
			c.produce("t", "a")
			c.must(c.node(1).Disk.Remove(machine.DataDir + "/" + name))
			<-time.After(15 * time.Second)
			c.produce("t", "b")
			c.cutAllPower()
			c.expectRecords("t", "a", "b")
			if c.countLogged(replayMessage) == 0 || len(c.broker(1).logs.JournalWarnings()) > 0 {
				t.Errorf("without %s, no new journal was replayed", name)
			}
		})
	}
}

func TestHealthAndDescribeNameTopicsThatOptOut(t *testing.T) {
	withUndoCluster(t, 1, nil, func(c *undoCluster) {
		c.createTopic("t", 1, 1, "flush.ms=1000")
		c.expectNotes(c.client())
		c.createTopic("clicks", 1, 1, unsynced)
		c.expectNotes(c.client(), "in 1 topic (clicks), acknowledged records are not synced")
		topics, err := kadm.NewClient(c.client()).ListTopics(c.context())
		c.must(err)
		for topic, want := range map[string]bool{"t": false, "clicks": true} {
			described, err := c.admin.DescribeTopic(c.context(), topics[topic], admin.Activity{}, false /* allConfigs */)
			if err != nil || described.Unsynced != want {
				t.Errorf("%s: %+v, %v", topic, described, err)
			}
		}
	})
}

func TestHealthNamesABrokerThatOptsOut(t *testing.T) {
	withUndoCluster(t, 3, nil, func(c *undoCluster) {
		c.configure(3, brokersUnsynced)
		c.restart(3)
		c.expectNotes(c.client(kgo.SeedBrokers(c.broker(1).Info().Bootstrap)), "on 1 broker (3), acknowledged records")
	})
}

func TestUpgradedClusterIsDurableBeforeItIsFinalized(t *testing.T) {
	withUndoCluster(t, 1, nil, func(c *undoCluster) {
		c.activeController().cluster.Change(func(*metadata.Image) []staterecord.Record {
			return []staterecord.Record{&staterecord.FeatureLevel{Name: wire.MoldauVersionFeature, Level: 1}}
		}, c.must)
		c.createTopic("t", 1, 1)
		c.restart(1)
		settle()
		c.produce("t", "a")
		c.cutAllPower()
		c.expectRecords("t", "a")
		if c.countLogged(replayMessage) == 0 {
			t.Error("the record was not in the journal")
		}
		c.expectNotes(c.client())
		c.awaitMetric("moldau_upgrade_unfinished", 1)

		rises, err := c.admin.PlanFinalization(c.context())
		c.must(err)
		c.must(c.admin.FinalizeUpgrade(c.context(), rises))
		c.awaitMetric("moldau_upgrade_unfinished", 0)
	})
}
