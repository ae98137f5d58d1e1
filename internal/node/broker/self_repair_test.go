package broker

import (
	"bytes"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

const firstSegment = "/data/t-0/00000000000000000000.log"

// corrupt flips a bit of a value in the first segment of a node.
func (rt *replicatedTopic) corrupt(id ident.BrokerID, value string) {
	rt.t.Helper()
	disk := rt.node(id).Disk
	content, err := env.ReadFile(disk, firstSegment, 1<<20)
	rt.check(err)
	at := bytes.Index(content, []byte(value))
	f, err := disk.Open(firstSegment)
	rt.check(err)
	_, err = f.WriteAt([]byte{content[at] ^ 1}, int64(at))
	rt.check(errors.Join(err, f.Sync(), f.Close()))
}

// entries returns the names in a directory of a node that begin with prefix.
func (rt *replicatedTopic) entries(id ident.BrokerID, dir, prefix string) (names []string) {
	all, err := rt.node(id).Disk.ReadDir(dir)
	rt.check(err)
	for _, e := range all {
		if strings.HasPrefix(e.Name(), prefix) {
			names = append(names, e.Name())
		}
	}
	return names
}

// awaitRepaired waits until the replicas are identical and the node has deleted its damaged copy.
func (rt *replicatedTopic) awaitRepaired(id ident.BrokerID) {
	rt.t.Helper()
	rt.awaitIdentical()
	rt.await("the damaged copy is removed", func() bool {
		return slices.Equal(rt.entries(id, "/data", "t-0"), []string{"t-0"})
	})
	rt.check(rt.replica(id).Fault())
}

func TestRepairAfterRestart(t *testing.T) {
	for name, damage := range map[string]func(*replicatedTopic){
		"corrupt batch":     func(c *replicatedTopic) { c.corrupt(c.first, "one") },
		"missing segment":   func(c *replicatedTopic) { c.check(c.node(c.first).Disk.Remove(firstSegment)) },
		"missing directory": func(c *replicatedTopic) { c.check(c.node(c.first).Disk.RemoveAll("/data/t-0")) },
		"unreadable topic ID": func(c *replicatedTopic) {
			c.check(env.WriteFile(c.node(c.first).Disk, "/data/t-0", "partition.metadata", []byte("?")))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withReplicatedTopic(t, nil, nil, func(c *replicatedTopic) {
				c.produce("t", "one", "two")
				if name == "missing segment" { // only a checkpoint shows that it is missing
					c.stop(c.first)
				} else {
					c.kill(c.first)
				}
				damage(c)
				c.start(c.first)
				c.produce("t", "three")
				c.awaitRepaired(c.first)
			})
		})
	}
}

// A wrong log start offset would delete records, and the followers would adopt it.
func TestCorruptCheckpointStopsTheNode(t *testing.T) {
	withReplicatedTopic(t, nil, nil, func(c *replicatedTopic) {
		const name = "log-start-offset-checkpoint"
		c.produce("t", "one", "two")
		c.stop(c.first)
		disk := c.node(c.first).Disk
		text, err := env.ReadFile(disk, "/data/"+name, 1000)
		c.check(err)
		c.check(env.WriteFile(disk, "/data", name, bytes.Replace(text, []byte("t 0 0"), []byte("t 0 1"), 1)))
		c.expectFailure(c.first, name+": row 2: checksum mismatch")
		c.check(c.node(c.first).Disk.Remove("/data/" + name))
		c.start(c.first)
		c.awaitIdentical()
		c.expectRecords("t", "one", "two")
	})
}

// A log from which an operator has removed records differs from the other replicas.
func TestOfflineRepairIsReplaced(t *testing.T) {
	withReplicatedTopic(t, nil, nil, func(c *replicatedTopic) {
		c.produce("t", "one", "two", "three")
		c.stop(c.first)
		c.corrupt(c.first, "two")
		repairSkippingCorrupt(c.t, c.node(c.first).Disk)
		c.start(c.first)
		c.awaitRepaired(c.first)
	})
}

func TestScrubberMovesLeadership(t *testing.T) {
	withReplicatedTopic(t, nil, []string{"segment.ms=1000"}, func(c *replicatedTopic) {
		c.produce("t", "one")
		<-time.After(2 * time.Second)
		c.produce("t", "seals the first segment")
		c.stop(c.second)
		c.corrupt(c.second, "one")
		c.start(c.second) // the scrubber starts a round
		c.awaitRepaired(c.second)
		c.replica(c.first).ReportFault(errors.New("found by the scrubber"))
		c.await("the leader has changed", func() bool { return c.leader("t", 0) != c.first })
		c.awaitRepaired(c.first)
	})
}

// After a clean shutdown, only the scrubber reads the active segment.
func TestScrubberRepairsActiveSegment(t *testing.T) {
	withReplicatedTopic(t, nil, nil, func(c *replicatedTopic) {
		c.produce("t", "one", "two")
		c.stop(c.second)
		c.corrupt(c.second, "one")
		c.start(c.second)
		c.awaitRepaired(c.second)
		if found := c.broker(c.second).logs.ScrubStatus().Corruptions; len(found) > 0 {
			c.t.Errorf("findings after the repair: %v", found)
		}
	})
}

func TestFollowerFindsCorruptLeader(t *testing.T) {
	withReplicatedTopic(t, nil, nil, func(c *replicatedTopic) {
		c.stop(c.third)
		c.produce("t", "one", "two")
		c.corrupt(c.first, "one")
		c.start(c.third)
		c.awaitRepaired(c.first)
		if leader := c.leader("t", 0); leader != c.second {
			c.t.Errorf("node %d leads, want %d", leader, c.second)
		}
		c.expectRecords("t", "one", "two")
	})
}

// A fetch reads only batch headers before it responds, so it meets an unreadable value while the
// response is being sent.
func TestUnreadableRecordsMoveLeadership(t *testing.T) {
	withReplicatedTopic(t, nil, nil, func(c *replicatedTopic) {
		large := strings.Repeat("x", 500<<10) // longer than a header read, even when compressed
		c.produce("t", large)
		f, err := c.node(c.first).Disk.Open(firstSegment)
		c.check(err)
		size, err := f.Size()
		c.check(errors.Join(err, f.Truncate(size-1), f.Close()))
		c.expectRecords("t", large)
		c.awaitRepaired(c.first)
	})
}

func TestLastCopyIsNotDiscarded(t *testing.T) {
	withReplicatedTopic(t, nil, []string{"min.insync.replicas=1"}, func(c *replicatedTopic) {
		c.produce("t", "one")
		for _, id := range []ident.BrokerID{c.second, c.third} {
			c.broker(id).fetchers.Stop()
		}
		c.produce("t", "two", "three") // completes once the followers have left the ISR
		c.corrupt(c.first, "two")
		for _, id := range []ident.BrokerID{c.second, c.third} {
			c.stop(id)
			c.start(id)
		}
		p := c.replica(c.first)
		c.await("the leader knows of the corruption", func() bool { return p.Fault() != nil })
		<-time.After(10 * time.Second)
		if state := c.state(); state.Leader != c.first || len(state.ISR) != 1 || p.IsGone() || p.Log().End() != 3 {
			c.t.Errorf("the only complete replica was given up: %+v", state)
		}
		if end := c.replica(c.second).Log().End(); end != 1 {
			c.t.Errorf("a follower has copied the corrupt batch: it ends at offset %d", end)
		}
	})
}

func TestRepairAfterDiskFailure(t *testing.T) {
	var hook atomic.Pointer[func(ident.BrokerID, memfs.Op) error]
	prepare := func(c *testCluster) {
		configureAll("log.dirs=/data,/extra")(c)
		hookDisks(&hook)(c)
	}
	withReplicatedTopic(t, prepare, nil, func(c *replicatedTopic) {
		c.produce("t", "one")
		b, p := c.broker(c.first), c.replica(c.first)
		c.await("the replica is in /extra", func() bool {
			return b.logs.MoveReplica(p, "/extra") == errcode.None && !isMoving(b)
		})
		broken := func(id ident.BrokerID, op memfs.Op) error {
			if id == c.first && strings.HasPrefix(op.Name, "/extra") {
				return syscall.EIO
			}
			return nil
		}
		hook.Store(&broken)
		c.produce("t", "two")
		c.awaitIdentical()
		if dir := c.replica(c.first).LogDir().Path; dir != "/data" {
			c.t.Fatalf("the replica is in %s", dir)
		}

		// The disk returns with an outdated copy, and is listed first.
		c.stop(c.first)
		hook.Store(nil)
		c.node(c.first).config = append(c.node(c.first).config, "log.dirs=/extra,/data", "metadata.log.dir=/data")
		c.start(c.first)
		if log := c.replica(c.first).Log(); filepath.Dir(log.Dir()) != "/data" {
			c.t.Errorf("the broker uses the outdated copy %s", log.Dir())
		}
		c.awaitIdentical()
		c.await("the outdated copy is removed", func() bool { return len(c.entries(c.first, "/extra", "t-0")) == 0 })
	})
}

func TestRepairAfterDiskReplacement(t *testing.T) {
	withReplicatedTopic(t, configureAll("log.dirs=/data,/extra"), nil, func(c *replicatedTopic) {
		c.produce("t", "one")
		b, p := c.broker(c.first), c.replica(c.first)
		c.await("the replica is in /extra", func() bool {
			return b.logs.MoveReplica(p, "/extra") == errcode.None && !isMoving(b)
		})
		c.await("the move is recorded", func() bool {
			return c.state().Directory(c.first) == b.logs.DirectoryID(p) && !listsMoves(c, c.first)
		})
		c.stop(c.first)
		c.check(c.node(c.first).Disk.RemoveAll("/extra"))
		c.start(c.first)
		c.awaitIdentical()
	})
}

// An unmounted volume leaves an empty directory behind, which must not receive the new copy.
func TestRepairAvoidsVanishedDirectory(t *testing.T) {
	withReplicatedTopic(t, configureAll("log.dirs=/data,/extra"), []string{"segment.ms=1000"},
		func(c *replicatedTopic) {
			c.produce("t", "one")
			b := c.broker(c.first)
			p := c.replica(c.first)
			disk := c.node(c.first).Disk
			c.await("the replica is in /extra", func() bool {
				return b.logs.MoveReplica(p, "/extra") == errcode.None && !isMoving(b)
			})
			c.await("the move is recorded", func() bool {
				return c.state().Directory(c.first) == b.logs.DirectoryID(p) && !listsMoves(c, c.first)
			})
			c.check(errors.Join(disk.RemoveAll("/extra"), disk.MkdirAll("/extra")))
			<-time.After(2 * time.Second)
			c.produce("t", "needs a new segment")
			c.await("the replica is in /data", func() bool { return len(c.entries(c.first, "/data", "t-0")) > 0 })
			c.awaitIdentical()
			c.kill(c.first)
			c.start(c.first)
			c.awaitIdentical()
		})
}

// listsMoves reports whether /data of a node still records a move of the topic.
func listsMoves(c *replicatedTopic, id ident.BrokerID) bool {
	return listsTopic(c.broker(id), "/data/moldau.moves", c.replica(id).ID)
}

func TestReplicasDeletedDuringDowntimeAreRemoved(t *testing.T) {
	withReplicatedTopic(t, nil, nil, func(c *replicatedTopic) {
		c.createTopic("gone", 1, 3)
		c.createTopic("again", 1, 3)
		for _, topic := range []string{"t", "gone", "again"} {
			c.produce(topic, "one")
		}
		c.stop(c.third)
		admin := kadm.NewClient(c.client())
		_, err := admin.DeleteTopics(c.context(), "gone", "again")
		c.check(err)
		var move kadm.AlterPartitionAssignmentsReq
		move.Assign("t", 0, []int32{int32(c.first), int32(c.second)})
		_, err = admin.AlterPartitionAssignments(c.context(), move)
		c.check(err)
		c.await("the reassignment is complete", func() bool { return len(c.state().Replicas) == 2 })
		create := kmsg.NewPtrCreateTopicsRequest()
		create.Topics = []kmsg.CreateTopicsRequestTopic{{
			Topic:             "again",
			NumPartitions:     -1,
			ReplicationFactor: -1,
			ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{1, 2, 3}}},
		}}
		_, err = create.RequestWith(c.context(), c.client())
		c.check(err)
		c.start(c.third)
		c.await("the replicas are removed", func() bool {
			return len(slices.Concat(c.entries(c.third, "/data", "t-0"),
				c.entries(c.third, "/data", "gone"), c.entries(c.third, "/data", "again"))) == 0
		})
		c.produce("again", "new")
		c.awaitISR("again", 0, 3)
		c.expectRecords("again", "new")
	})
}
