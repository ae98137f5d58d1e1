package broker

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/logdir"
	"github.com/moldau/moldau/internal/testkit/onebatch"
)

// replicatedTopic is a topic named "t" with one partition, in a cluster of three nodes.
type replicatedTopic struct {
	*testCluster
	first, second, third ident.BrokerID // the replicas; the first leads at the start
}

// withReplicatedTopic runs test in virtual time. prepare, if not nil, runs before the nodes start.
func withReplicatedTopic(t *testing.T, prepare func(*testCluster), configs []string, test func(*replicatedTopic)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, "auto.leader.rebalance.enable=false")
		if prepare != nil {
			prepare(c)
		}
		c.start(c.ids()...)
		c.awaitBrokers(3)
		c.createTopic("t", 1, 3, configs...)
		ids := c.broker(1).cluster.Image().Topic("t").Partitions[0].Replicas
		test(&replicatedTopic{c, ids[0], ids[1], ids[2]})
	})
}

// configureAll returns a prepare function that adds broker configs to every node.
func configureAll(configs ...string) func(*testCluster) {
	return func(c *testCluster) {
		for _, n := range c.nodes {
			n.config = append(n.config, configs...)
		}
	}
}

// replica returns the partition on a node.
func (rt *replicatedTopic) replica(id ident.BrokerID) *partition.Partition {
	return partition0(rt.t, rt.broker(id), "t")
}

// state returns the partition as the active controller knows it.
func (rt *replicatedTopic) state() *metadata.Partition {
	return rt.activeController().cluster.Image().Topic("t").Partitions[0]
}

// batches returns the committed batches of a replica, or nil if they are unreadable.
func (rt *replicatedTopic) batches(id ident.BrokerID) (all []byte) {
	p := rt.replica(id)
	log := p.Log()
	if log == nil {
		return nil
	}
	for at, end := log.Start(), p.HighWatermark(); at < end; {
		r, err := log.Read(at, 1<<20, end, true)
		if err == nil {
			all, err = r.Append(all)
			r.Release()
		}
		at = r.Next
		if err != nil {
			return nil
		}
	}
	return all
}

// awaitIdentical waits until all replicas are in sync and have the same batches.
func (rt *replicatedTopic) awaitIdentical() {
	rt.t.Helper()
	rt.await("the replicas are in sync and identical", func() bool {
		want := rt.batches(1)
		return len(rt.state().ISR) == 3 && want != nil && bytes.Equal(rt.batches(2), want) &&
			bytes.Equal(rt.batches(3), want)
	})
}

// write produces a record with a key, and a tombstone if value is empty. It returns the offset.
func (rt *replicatedTopic) write(client *kgo.Client, key, value string) moldau.Offset {
	rt.t.Helper()
	r := &kgo.Record{Topic: "t", Key: []byte(key)}
	if value != "" {
		r.Value = []byte(value)
	}
	if err := client.ProduceSync(rt.context(), r).FirstErr(); err != nil {
		rt.t.Fatal(err)
	}
	return moldau.Offset(r.Offset)
}

// uncompressedClient returns a client whose values can be found in the batches.
func (rt *replicatedTopic) uncompressedClient(opts ...kgo.Opt) *kgo.Client {
	return rt.client(append(opts, kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(0))...)
}

func (rt *replicatedTopic) check(err error) {
	rt.t.Helper()
	if err != nil {
		rt.t.Fatal(err)
	}
}

func TestFollowersTrackTransactions(t *testing.T) {
	withReplicatedTopic(t, nil, nil, func(c *replicatedTopic) {
		c.produce("t", "plain")
		client := c.client(kgo.TransactionalID("a"))
		c.check(client.BeginTransaction())
		c.write(client, "k", "open")
		c.awaitIdentical()
		if p := c.replica(c.second); p.HighWatermark() != 2 || p.LastStableOffset() != 1 {
			c.t.Fatalf("follower has high watermark %d and last stable offset %d, want 2 and 1",
				p.HighWatermark(), p.LastStableOffset())
		}
		c.kill(c.first)
		c.check(client.EndTransaction(c.context(), kgo.TryAbort))
		for _, id := range c.running() {
			c.await("the marker is stable", func() bool { return c.replica(id).LastStableOffset() >= 3 })
			aborted, err := c.replica(id).Log().AbortedIn(0, 3)
			if err != nil || len(aborted) != 1 || aborted[0].First != 1 {
				c.t.Errorf("node %d has the aborted transactions %v, %v", id, aborted, err)
			}
		}
	})
}

func TestDeposedLeaderTruncates(t *testing.T) {
	withReplicatedTopic(t, nil, nil, func(c *replicatedTopic) {
		c.produce("t", "a")
		client := c.client(kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite())
		c.write(client, "k", "b") // opens the connection to the leader
		c.expectRecords("t", "a", "b")
		c.isolate(c.first)
		c.write(client, "k", "unreplicated")
		c.check(c.replica(c.first).Flush())
		c.broker(c.first).logs.CheckpointRecoveryPoints()
		c.kill(c.first)
		c.produce("t", "c", "d")
		c.net.Heal() // only now, because it delivers the responses that were in flight
		c.start(c.first)
		c.awaitIdentical()
		c.expectRecords("t", "a", "b", "c", "d")
		if stats := c.broker(c.first).fetchers.Stats(); stats.Truncations != 1 || stats.Restarts != 0 {
			c.t.Errorf("got %+v, want one truncation", stats)
		}
	})
}

// A new partition, its first write and every synced write interrupt a long poll. Partitions that
// are never written have no files on any replica.
func TestFollowersDoNotWaitForLongPolls(t *testing.T) {
	withReplicatedTopic(t, configureAll("replica.fetch.wait.max.ms=10000"), nil, func(c *replicatedTopic) {
		c.createTopic("idle", 6, 3)
		c.produce("t", "obtains a producer ID")
		<-time.After(time.Second) // every fetcher is now in a long poll
		start := time.Now()
		c.createTopic("synced", 1, 3, "flush.messages=1")
		c.produce("synced", "a", "b", "c")
		if took := time.Since(start); took > 3*time.Second {
			c.t.Errorf("the writes took %v", took)
		}
		for _, b := range c.serving() {
			if log := partition0(c.t, b, "synced").Log(); log.Durable() != 3 {
				c.t.Errorf("node %d has synced up to offset %d of 3", b.config.NodeID, log.Durable())
			}
			if !partition0(c.t, b, "idle").Log().NeedsCreate() {
				c.t.Errorf("node %d has files for an idle partition", b.config.NodeID)
			}
		}
	})
}

// hookDisks returns a prepare function after which the stored function sees every file operation.
func hookDisks(hook *atomic.Pointer[func(ident.BrokerID, memfs.Op) error]) func(*testCluster) {
	return func(c *testCluster) {
		for _, id := range c.ids() {
			c.node(id).Disk.SetHook(func(op memfs.Op) error {
				if fn := hook.Load(); fn != nil {
					return (*fn)(id, op)
				}
				return nil
			})
		}
	}
}

func TestFollowerPausesOnFullDisk(t *testing.T) {
	var hook atomic.Pointer[func(ident.BrokerID, memfs.Op) error]
	withReplicatedTopic(t, hookDisks(&hook), nil, func(c *replicatedTopic) {
		c.produce("t", "a")
		full := func(id ident.BrokerID, op memfs.Op) error {
			if id == c.third && op.Kind == "write" && strings.HasPrefix(op.Name, "/data/t-0/") {
				return syscall.ENOSPC
			}
			return nil
		}
		hook.Store(&full)
		c.write(c.client(kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite()), "k", "b")
		c.createTopic("other", 1, 3)
		c.produce("other", "is not held up")
		c.awaitISR("t", 0, 2)
		if p := c.replica(c.third); !p.Online() || p.Log().End() != 1 {
			c.t.Fatalf("the follower did not pause: %v", p.Failure())
		}
		var before kadm.Offsets
		before.AddOffset("t", 0, 1, -1)
		deleted, err := kadm.NewClient(c.client()).DeleteRecords(c.context(), before) // frees space
		c.check(errors.Join(err, deleted.Error()))
		hook.Store(nil)
		c.awaitIdentical()
	})
}

func TestWritesContinueWithoutAFullDisk(t *testing.T) {
	const capacity = 16 << 20
	prepare := func(c *testCluster) {
		for _, n := range c.nodes {
			n.Disk.Capacity = capacity
		}
	}
	withReplicatedTopic(t, prepare, []string{"min.insync.replicas=1"}, func(c *replicatedTopic) {
		fill := func(id ident.BrokerID) {
			c.check(env.WriteFile(c.node(id).Disk, "/data", "filler", make([]byte, capacity*15/16)))
			c.await("the disk is full", func() bool {
				return c.replica(id).LogDir().Space().Level == partition.SpaceFull
			})
		}
		c.produce("t", "a")
		start := time.Now()
		fill(c.first)
		c.produce("t", "b")
		fill(c.third)
		c.produce("t", "c")
		c.awaitISR("t", 0, 1)
		state, took := c.state(), time.Since(start)
		if !slices.Equal(state.ISR, []ident.BrokerID{c.second}) || took > 15*time.Second {
			c.t.Errorf("the writes took %v, and the partition is %+v", took, state)
		}
		c.check(errors.Join(c.node(c.first).Disk.Remove("/data/filler"), c.node(c.third).Disk.Remove("/data/filler")))
		c.awaitIdentical()
		c.expectRecords("t", "a", "b", "c")
	})
}

func TestFollowerRestartsAtLogStart(t *testing.T) {
	withReplicatedTopic(t, nil, nil, func(c *replicatedTopic) {
		c.produce("t", "a")
		c.stop(c.third)
		var records []*kgo.Record
		for range 5 { // one batch, so that the new log start offset lies inside it
			records = append(records, &kgo.Record{Topic: "t", Value: []byte("b")})
		}
		c.check(onebatch.Produce(c.context(), c.client(onebatch.Options()...), records...))
		var before kadm.Offsets
		before.AddOffset("t", 0, 3, -1)
		deleted, err := kadm.NewClient(c.client()).DeleteRecords(c.context(), before)
		c.check(err)
		c.check(deleted.Error())
		c.powerOff(c.second)
		starts, err := logdir.ReadOffsets(c.node(c.second).Disk, "/data", logdir.LogStarts)
		if err != nil || starts[moldau.TopicPartition{Topic: "t"}] != 3 {
			c.t.Errorf("a follower has the durable log start offsets %v, want 3: %v", starts, err)
		}
		c.start(c.second, c.third)
		c.awaitIdentical()
		if log := c.replica(c.third).Log(); log.Start() != 3 || log.End() != 6 {
			c.t.Errorf("the follower has the offsets %d to %d, want 3 to 6", log.Start(), log.End())
		}
	})
}

func TestAbsentFollowerDoesNotKeepDeletedRecords(t *testing.T) {
	configs := compactionConfigs("delete.retention.ms=1000")
	withReplicatedTopic(t, configureAll("log.cleaner.backoff.ms=500"), configs, func(c *replicatedTopic) {
		client, txn := c.uncompressedClient(), c.uncompressedClient(kgo.TransactionalID("a"))
		c.write(client, "deleted", "deleted value")
		c.write(client, "kept", "kept value")
		c.check(txn.BeginTransaction())
		c.write(txn, "aborted", "aborted value")
		c.awaitIdentical()
		c.stop(c.third)
		c.check(txn.EndTransaction(c.context(), kgo.TryAbort))
		// The marker follows the response, so the tombstone may come before or after it.
		tombstone := c.write(client, "deleted", "")
		c.stop(c.first) // the new leader has never seen the absent follower
		c.start(c.first)
		c.compactAway(client, "deleted", c.first, c.second)
		c.start(c.third)
		c.awaitISR("t", 0, 3)
		p, got := c.replica(c.third), c.batches(c.third)
		if bytes.Contains(got, []byte("deleted")) || bytes.Contains(got, []byte("aborted")) ||
			!bytes.Contains(got, []byte("kept value")) {
			c.t.Errorf("the follower has the batches %q", got)
		}
		if p.LastStableOffset() != p.HighWatermark() {
			c.t.Errorf("the follower has an open transaction at offset %d", p.LastStableOffset())
		}
		c.stop(c.third)
		c.start(c.third)
		c.awaitISR("t", 0, 3)
		if removed := c.replica(c.third).Log().RemovedTombstones(); removed.End != tombstone+1 || removed.KnownFrom > 0 {
			c.t.Errorf("the copy reports the removed tombstones %+v, want only offset %d", removed, tombstone)
		}
	})
}

// compactionConfigs returns the configs of a topic that is compacted after every second.
func compactionConfigs(extra ...string) []string {
	return append(extra, "cleanup.policy=compact", "segment.ms=1000", "min.cleanable.dirty.ratio=0")
}

// compactAway writes to the topic until the nodes have no record that contains text.
func (rt *replicatedTopic) compactAway(client *kgo.Client, text string, ids ...ident.BrokerID) {
	rt.t.Helper()
	contains := func(id ident.BrokerID) bool { return bytes.Contains(rt.batches(id), []byte(text)) }
	for i := 0; slices.ContainsFunc(ids, contains); i++ {
		<-time.After(2 * time.Second)
		if i == 20 {
			rt.t.Fatalf("%q was not removed", text)
		}
		rt.write(client, "filler", "rolls a segment")
	}
}

func TestAbsentFollowerKeepsItsLogIfItMissedNoDeletion(t *testing.T) {
	withReplicatedTopic(t, configureAll("log.cleaner.backoff.ms=500"), compactionConfigs(), func(c *replicatedTopic) {
		client := c.uncompressedClient()
		c.write(client, "k", "first")
		c.awaitIdentical()
		c.stop(c.third)
		c.write(client, "k", "missed")
		c.write(client, "k", "latest")
		c.compactAway(client, "missed", c.first)
		c.start(c.third)
		c.awaitISR("t", 0, 3)
		stats := c.broker(c.third).fetchers.Stats()
		if stats.Restarts != 0 || !bytes.Contains(c.batches(c.third), []byte("latest")) {
			c.t.Errorf("got %+v and the batches %q", stats, c.batches(c.third))
		}
	})
}

// An unclean election can remove a record after compaction has dropped its predecessor.
func TestTruncationRestoresCompactedRecords(t *testing.T) {
	configs := compactionConfigs("min.insync.replicas=1", "unclean.leader.election.enable=true")
	withReplicatedTopic(t, configureAll("log.cleaner.backoff.ms=500"), configs, func(c *replicatedTopic) {
		client := c.uncompressedClient()
		c.write(client, "k", "survives")
		<-time.After(2 * time.Second)
		c.write(client, "other", "is in the next segment")
		c.awaitIdentical()
		c.broker(c.second).fetchers.Stop()
		c.broker(c.third).fetchers.Stop()
		c.write(client, "k", "is lost")
		c.compactAway(client, "survives", c.first)
		c.stop(c.first)
		for _, id := range []ident.BrokerID{c.second, c.third} {
			c.await("the election is unclean", func() bool { return c.leader("t", 0) != c.first })
			c.kill(id)
			c.start(id)
		}
		// Without a leader, the election would choose the former leader, whose log is the longest.
		c.write(client, "other", "is in the new leader's epoch")
		c.start(c.first)
		c.awaitISR("t", 0, 3)
		if got := c.batches(c.first); !bytes.Contains(got, []byte("survives")) {
			c.t.Errorf("the former leader has the batches %q", got)
		}
	})
}

func TestFollowerThrottle(t *testing.T) {
	const rate, records = 2000, 12
	prepare := configureAll(fmt.Sprint("follower.replication.throttled.rate=", rate), "replica.fetch.max.bytes=1000")
	withReplicatedTopic(t, prepare, []string{"follower.replication.throttled.replicas=*"}, func(c *replicatedTopic) {
		c.stop(c.third)
		client, start := c.uncompressedClient(), time.Now()
		for range records {
			c.write(client, "k", strings.Repeat("x", rate))
		}
		if took := time.Since(start); took > records/4*time.Second {
			c.t.Errorf("an in-sync follower was throttled: the writes took %v", took)
		}
		c.start(c.third)
		start = time.Now()
		c.awaitIdentical()
		if took := time.Since(start); took < records/2*time.Second || took > 2*records*time.Second {
			c.t.Errorf("catching up took %v, want about %d s", took, records)
		}
	})
}

func TestChangeNumberOfFetchers(t *testing.T) {
	withReplicatedTopic(t, nil, nil, func(c *replicatedTopic) {
		c.createTopic("wide", 12, 3)
		client := c.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
		for _, n := range []string{"2", "3", "2"} {
			_, err := kadm.NewClient(client).AlterBrokerConfigs(c.context(), []kadm.AlterConfig{
				{Name: "num.replica.fetchers", Value: kmsg.StringPtr(n)},
			})
			c.check(err)
			c.await("the config is applied", func() bool {
				return !slices.ContainsFunc(c.serving(), func(b *Broker) bool {
					return fmt.Sprint(b.liveConfig().Replication.Fetchers) != n
				})
			})
			for i := range int32(12) {
				c.check(client.ProduceSync(c.context(), &kgo.Record{Topic: "wide", Partition: i}).FirstErr())
			}
		}
		for _, b := range c.serving() {
			for i := range int32(12) {
				if end := b.partitions.Get(b.cluster.Image().Topic("wide").ID, i).Log().End(); end != 3 {
					c.t.Errorf("partition %d on node %d ends at offset %d, want 3", i, b.config.NodeID, end)
				}
			}
		}
	})
}
