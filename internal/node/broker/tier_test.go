package broker

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/objectstore/memstore"
	"github.com/moldau/moldau/internal/store/remote"
)

const remoteMetric = "kafka_server_brokertopicmetrics_remote"

// No pass runs during this test, so events alone drive the uploads and the local deletions.
func TestTierUploadsSealedSegmentsAtOnce(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		withTieredCluster(t, nodes, []string{
			"log.retention.check.interval.ms=3600000", "remote.log.manager.task.interval.ms=3600000",
		}, func(c *tieredCluster) {
			c.createTiered()
			c.fill(5)
			if end := c.remoteLog().End(); end != 4 {
				c.t.Fatalf("the remote log ends at %d, want 4", end)
			}
			for _, id := range c.ids() {
				if start := c.replica(id).Log().Start(); start != 4 {
					c.t.Errorf("the local log of node %d starts at %d, want 4", id, start)
				}
			}
			c.awaitAudit()
			c.awaitMetric(remoteMetric+`logmetadatacount{topic="t"}`, 4)
			c.awaitMetric(remoteMetric+`copybytes_total{topic="t"}`, float64(c.remoteLog().Bytes()))
			c.expectLog(0)
		})
	}
}

func TestTierSendsNoRequestsForIdlePartitions(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTopic("t", 200, 1, "remote.storage.enable=true")
		c.awaitAudit()
		<-time.After(20 * tierInterval) // the second sweep
		var requests atomic.Int64
		c.setHook(func(op memstore.Op) error {
			if strings.HasPrefix(op.Key, remote.TopicsPrefix) {
				requests.Add(1)
			}
			return nil
		})
		<-time.After(60 * tierInterval)
		if n := requests.Load(); n > 0 {
			c.t.Errorf("%d requests", n)
		}
	})
}

func TestTierDuringAnOutage(t *testing.T) {
	withTieredCluster(t, 3, nil, func(c *tieredCluster) {
		c.createTiered("local.retention.ms=5000")
		c.fill(3)
		c.await("the upload", func() bool { return c.remoteLog().End() == 3 })
		c.store.SetDown(true)
		c.fill(3)
		<-time.After(10 * time.Second)
		for _, id := range c.ids() {
			c.awaitWarning(id, "the remote store is unavailable")
			if start := c.replica(id).Log().Start(); start != 0 {
				c.t.Errorf("node %d has deleted local records up to offset %d", id, start)
			}
		}
		c.awaitMetric("moldau_tier_store_up", 0)
		c.awaitMetric(remoteMetric+`copylagsegments{topic="t"}`, 3)
		leader := c.leader("t", 0)
		c.stop(leader)
		c.start(leader) // an outage does not prevent a start
		c.expectLog(0)

		c.store.SetDown(false)
		c.awaitTiered()
		c.awaitAudit()
		c.awaitWarning(leader, "")
		c.awaitMetric("moldau_tier_store_up", 3)
		c.expectLog(0)
	})
}

func TestTierStartupCheck(t *testing.T) {
	for _, cause := range []error{objectstore.ErrCredentials, objectstore.ErrNoBucket, objectstore.ErrPermission} {
		synctest.Test(t, func(t *testing.T) {
			c := newTieredCluster(t, memstore.New(), 1)
			c.setHook(func(memstore.Op) error { return cause })
			c.launch(1)
			err := c.awaitExit(1)
			if !errors.Is(err, cause) || !strings.Contains(err.Error(), "moldau.remote.storage.url") {
				t.Errorf("got %v, want %v", err, cause)
			}
			c.setHook(nil)
			c.start(1)
		})
	}
}

// A follower whose store lacks the leader's objects must keep its records.
func TestTierKeepsLocalSegmentsIfTheStoreIsNotShared(t *testing.T) {
	withTieredCluster(t, 3, nil, func(c *tieredCluster) {
		c.createTiered()
		follower := c.image().Topic("t").Partitions[0].Replicas[1]
		c.stop(follower)
		other := memstore.New()
		c.node(follower).store = other
		c.start(follower)
		c.awaitISR("t", 0, 3)
		c.fill(3)
		c.awaitWarning(follower, "all brokers use the same store")
		if keys := other.Keys(remote.TopicsPrefix); len(keys) > 0 || c.replica(follower).Log().Start() > 0 {
			c.t.Fatalf("the follower has deleted records, or has uploaded %v", keys)
		}
		c.awaitAudit()
		// Without a manifest in its store, the follower would upload nothing as the leader.
		_, err := remote.WriteManifest(c.context(), other,
			&newestManifest(c.bucket, c.keys()).ManifestHeader, c.remoteLog(), 1)
		if err != nil {
			c.t.Fatal(err)
		}
		c.stop(c.leader("t", 0)) // the follower's own uploads prove nothing about the earlier ones
		if c.leader("t", 0) != follower {
			c.t.Fatal("the follower was not elected")
		}
		c.fill(2)
		c.await("the upload", func() bool { return c.remoteLog().End() == 5 })
		<-time.After(5 * tierInterval)
		for s := range c.remoteLog().All() {
			isLocal := s.Base >= c.replica(follower).Log().Start()
			if err := remote.Verify(c.context(), other, c.keys(), s); err != nil && !isLocal {
				c.t.Errorf("the follower has deleted records that its store lacks: %v", err)
			}
		}
	})
}

func TestTierStuckPartitionDoesNotBlockOthers(t *testing.T) {
	withTieredCluster(t, 1, []string{"remote.log.manager.copier.thread.pool.size=4"}, func(c *tieredCluster) {
		c.createTiered("remote.log.copy.disable=true", "local.retention.ms=-2")
		c.fill(8)
		stuck, resume := c.keys().Prefix(), make(chan struct{})
		defer close(resume)
		c.setHook(func(op memstore.Op) error {
			if strings.HasPrefix(op.Key, stuck) && op.Kind == "put" {
				<-resume
			}
			return nil
		})
		c.alter("remote.log.copy.disable=false")
		c.createTopic("other", 1, 1, "remote.storage.enable=true", "segment.ms=100")
		c.produce("other", "a")
		c.await("the other topic is uploaded", func() bool {
			return c.image().RemoteLog(c.image().Topic("other").ID, 0).Len() == 1
		})
	})
}

func TestTierCopyQuota(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTiered()
		c.fill(1)
		c.awaitTiered()
		setQuota := func(rate int64) {
			resp, err := c.admin().AlterBrokerConfigs(c.context(),
				alterConfigs([]string{fmt.Sprint("remote.log.manager.copy.max.bytes.per.second=", rate)}))
			if err != nil || resp[0].Err != nil {
				c.t.Fatal(err, resp)
			}
		}
		setQuota(c.remoteLog().Bytes()) // one segment per second
		begun := time.Now()
		c.fill(40)
		<-time.After(20*time.Second - time.Since(begun))
		if n := c.remoteLog().Len() - 1; n < 17 || n > 23 {
			c.t.Errorf("%d segments were uploaded in 20 s", n)
		}
		setQuota(1 << 30)
		<-time.After(2 * time.Second)
		if n := c.remoteLog().Len(); n != 41 {
			c.t.Errorf("%d segments are uploaded after the quota was raised", n)
		}
	})
}

func TestTierCopyLag(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTiered("local.retention.ms=20000", "remote.copy.lag.ms=10000")
		c.fill(2)
		<-time.After(9 * time.Second)
		if c.remoteLog().Len() > 0 {
			c.t.Error("a segment was uploaded before remote.copy.lag.ms")
		}
		<-time.After(3 * time.Second)
		if c.remoteLog().Len() != 2 {
			c.t.Error("the segments were not uploaded after remote.copy.lag.ms")
		}
	})
}

// This test also covers Redpanda 7955.
func TestTierWaitsForOpenTransactions(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTiered()
		c.fill(1)
		producer := c.client(kgo.TransactionalID("x"))
		err := errors.Join(producer.BeginTransaction(),
			producer.ProduceSync(c.context(), &kgo.Record{Topic: "t", Value: []byte("aborted")}).FirstErr())
		if err != nil {
			c.t.Fatal(err)
		}
		c.fill(2)
		<-time.After(5 * tierInterval)
		if c.remoteLog().End() != 1 {
			c.t.Errorf("the remote log ends at %d, but a transaction is open at offset 1", c.remoteLog().End())
		}
		if err := producer.EndTransaction(c.context(), kgo.TryAbort); err != nil {
			c.t.Fatal(err)
		}
		c.await("the marker is uploaded", func() bool { return c.remoteLog().End() == 5 })
		c.awaitTiered()

		// Aborted records must stay hidden in a partition that is recovered from the bucket.
		c.alter("unclean.leader.election.enable=true")
		c.stop(1)
		if err := c.node(1).Disk.RemoveAll("/data/t-0"); err != nil {
			c.t.Fatal(err)
		}
		c.start(1)
		c.expectCommitted()
	})
}

// expectCommitted checks that a read_committed consumer gets the values.
func (c *tieredCluster) expectCommitted() {
	c.t.Helper()
	client := c.client(kgo.ConsumeTopics("t"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	var got []string
	for ctx := c.context(); len(got) < len(c.values) && ctx.Err() == nil; {
		client.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
	}
	if !slices.Equal(got, c.values) {
		c.t.Errorf("read %q, want %q", got, c.values)
	}
}

func TestTierRetention(t *testing.T) {
	withTieredCluster(t, 3, nil, func(c *tieredCluster) {
		c.createTiered()
		c.fill(6)
		c.awaitTiered()
		c.alter(fmt.Sprint("retention.bytes=", c.remoteLog().Bytes()*4/6))
		c.expectLog(2)
		c.awaitAudit()

		<-time.After(30 * time.Second)
		c.alter("retention.bytes=-1", "retention.ms=40000")
		c.fill(2)
		c.expectLog(6)
		c.expectLog(8)
		c.awaitAudit()
		c.fill(1)
		c.awaitTiered()
		c.expectLog(8)
	})
}

func TestTierRetentionOfUnusualTimestamps(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTiered("retention.ms=20000")
		producer := c.client()
		for _, timestamp := range []time.Time{time.UnixMilli(-1), time.Now().Add(50 * time.Second)} {
			err := producer.ProduceSync(c.context(), &kgo.Record{
				Topic:     "t",
				Value:     []byte("v"),
				Timestamp: timestamp,
			}).FirstErr()
			if err != nil {
				c.t.Fatal(err)
			}
			c.values = append(c.values, "v")
			c.await("the upload", func() bool { return c.remoteLog().End() == moldau.Offset(len(c.values)) })
		}
		<-time.After(10 * time.Second)
		if start := c.replica(1).Log().Start(); start != 2 {
			c.t.Errorf("the local log starts at %d, want 2", start)
		}
		c.expectLog(0)
		<-time.After(35 * time.Second)
		c.expectLog(1) // a record without a timestamp expires by the time of its append
		if n := strings.Count(c.node(1).log.String(), "blocked by a future timestamp in the oldest remote"); n != 1 {
			c.t.Errorf("%d warnings about the future timestamp", n)
		}
		c.expectLog(2)
	})
}

func TestTierDeleteRecords(t *testing.T) {
	withTieredCluster(t, 3, nil, func(c *tieredCluster) {
		c.createTiered("segment.ms=400", "local.retention.ms=2000")
		c.fill(9)
		c.awaitTiered()
		for _, step := range []struct{ before, want int64 }{{4, 4}, {2, 4}, {7, 7}} {
			if low, err := c.deleteRecords(step.before); low != step.want || err != nil {
				c.t.Fatalf("before %d: got %d, %v; want %d", step.before, low, err, step.want)
			}
			c.expectLog(int(step.want))
			c.awaitAudit()
		}
		if _, err := c.deleteRecords(10); !errors.Is(err, kerr.OffsetOutOfRange) {
			c.t.Errorf("above the high watermark: %v", err)
		}
		c.store.SetDown(true)
		c.fill(5)
		if low, err := c.deleteRecords(11); low != 11 || err != nil {
			c.t.Fatalf("during an outage: got %d, %v", low, err)
		}
		c.kill(c.leader("t", 0))
		c.store.SetDown(false)
		c.awaitTiered()
		c.expectLog(11)
		c.awaitAudit()
	})
}

func TestTierIsTurnedOnAndOff(t *testing.T) {
	withTieredCluster(t, 3, nil, func(c *tieredCluster) {
		c.createTiered("remote.storage.enable=false")
		c.fill(3)
		c.alter("remote.storage.enable=true")
		c.fill(2)
		c.awaitTiered()
		c.expectLog(0)

		c.alter("remote.log.copy.disable=true", "local.retention.ms=-2")
		c.fill(2)
		<-time.After(5 * tierInterval)
		if c.remoteLog().End() != 5 {
			c.t.Errorf("the remote log ends at %d although copying is disabled", c.remoteLog().End())
		}
		c.expectLog(0)

		c.alter("remote.storage.enable=false", "remote.log.delete.on.disable=true", "remote.log.copy.disable=false")
		c.fill(1)
		c.expectLog(5)
		c.awaitAudit() // the bucket is empty

		c.alter("remote.storage.enable=true", "local.retention.ms=1")
		c.fill(1)
		c.awaitTiered()
		c.expectLog(5)
		c.awaitAudit()
	})
}

// A leader that is cut off finds its manifest missing, and writes it again long after the deletion.
func TestTierTopicIsDeletedWhileItsLeaderIsCutOff(t *testing.T) {
	withTieredCluster(t, 3, nil, func(c *tieredCluster) {
		c.createTiered()
		c.fill(3)
		c.awaitTiered()
		leader := c.leader("t", 0)
		other := leader%3 + 1
		c.isolate(leader)
		c.await("the leader is fenced", func() bool { return c.broker(other).cluster.Image().Broker(leader).Fenced })
		client := c.client(kgo.SeedBrokers(c.node(other).host + ":9092"))
		if _, err := kadm.NewClient(client).DeleteTopic(c.context(), "t"); err != nil {
			c.t.Fatal(err)
		}
		time.Sleep(3 * time.Minute)
		c.net.Heal()
		c.awaitAudit()
	})
}

func TestTierDeletedTopic(t *testing.T) {
	withTieredCluster(t, 3, nil, func(c *tieredCluster) {
		c.createTiered()
		c.fill(3)
		c.awaitTiered()
		old := c.keys()
		unknown := remote.Partition{Topic: ident.TopicID{1}}.SegmentKey(c.remoteLog().At(0))
		if err := objectstore.PutBytes(c.context(), c.bucket, unknown, nil); err != nil {
			c.t.Fatal(err)
		}
		c.store.SetDown(true)
		if _, err := c.admin().DeleteTopic(c.context(), "t"); err != nil {
			c.t.Fatal(err)
		}
		c.awaitMetric("moldau_tier_deleted_topics", 1)
		c.kill(1) // which was deleting the objects
		c.start(1)
		c.awaitBrokers(3)
		c.createTiered()
		c.fill(2)
		c.kill(1)
		c.store.SetDown(false)
		c.await("the objects are deleted", func() bool { return len(c.bucket.Keys(old.Prefix())) == 0 })
		err := objectstore.PutBytes(c.context(), c.bucket, old.SegmentKey(metadata.RemoteSegment{End: 1}), nil)
		if err != nil { // a late upload
			c.t.Fatal(err)
		}
		c.awaitTiered()
		c.expectLog(0)
		c.start(1)
		c.awaitImages("the tombstone is removed", func(im *metadata.Image) bool {
			return im.RemoteTombstone(old.Topic) == nil
		})
		if len(c.bucket.Keys(unknown)) != 1 {
			c.t.Error("an object of an unknown topic was deleted")
		}
		if err := c.bucket.Delete(c.context(), unknown); err != nil {
			c.t.Fatal(err)
		}
		c.awaitAudit()
	})
}

func TestTierManifestDescribesTheTopic(t *testing.T) {
	withTieredCluster(t, 1, []string{"log.retention.ms=-1"}, func(c *tieredCluster) {
		c.createTopic("t", 2, 1, "remote.storage.enable=true")
		awaitConfig := func(key, want string) {
			c.await(key+" is in the manifest", func() bool {
				m := newestManifest(c.bucket, c.keys())
				return m != nil && m.Topic == "t" && m.Partitions == 2 && m.Configs[key] == want
			})
		}
		awaitConfig("retention.ms", "-1")
		c.alter("segment.ms=5000")
		awaitConfig("segment.ms", "5000")
		_, err := c.admin().AlterBrokerConfigs(c.context(), alterConfigs([]string{"log.retention.bytes=123456789"}))
		if err != nil {
			c.t.Fatal(err)
		}
		awaitConfig("retention.bytes", "123456789")
		c.awaitAudit()
	})
}

// After another cluster has restored the topic, this one must leave the objects alone.
func TestTierOwnershipGuard(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTiered()
		c.fill(3)
		c.awaitTiered()
		c.awaitAudit()
		m := newestManifest(c.bucket, c.keys())
		m.Version += 1 << 40
		if _, err := remote.WriteManifest(c.context(), c.bucket, &m.ManifestHeader, c.remoteLog(), 1); err != nil {
			c.t.Fatal(err)
		}
		want, id := c.bucket.Keys(remote.TopicsPrefix), c.keys().Topic
		c.alter("retention.ms=30000")
		c.awaitWarning(1, "another cluster has restored the topic")
		c.fill(2)
		c.stop(1)
		<-time.After(time.Minute)
		c.start(1)
		c.awaitMetric("moldau_tier_foreign_partitions", 1)
		<-time.After(5 * tierInterval)
		c.expectLog(0)
		if _, err := c.admin().DeleteTopic(c.context(), "t"); err != nil {
			c.t.Fatal(err)
		}
		c.awaitImages("the tombstone is removed", func(im *metadata.Image) bool {
			return im.TopicByID(id) == nil && im.RemoteTombstone(id) == nil
		})
		if got := c.bucket.Keys(remote.TopicsPrefix); !slices.Equal(got, want) {
			c.t.Errorf("the bucket has\n%v, want\n%v", got, want)
		}
	})
}

// Each new log start offset raises the version of the remote log, which could hide the manifest of
// another cluster. DeleteRecords therefore waits until a new leader has listed the manifests.
func TestTierDeleteRecordsWaitsForTheManifests(t *testing.T) {
	for _, isForeign := range []bool{false, true} {
		withTieredCluster(t, 1, nil, func(c *tieredCluster) {
			c.createTiered()
			c.fill(3)
			c.awaitTiered()
			c.awaitAudit()
			m := newestManifest(c.bucket, c.keys())
			log := c.remoteLog()
			prefix := c.keys().ManifestsPrefix()
			c.stop(1)
			if isForeign {
				m.Version++
				_, err := remote.WriteManifest(c.context(), c.bucket, &m.ManifestHeader, log, 1)
				if err != nil {
					c.t.Fatal(err)
				}
			}
			listed := make(chan struct{})
			c.setHook(func(op memstore.Op) error {
				if op.Kind == "list" && op.Key == prefix {
					<-listed
				}
				return nil
			})
			c.start(1)
			c.awaitBrokers(1)
			c.expectLog(0)
			time.AfterFunc(3*time.Second, func() { close(listed) })
			_, err := c.deleteRecords(2)
			<-listed
			if (err != nil) != isForeign {
				c.t.Fatalf("with a foreign manifest: %t, DeleteRecords has returned %v", isForeign, err)
			}
			if isForeign {
				c.expectLog(0)
			} else {
				c.expectLog(2)
			}
		})
	}
}

// restartWithoutManifests restarts node 1 with a store that is up, but fails to list the manifests
// of "t".
func (c *tieredCluster) restartWithoutManifests() {
	c.t.Helper()
	prefix := c.keys().ManifestsPrefix()
	c.stop(1)
	c.setHook(func(op memstore.Op) error {
		if op.Kind == "list" && op.Key == prefix {
			return errors.New("injected failure")
		}
		return nil
	})
	c.start(1)
	c.awaitBrokers(1)
	c.expectLog(0)
}

func TestTierDeleteRecordsWaitsAfterAFailedListing(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTiered()
		c.fill(3)
		c.awaitTiered()
		c.restartWithoutManifests()
		if _, err := c.deleteRecords(2); err == nil {
			c.t.Fatal("DeleteRecords has succeeded without a check of the manifests")
		}
		c.expectLog(0)
		c.setHook(func(memstore.Op) error { return nil })
		c.await("DeleteRecords succeeds", func() bool {
			_, err := c.deleteRecords(2)
			return err == nil
		})
		c.expectLog(2)
	})
}

func TestTierDeleteRecordsDoesNotWaitForOtherPartitions(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTiered()
		c.fill(3)
		c.awaitTiered()
		c.createTopic("u", 1, 1, "remote.storage.enable=true")
		if err := c.client().ProduceSync(c.context(), &kgo.Record{Topic: "u"}).FirstErr(); err != nil {
			c.t.Fatal(err)
		}
		c.restartWithoutManifests()
		var offsets kadm.Offsets
		offsets.AddOffset("t", 0, 2, -1)
		offsets.AddOffset("u", 0, 1, -1)
		deleter := c.admin()
		responses := make(chan kadm.DeleteRecordsResponses, 1)
		go func() {
			resp, _ := deleter.DeleteRecords(c.context(), offsets)
			responses <- resp
		}()
		observer := c.admin()
		c.await("the records of u are deleted", func() bool {
			<-time.After(100 * time.Millisecond)
			starts, err := observer.ListStartOffsets(c.context(), "u")
			return err == nil && starts["u"][0].Offset == 1
		})
		if len(responses) > 0 {
			c.t.Error("the records of u were deleted only when the request timed out")
		}
		if resp := <-responses; resp["t"][0].Err == nil || resp["u"][0].LowWatermark != 1 {
			c.t.Errorf("the response is %+v", resp)
		}
	})
}

// A broker with a mistyped prefix or an unmounted volume finds an empty store, and must not continue
// the remote log there.
func TestTierDoesNotUploadToAStoreWithoutTheLog(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTiered()
		c.fill(3)
		c.awaitTiered()
		restartWith := func(store *memstore.Store) {
			c.stop(1)
			c.node(1).store = store
			c.start(1)
			c.awaitBrokers(1)
		}
		empty := memstore.New()
		restartWith(empty.Client())
		c.fill(2)
		c.awaitWarning(1, "neither its manifest nor its last segment")
		if keys := empty.Keys(remote.TopicsPrefix); len(keys) > 0 {
			c.t.Errorf("the empty store got %v", keys)
		}
		restartWith(c.store)
		c.awaitTiered()
		c.expectLog(0)

		// If the objects are really lost, uploads continue once their records are deleted.
		restartWith(empty.Client())
		c.fill(2)
		if _, err := c.deleteRecords(5); err != nil {
			c.t.Fatal(err)
		}
		c.awaitTiered()
		c.expectLog(5)
	})
}

// The leader loses the responses of the controller, so it cannot know whether its commits took effect.
func TestTierCommitWithUnknownOutcome(t *testing.T) {
	withTieredCluster(t, 3, []string{"broker.session.timeout.ms=60000"}, func(c *tieredCluster) {
		c.createTiered()
		var assignment kadm.AlterPartitionAssignmentsReq // the controller must not be a replica
		assignment.Assign("t", 0, []int32{int32(c.controller()%3 + 1)})
		if _, err := c.admin().AlterPartitionAssignments(c.context(), assignment); err != nil {
			c.t.Fatal(err)
		}
		c.awaitISR("t", 0, 1)
		leader, controller := c.node(c.leader("t", 0)).host, c.node(c.controller()).host
		var puts atomic.Int64
		c.setHook(func(op memstore.Op) error {
			if isSegmentOp(op, "put") && puts.Add(1) == 1 {
				c.net.Block(controller, leader)
			}
			return nil
		})
		c.fill(1)
		c.awaitWarning(c.leader("t", 0), "the controller has not confirmed")
		c.net.Heal()
		c.awaitWarning(c.leader("t", 0), "")
		c.awaitAudit()
		c.expectLog(0)
		if puts.Load() != 1 {
			c.t.Errorf("the segment was uploaded %d times", puts.Load())
		}
	})
}

func TestTierDoesNotCommitADamagedUpload(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTiered()
		c.setHook(func(op memstore.Op) error {
			if isSegmentOp(op, "stat") {
				c.bucket.Truncate(op.Key, 10)
			}
			return nil
		})
		c.fill(2)
		c.awaitWarning(1, "cannot upload segments")
		if c.remoteLog().Len() > 0 || c.replica(1).Log().Start() > 0 {
			c.t.Error("a truncated object was committed")
		}
		c.setHook(nil)
		c.awaitTiered()
		c.awaitAudit()
		c.expectLog(0)
	})
}

// The leader's copy is corrupt, so another replica must upload the segment.
func TestTierDoesNotUploadCorruptRecords(t *testing.T) {
	withTieredCluster(t, 3, nil, func(c *tieredCluster) {
		c.createTiered()
		c.store.SetDown(true)
		c.fill(3)
		(&replicatedTopic{testCluster: c.testCluster}).corrupt(c.leader("t", 0), "0000")
		c.store.SetDown(false)
		c.await("the upload", func() bool { return c.remoteLog().End() == 3 })
		c.awaitAudit()
		c.expectLog(0)
	})
}

// KAFKA-17766: a shutdown deadlocked with the initialization. Each run stops the broker later, with
// store requests in flight or with a store that never responds.
func TestTierShutdownAtAnyMoment(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTiered()
		for _, latency := range []time.Duration{30 * time.Millisecond, time.Hour} {
			for after := time.Duration(0); after < 20*time.Second; after = after*2 + 20*time.Millisecond {
				c.store.SetDown(true)
				c.start(1)
				c.fill(1)
				c.stop(1)
				c.store.SetDown(false)
				c.store.SetLatency(env.Real().Clock, latency)
				c.launch(1)
				<-time.After(after)
				begun := time.Now()
				c.stop(1)
				if time.Since(begun) > time.Second {
					c.t.Fatalf("the shutdown after %v took %v", after, time.Since(begun))
				}
				c.store.SetLatency(nil, 0)
			}
		}
		c.start(1)
		c.awaitTiered()
		c.awaitAudit()
		c.expectLog(0)
	})
}
