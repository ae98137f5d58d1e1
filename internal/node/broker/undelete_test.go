package broker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/undelete"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/logdir"
)

const day = 24 * time.Hour

// undoCluster checks retention every second. Its methods concern the topic "t", unless they name one.
type undoCluster struct {
	*testCluster
	admin   *admin.Client
	written int
}

func withUndoCluster(t *testing.T, nodes int, configs []string, test func(*undoCluster)) {
	synctest.Test(t, func(t *testing.T) {
		configs = append(configs, "log.retention.check.interval.ms=1000", "log.segment.delete.delay.ms=0")
		c := newCluster(t, nodes, configs...)
		for _, n := range c.nodes {
			n.Disk.Now = time.Now
		}
		c.start(c.ids()...)
		c.awaitBrokers(nodes)
		test(&undoCluster{testCluster: c, admin: admin.NewClient(c.client(kgo.MetadataMinAge(10 * time.Millisecond)))})
	})
}

func (c *undoCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *undoCluster) producer(opts ...kgo.Opt) *kgo.Client {
	return c.client(append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(time.Millisecond))...)
}

// write writes three records of the given age.
func (c *undoCluster) write(producer *kgo.Client, partition int32, age time.Duration) {
	c.t.Helper()
	var records []*kgo.Record
	for range 3 {
		c.written++
		records = append(records, &kgo.Record{
			Topic:     "t",
			Partition: partition,
			Key:       fmt.Append(nil, "key", c.written),
			Value:     fmt.Append(nil, "value", c.written),
			Headers:   []kgo.RecordHeader{{Key: "trace", Value: fmt.Append(nil, c.written)}},
			Timestamp: time.Now().Add(-age),
		})
	}
	c.must(producer.ProduceSync(c.context(), records...).FirstErr())
}

// committed returns what a consumer with read_committed reads, by partition and without the offsets.
func (c *undoCluster) committed(topic string) map[int32][]string {
	c.t.Helper()
	consumer := c.client(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer consumer.Close()
	ctx, cancel := context.WithTimeout(c.context(), 2*time.Second)
	defer cancel()
	all := map[int32][]string{}
	for ctx.Err() == nil {
		for _, r := range consumer.PollFetches(ctx).Records() {
			line := fmt.Sprintf("%s %s %s %d", r.Key, r.Value, r.Headers, r.Timestamp.UnixMilli())
			all[r.Partition] = append(all[r.Partition], line)
		}
	}
	return all
}

func (c *undoCluster) expectCommitted(topic string, want map[int32][]string) {
	c.t.Helper()
	if got := c.committed(topic); len(want) == 0 || !maps.EqualFunc(got, want, slices.Equal) {
		c.t.Errorf("%s has\n%v, want\n%v", topic, got, want)
	}
}

func (c *undoCluster) delete(topics ...string) {
	c.t.Helper()
	c.must(c.admin.RetryUnlessPermanent(c.context(), func() error { // the client may dial a node that is down
		_, err := c.admin.DeleteTopics(c.context(), topics, admin.DeleteTopicOptions{})
		return err
	}))
	time.Sleep(time.Second)
}

func (c *undoCluster) setRetention(d time.Duration) {
	c.t.Helper()
	change := []admin.ConfigChange{{Key: "retention.ms", Value: fmt.Sprint(d.Milliseconds())}}
	c.must(c.admin.AlterConfigs(c.context(), kmsg.ConfigResourceTypeTopic, []string{"t"}, change))
	time.Sleep(3 * time.Second)
}

// expectKept checks the topics of which records are kept.
func (c *undoCluster) expectKept(want ...string) {
	c.t.Helper()
	listing, err := undelete.List(c.context(), c.admin)
	c.must(err)
	listing.Deletions = slices.DeleteFunc(listing.Deletions, func(d *undelete.Deletion) bool { return d.Bytes == 0 })
	if got := listing.Names(); !slices.Equal(got, want) {
		c.t.Errorf("the brokers keep %q, want %q", got, want)
	}
}

func setAsideLogs(b *Broker) []logdir.SetAsideLog {
	_, kept := b.logs.DescribeUndelete(func(string) bool { return true })
	return kept
}

// dropSetAsideLogs does what a broker does when it lacks space.
func (c *undoCluster) dropSetAsideLogs(id ident.BrokerID) {
	for _, s := range setAsideLogs(c.broker(id)) {
		c.must(c.broker(id).logs.DeleteSetAside(s))
	}
}

func (c *undoCluster) undeleteAs(name string) {
	c.t.Helper()
	result, err := undelete.Copy(c.context(), c.admin, "t", name, undelete.Options{})
	c.must(err)
	if len(result.Deletion.Missing) > 0 {
		c.t.Errorf("the result is incomplete: %q", result.Deletion.Missing)
	}
}

func TestUndeleteReturnsEachCommittedRecordOnce(t *testing.T) {
	withUndoCluster(t, 3, nil, func(c *undoCluster) {
		c.createTopic("t", 3, 3, "retention.ms=-1") // partition 2 stays empty
		plain, txn := c.producer(), c.producer(kgo.TransactionalID("teller"))
		for i := range 12 {
			if i == 8 {
				c.stop(3)
			}
			age := time.Duration(100-2*i) * day // so that the copy has many batches
			c.write(plain, 0, age)
			c.must(txn.BeginTransaction())
			c.write(txn, 0, age)
			c.write(txn, 1, age)
			c.must(txn.EndTransaction(c.context(), i%3 != 0))
		}
		_, err := c.admin.DeleteRecords(c.context(), []admin.TrimmedPartition{{Topic: "t", NewStart: 1}})
		c.must(err)
		want := c.committed("t")
		c.must(txn.BeginTransaction())
		c.write(txn, 1, 0)
		c.delete("t")
		c.start(3)
		c.awaitBrokers(3)
		c.powerOff(2)
		c.start(2)
		c.awaitBrokers(3)

		for _, percent := range []int64{30, 70} {
			ctx, interrupt := context.WithCancel(c.context())
			progress := func(done, total int64) {
				if done*100 > total*percent {
					interrupt()
				}
			}
			if _, err := undelete.Copy(ctx, c.admin, "t", "t", undelete.Options{Progress: progress}); err == nil {
				t.Fatal("the interrupted run has succeeded")
			}
		}
		if len(c.committed("t")) == 0 {
			t.Fatal("the interrupted runs have copied nothing")
		}
		if warnings := fmt.Sprint(c.broker(c.leader("t", 0)).warnings()); !strings.Contains(warnings, "undelete") {
			t.Errorf("the warnings are %s", warnings)
		}
		late := c.producer()
		late.Produce(c.context(), &kgo.Record{Topic: "t", Value: []byte("late")}, nil)
		want[0] = append(want[0], fmt.Sprint(" late [] ", time.Now().UnixMilli()))
		time.Sleep(time.Second)
		result, err := undelete.Copy(c.context(), c.admin, "t", "t", undelete.Options{})
		c.must(err)
		if missing := result.Deletion.Missing; len(missing) != 1 || !strings.Contains(missing[0], "partition 1 were left out") {
			t.Errorf("the result lacks %q, want only the open transaction", missing)
		}
		c.must(late.Flush(c.context()))
		c.expectCommitted("t", want)

		configs := c.broker(1).cluster.Image().Config(metadata.Resource{Type: staterecord.TopicResource, Name: "t"})
		if !maps.Equal(configs, map[string]string{"retention.ms": "-1"}) {
			t.Errorf("the configs are %v", configs)
		}
		if _, err := undelete.Copy(c.context(), c.admin, "t", "t", undelete.Options{}); !errors.Is(err, kerr.TopicAlreadyExists) {
			t.Errorf("another run returns %v", err)
		}
	})
}

func TestUndeleteKeepsAppendTimes(t *testing.T) {
	withUndoCluster(t, 1, nil, func(c *undoCluster) {
		c.createTopic("t", 1, 1, "message.timestamp.type=LogAppendTime", "max.message.bytes=200")
		for range 10 {
			c.write(c.producer(), 0, day)
		}
		want := c.committed("t")
		c.delete("t")
		c.undeleteAs("u")
		c.expectCommitted("u", want)
	})
}

func TestUndeleteGivesNoPartSilently(t *testing.T) {
	withUndoCluster(t, 3, nil, func(c *undoCluster) {
		c.createTopic("t", 3, 1)
		for p := range int32(3) {
			c.write(c.producer(), p, 0)
		}
		c.stop(3)
		c.delete("t")
		c.start(3)
		c.awaitBrokers(3)
		c.await("broker 3 sets its log aside", func() bool { return len(setAsideLogs(c.broker(3))) > 0 })
		c.dropSetAsideLogs(3)
		_, err := undelete.Copy(c.context(), c.admin, "t", "t", undelete.Options{})
		if err == nil || !strings.Contains(err.Error(), "may be missing") {
			t.Fatalf("got %v", err)
		}
		result, err := undelete.Copy(c.context(), c.admin, "t", "t", undelete.Options{AllowMissing: true})
		if err != nil || result.Records != 6 || len(result.Deletion.Missing) != 1 {
			t.Errorf("got %+v, %v", result, err)
		}
		c.stop(3)
		if _, err := undelete.Purge(c.context(), c.admin, []string{"t"}); !strings.Contains(fmt.Sprint(err), "broker 3") {
			t.Errorf("the purge returns %v", err)
		}
		c.expectKept()
	})
}

func TestLastCopiesOfDeletedTopics(t *testing.T) {
	withUndoCluster(t, 3, nil, func(c *undoCluster) {
		c.createTopic("t", 1, 2)
		c.write(c.producer(), 0, 0)
		replicas := c.broker(1).cluster.Image().Topic("t").Partitions[0].Replicas
		c.delete("t")
		expect := func(leaving []ident.BrokerID, want bool) {
			t.Helper()
			listing, err := undelete.List(c.context(), c.admin, "t")
			c.must(err)
			if got := listing.OnlyOn(ident.Int32s(leaving)); slices.Equal(got, []string{"t"}) != want {
				t.Errorf("the brokers %v have the last copies of %q", leaving, got)
			}
		}
		expect(replicas[:1], false)
		expect(replicas[1:], false)
		expect(replicas, true)
		c.dropSetAsideLogs(replicas[0])
		expect(replicas[1:], true)
		c.stop(replicas[1])
		expect(replicas[1:], true)
	})
}

func TestUndeleteKnowsThatOtherBrokersHadNoRecords(t *testing.T) {
	withUndoCluster(t, 3, nil, func(c *undoCluster) {
		c.createTopic("t", 3, 1)
		c.write(c.producer(), 0, 0)
		c.delete("t")
		c.undeleteAs("t")
	})
}

// The markers of the last transactions are still in the topic.
func TestUndeleteAfterMistypedRetention(t *testing.T) {
	withUndoCluster(t, 3, nil, func(c *undoCluster) {
		c.createTopic("t", 1, 3, "retention.ms=-1")
		good, bad := c.producer(kgo.TransactionalID("good")), c.producer(kgo.TransactionalID("bad"))
		c.write(c.producer(), 0, 60*day)
		for _, txn := range []*kgo.Client{good, bad} {
			c.must(txn.BeginTransaction())
			c.write(txn, 0, 30*day)
		}
		time.Sleep(30 * time.Second)
		c.write(c.producer(), 0, 0)
		c.must(good.EndTransaction(c.context(), kgo.TryCommit))
		c.must(bad.EndTransaction(c.context(), kgo.TryAbort))
		all := c.committed("t")[0]
		c.setRetention(25 * time.Second)
		c.expectCommitted("t", map[int32][]string{0: all[6:]})
		c.undeleteAs("old")
		c.expectCommitted("old", map[int32][]string{0: all[:6]})
		if log := c.node(1).log.String(); !strings.Contains(log, "a config change can delete records") {
			t.Error("the change is not logged")
		}
	})
}

func TestWrongRetentionIsUndoneUntilItIsNoticed(t *testing.T) {
	withUndoCluster(t, 3, nil, func(c *undoCluster) {
		c.createTopic("t", 1, 3)
		c.write(c.producer(), 0, time.Hour)
		c.setRetention(time.Second)
		for i := range 4 {
			if i == 2 {
				leader := c.leader("t", 0)
				c.stop(leader)
				c.start(leader)
				c.awaitISR("t", 0, 3)
			}
			c.write(c.producer(), 0, 0)
			time.Sleep(4 * time.Second)
		}
		c.undeleteAs("old")
		if got := c.committed("old")[0]; len(got) != c.written {
			t.Errorf("%d of %d records are back", len(got), c.written)
		}
		for _, b := range c.serving() {
			if n := len(setAsideLogs(b)); n > 1 {
				t.Errorf("a broker has %d directories", n)
			}
		}
	})
}

func TestUndeleteSaysThatTheOldestRecordsAreGone(t *testing.T) {
	withUndoCluster(t, 1, nil, func(c *undoCluster) {
		c.createTopic("t", 1, 1)
		c.write(c.producer(), 0, time.Hour)
		c.setRetention(time.Second)
		c.must(c.broker(1).logs.DeleteSetAside(setAsideLogs(c.broker(1))[0])) // as for lack of space
		c.write(c.producer(), 0, 0)
		time.Sleep(4 * time.Second)
		result, err := undelete.Copy(c.context(), c.admin, "t", "old", undelete.Options{})
		c.must(err)
		if missing := result.Deletion.Missing; len(missing) != 1 || !strings.Contains(missing[0], "the oldest") {
			t.Errorf("the result lacks %q", missing)
		}
	})
}

// The topic and its copy do not fit on the disks together.
func TestFollowersMakeRoomForAnUndelete(t *testing.T) {
	withUndoCluster(t, 3, []string{"moldau.disk.reserve.bytes=100000"}, func(c *undoCluster) {
		for _, id := range c.ids() {
			c.stop(id)
			c.node(id).Disk.Capacity = 10 << 20
			c.start(id)
			c.awaitBrokers(3)
		}
		c.createTopic("t", 3, 3)
		producer := c.producer(kgo.ProducerBatchCompression(kgo.NoCompression()))
		for i := range int32(9) {
			r := &kgo.Record{Topic: "t", Partition: i % 3, Value: make([]byte, 1<<19)}
			c.must(producer.ProduceSync(c.context(), r).FirstErr())
		}
		c.delete("t")
		c.undeleteAs("t")
		time.Sleep(time.Second)
		listing, err := undelete.List(c.context(), c.admin)
		c.must(err)
		if kept := len(setAsideLogs(c.broker(1))); kept == 3 || len(listing.Deletions[0].Missing) > 0 {
			t.Errorf("a broker keeps %d logs, and the cluster lacks %q", kept, listing.Deletions[0].Missing)
		}
	})
}

func TestForgottenRetentionSetting(t *testing.T) {
	withUndoCluster(t, 1, []string{"log.retention.hours=-1"}, func(c *undoCluster) {
		c.createTopic("t", 1, 1)
		c.write(c.producer(), 0, 365*day)
		want := c.committed("t")
		segment := filepath.Join(c.replicaOn(1, "t").Log().Dir(), "00000000000000000000.log")

		added := c.addNode("moldau.join=10.0.0.1:9092")
		c.launch(added)
		if err := c.awaitExit(added); !strings.Contains(fmt.Sprint(err), "configuration: log.retention.hours=-1") {
			t.Errorf("the new node ends with %v", err)
		}

		c.stop(1)
		c.node(1).config = slices.DeleteFunc(c.node(1).config, func(s string) bool { return s == "log.retention.hours=-1" })
		c.must(c.node(1).Disk.SetModTime(segment, time.Now().Add(-365*day)))
		c.start(1)
		time.Sleep(3 * time.Second)
		c.undeleteAs("old")
		c.expectCommitted("old", want)
	})
}

func TestOrdinaryDeletionsAreNotKept(t *testing.T) {
	withUndoCluster(t, 2, []string{"moldau.undelete.retention.ms=20000"}, func(c *undoCluster) {
		c.createTopic("t", 2, 1, "retention.ms=1000")
		c.write(c.producer(), 0, 0)
		c.write(c.producer(), 1, 365*day)
		for _, topic := range []string{"trimmed", "moved", "app-words-repartition"} {
			c.createTopic(topic, 1, 1)
			c.produce(topic, "a")
		}
		_, err := c.admin.DeleteRecords(c.context(), []admin.TrimmedPartition{{Topic: "trimmed", NewStart: 1}})
		c.must(err)
		other := 3 - int32(c.leader("moved", 0))
		_, err = c.admin.Kadm.AlterPartitionAssignments(c.context(), kadm.AlterPartitionAssignmentsReq{"moved": {0: {other}}})
		c.must(err)
		time.Sleep(5 * time.Second)
		c.delete("t", "trimmed")
		c.expectKept() // the empty topics can be restored, but have no records

		c.delete("moved", "app-words-repartition")
		c.expectKept("app-words-repartition", "moved")
		time.Sleep(30 * time.Second)
		c.expectKept()
	})
}

func TestKeptRecordsMakeRoomBeforeSpaceIsLow(t *testing.T) {
	withUndoCluster(t, 1, []string{"moldau.disk.reserve.bytes=100000"}, func(c *undoCluster) {
		c.stop(1)
		c.node(1).Disk.Capacity = 10 << 20
		c.start(1)
		producer := c.producer(kgo.ProducerBatchCompression(kgo.NoCompression()))
		fill := func(topic string, halfMebibytes int) {
			c.createTopic(topic, 1, 1)
			for range halfMebibytes {
				c.must(producer.ProduceSync(c.context(), &kgo.Record{Topic: topic, Value: make([]byte, 1<<19)}).FirstErr())
				time.Sleep(100 * time.Millisecond)
			}
		}
		for _, topic := range []string{"older", "newer"} {
			fill(topic, 5)
			c.delete(topic)
		}
		fill("live", 8)
		c.expectKept("newer")
		_, err := undelete.Copy(c.context(), c.admin, "newer", "newer", undelete.Options{})
		if !strings.Contains(fmt.Sprint(err), "more free space") {
			t.Errorf("an undelete that would displace its own source returns %v", err)
		}
		fill("last", 9)
		c.delete("last")
		c.expectKept()
		if strings.Contains(c.node(1).log.String(), "low on space") {
			t.Error("space was low")
		}
	})
}

func TestTierKeepsExpiredObjectsThroughLeaderChanges(t *testing.T) {
	withTieredCluster(t, 3, []string{"moldau.undelete.retention.ms=30000"}, func(c *tieredCluster) {
		c.createTiered()
		c.fill(5)
		c.awaitTiered()
		prefix := c.keys().SegmentsPrefix()
		expectObjects := func(after time.Duration, want int) {
			t.Helper()
			time.Sleep(after)
			if got := len(c.bucket.Keys(prefix)); got != want {
				t.Fatalf("the bucket has %d objects, want %d", got, want)
			}
		}
		if _, err := c.deleteRecords(2); err != nil {
			t.Fatal(err)
		}
		expectObjects(3*time.Second, 3)
		c.alter("retention.ms=1")
		expiry := time.Now().Add(30 * time.Second)
		expectObjects(15*time.Second, 3)
		c.stop(c.leader("t", 0))
		expectObjects(time.Until(expiry)-time.Second, 3)
		expectObjects(7*time.Second, 0)

		c.alter("retention.ms=-1")
		c.fill(1)
		c.awaitTiered()
		c.deleteTopic()
		expectObjects(25*time.Second, 1)
		expectObjects(10*time.Second, 0)
	})
}

// No backup has the newest records.
func TestTierKeepsWhatAWrongRetentionDeletesLocally(t *testing.T) {
	withTieredCluster(t, 1, []string{"moldau.undelete.retention.ms=60000"}, func(c *tieredCluster) {
		c.createTiered()
		c.fill(2)
		c.awaitTiered()
		c.alter("local.retention.ms=-2", "segment.ms=3600000")
		c.fill(3)
		c.alter("retention.ms=1")
		time.Sleep(5 * tierInterval)
		result, err := undelete.Copy(c.context(), admin.NewClient(c.client()), "t", "u", undelete.Options{})
		if err != nil || len(result.Deletion.Missing) != 1 {
			t.Fatalf("got %+v, %v", result.Deletion, err)
		}
		c.expectRecords("u", c.values[2:]...)

		if _, err := undelete.Purge(c.context(), admin.NewClient(c.client()), []string{"t"}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * tierInterval)
		if err := auditBucket(c.bucket, c.image()); err != nil {
			t.Errorf("after a purge: %v", err)
		}
	})
}

func TestNodeJoinsClusterWithTieredTopic(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTiered()
		added := c.addNode("moldau.join=10.0.0.1:9092", "moldau.remote.storage.url=file:///unused")
		c.node(added).store = c.store
		c.start(added)
		c.awaitBrokers(2)
	})
}
