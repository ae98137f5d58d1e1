package broker

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A deposed leader with an unreplicated record misses several leader epochs (KAFKA-7164), and none of
// them has a record (KAFKA-10706).
func TestReplicaConvergesAfterMissedEmptyEpochs(t *testing.T) {
	withReplicatedTopic(t, nil, nil, func(c *replicatedTopic) {
		c.produce("t", "a")
		client := c.uncompressedClient(kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite())
		c.write(client, "k", "b")
		c.awaitIdentical()
		c.await("the record is committed", func() bool { return c.replica(c.first).HighWatermark() == 2 })
		c.isolate(c.first)
		c.write(client, "k", "unreplicated")
		c.net.Reset(c.node(c.first).host, c.node(c.second).host)
		c.net.Reset(c.node(c.first).host, c.node(c.third).host)
		c.await("another replica leads", func() bool { return c.state().Leader != c.first })
		for epoch := c.state().LeaderEpoch; c.state().LeaderEpoch < epoch+3; {
			leader := c.leader("t", 0)
			c.kill(leader)
			c.start(leader)
			c.await("both other replicas are in sync", func() bool { return len(c.state().ISR) == 2 })
		}
		if c.replica(c.first).Log().End() != 3 {
			c.t.Fatal("the deposed leader has no unreplicated record")
		}
		c.net.Heal()
		c.await("the deposed leader has truncated", func() bool { return c.replica(c.first).Log().End() == 2 })
		c.awaitIdentical()
		c.produce("t", "c")
		c.awaitIdentical()
		c.expectRecords("t", "a", "b", "c")
	})
}

// The source or the destination fails at the moment that a moved replica is promoted.
func TestKAFKA16297DirectoryFailsDuringPromotion(t *testing.T) {
	for _, sourceFails := range []bool{true, false} {
		var failing, armed atomic.Pointer[string]
		prepare := func(c *testCluster) {
			configureAll("log.dirs=/data/a,/data/b", "metadata.log.dir=/data/m")(c)
			c.node(1).Disk.SetHook(func(op memfs.Op) error {
				if op.Kind == "rename" && strings.HasSuffix(op.Name, "-future") {
					failing.Store(armed.Load())
				}
				if dir := failing.Load(); dir != nil && strings.HasPrefix(op.Name, *dir) {
					return syscall.EIO
				}
				return nil
			})
		}
		withReplicatedTopic(t, prepare, []string{"min.insync.replicas=2"}, func(c *replicatedTopic) {
			c.produce("t", "a")
			source, destination := "/data/a", "/data/b"
			if c.replica(1).LogDir().Path != source {
				source, destination = destination, source
			}
			armed.Store(map[bool]*string{true: &source, false: &destination}[sourceFails])
			var req kadm.AlterReplicaLogDirsReq
			req.Add(destination, kadm.TopicsSet{"t": {0: {}}})
			_, err := kadm.NewClient(c.client()).AlterBrokerReplicaLogDirs(c.context(), 1, req)
			c.check(err)
			c.await("the directory has failed", func() bool { return failing.Load() != nil })
			c.produce("t", "b")
			c.powerOff(1)
			c.start(1)
			c.produce("t", "c")
			c.awaitIdentical()
			c.expectRecords("t", "a", "b", "c")
		})
	}
}

func TestKAFKA17190AssignmentOfDeletedTopicIsNotRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.createTopic("t", 1, 3)
		controller := c.activeController()
		b := c.broker(c.otherThan(controller.config.NodeID)[0])
		id := b.cluster.Image().Topic("t").ID
		if _, err := kadm.NewClient(c.client()).DeleteTopic(c.context(), "t"); err != nil {
			t.Fatal(err)
		}
		<-time.After(time.Second)
		requests := &controller.server.Metrics().Request(wire.AssignReplicasToDirs).ByVersion[0]
		before, result := requests.Load(), make(chan error, 1)
		b.member.AssignDirectory(id, 0, b.logs.DirectoryIDs()[0], func(err error) { result <- err })
		<-time.After(10 * time.Second)
		if n := requests.Load() - before; n != 1 || len(result) == 0 || <-result == nil {
			t.Errorf("%d requests were sent, or the assignment was not rejected", n)
		}
	})
}
