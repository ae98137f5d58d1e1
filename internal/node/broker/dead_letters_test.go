package broker

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/proto/dlq"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/objectstore/memstore"
)

// In these tests, the group "g" reads t-0 and has the dead-letter topic "dlq.t".
const (
	acceptsDeadLetters = config.DeadLetterEnableKey + "=true"
	namesDeadLetters   = config.DeadLetterTopicKey + "=dlq.t"
	copiesDeadLetters  = config.DeadLetterCopyKey + "=true"
)

// rejectedOffsets stands in for a share partition, so that a test can choose what waits, and when.
type rejectedOffsets struct {
	mu      sync.Mutex
	waiting []share.DeadLetter
}

func (r *rejectedOffsets) DeadLetters() []share.DeadLetter {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.waiting)
}

func (r *rejectedOffsets) DeadLettersWritten(written []share.DeadLetter) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range written {
		r.waiting = slices.DeleteFunc(r.waiting, func(d share.DeadLetter) bool {
			return d.First >= w.First && d.Last <= w.Last
		})
	}
}

// rejectOffsets makes the first n offsets wait for a dead letter on the leader of t-0. Unlike a share
// partition, they do not follow its leadership, so a test with network faults gives t-0 one replica.
func (c *testCluster) rejectOffsets(n moldau.Offset) *rejectedOffsets {
	r := new(rejectedOffsets)
	for offset := range n {
		r.waiting = append(r.waiting, share.DeadLetter{First: offset, Last: offset, DeliveryCount: 1})
	}
	leader := c.leader("t", 0)
	c.broker(leader).deadLetters.NewQueue("g", c.replicaOn(leader, "t"), r).Wake()
	return r
}

func (c *testCluster) awaitArchived(r *rejectedOffsets) {
	c.t.Helper()
	c.await("no offset waits for its dead letter", func() bool { return len(r.DeadLetters()) == 0 })
}

// expectBlocked checks that n offsets still wait after a while, and that the health page gives the reason.
func (c *testCluster) expectBlocked(r *rejectedOffsets, n int, reason string) {
	c.t.Helper()
	<-time.After(time.Minute)
	page := c.page(c.leader("t", 0), "/healthz")
	warning := fmt.Sprintf(`share group "g" that wait for their dead letter: %d; `, n)
	if len(r.DeadLetters()) != n || !strings.Contains(page, warning) || !strings.Contains(page, reason) {
		c.t.Fatalf("%d offsets wait, want %d because of %q:\n%s", len(r.DeadLetters()), n, reason, page)
	}
}

// alterDeadLetterGroup sets key=value configs of the group, and returns the error code.
func (c *testCluster) alterDeadLetterGroup(client *kgo.Client, configs ...string) errcode.Code {
	c.t.Helper()
	group := kmsg.IncrementalAlterConfigsRequestResource{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: "g",
	}
	for _, pair := range configs {
		key, value, _ := strings.Cut(pair, "=")
		group.Configs = append(group.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{
			Name:  key,
			Value: &value,
		})
	}
	req := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{group}}
	resp, err := req.RequestWith(c.context(), client)
	if err != nil {
		c.t.Fatal(err)
	}
	return errcode.Code(resp.Resources[0].ErrorCode)
}

// useDeadLetters gives the group its dead-letter topic, with copies and further configs.
func (c *testCluster) useDeadLetters(configs ...string) {
	c.t.Helper()
	if code := c.alterDeadLetterGroup(c.client(), append(configs, namesDeadLetters, copiesDeadLetters)...); code != 0 {
		c.t.Fatal(code)
	}
	c.awaitImages("the group has its config", func(im *metadata.Image) bool {
		return len(im.Config(metadata.Resource{Type: staterecord.GroupResource, Name: "g"})) > 0
	})
}

// createDeadLetterTopicAway creates the dead-letter topic on the two brokers that do not lead t-0. The
// cluster must be from startBrokersOnlyCluster.
func (c *testCluster) createDeadLetterTopicAway(configs ...string) (leader, follower ident.BrokerID) {
	c.t.Helper()
	others := c.otherThan(1, c.leader("t", 0))
	topic := kmsg.CreateTopicsRequestTopic{
		Topic:             "dlq.t",
		NumPartitions:     -1,
		ReplicationFactor: -1,
		ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{
			{Replicas: []int32{int32(others[0]), int32(others[1])}},
		},
	}
	for _, pair := range append(configs, acceptsDeadLetters) {
		key, value, _ := strings.Cut(pair, "=")
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: &value})
	}
	req := kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{topic}, TimeoutMillis: 10000}
	if resp, err := req.RequestWith(c.context(), c.client()); err != nil || resp.Topics[0].ErrorCode != 0 {
		c.t.Fatal(resp, err)
	}
	c.awaitImages("the topic exists", func(im *metadata.Image) bool { return im.Topic("dlq.t") != nil })
	return others[0], others[1]
}

func (c *testCluster) alterTopic(topic string, configs ...string) {
	c.t.Helper()
	resp, err := kadm.NewClient(c.client()).AlterTopicConfigs(c.context(), alterConfigs(configs), topic)
	if err != nil || resp[0].Err != nil {
		c.t.Fatal(resp, err)
	}
}

// readDeadLetters returns the first n dead letters.
func (c *testCluster) readDeadLetters(n int) (letters []*kgo.Record) {
	c.t.Helper()
	client := c.client(kgo.ConsumeTopics("dlq.t"))
	defer client.Close()
	for ctx := c.context(); len(letters) < n; {
		fetches := client.PollRecords(ctx, n-len(letters))
		if err := fetches.Err(); err != nil {
			c.t.Fatalf("after %d dead letters: %v", len(letters), err)
		}
		letters = append(letters, fetches.Records()...)
	}
	return letters
}

func (c *testCluster) originOf(letter *kgo.Record) (dlq.Origin, []moldau.Header) {
	c.t.Helper()
	var headers []moldau.Header
	for _, h := range letter.Headers {
		headers = append(headers, moldau.Header{Key: []byte(h.Key), Value: h.Value})
	}
	origin, own, err := dlq.Parse(headers)
	if err != nil {
		c.t.Fatal(err)
	}
	return origin, own
}

// expectDeadLetters checks the first dead letters, each given as offset=value or offset=reason.
func (c *testCluster) expectDeadLetters(want ...string) {
	c.t.Helper()
	var got []string
	for _, letter := range c.readDeadLetters(len(want)) {
		origin, _ := c.originOf(letter)
		got = append(got, fmt.Sprintf("%d=%s%s", origin.Offset, letter.Value, origin.Missing))
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("the dead letters are %q, want %q", got, want)
	}
}

// It covers NServiceBus issue 3023, in which the added headers made a message too large for the error
// queue, and Pulsar issue 23181, in which a dead letter lost its key.
func TestDeadLetterIgnoresTheLimitsForProducers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startBrokersOnlyCluster(t, "replica.fetch.max.bytes=1024", "log.retention.check.interval.ms=1000")
		c.createTopic("t", 1, 3, "retention.ms=-1")
		c.useDeadLetters()
		leader, _ := c.createDeadLetterTopicAway("max.message.bytes=1000", "min.insync.replicas=1",
			"message.timestamp.before.max.ms=1000", "retention.ms=3600000")
		original := &kgo.Record{
			Topic:     "t",
			Key:       []byte("key"),
			Value:     make([]byte, 990_000),
			Headers:   []kgo.RecordHeader{{Key: dlq.OffsetHeader, Value: []byte("77")}},
			Timestamp: time.Now().Add(-48 * time.Hour),
		}
		_, _ = rand.NewChaCha8([32]byte{}).Read(original.Value) // it cannot fail
		if err := c.client().ProduceSync(c.context(), original).FirstErr(); err != nil {
			t.Fatal(err)
		}
		c.awaitArchived(c.rejectOffsets(1))
		c.kill(leader) // the follower must have the dead letter by now
		<-time.After(20 * time.Second)

		letter := c.readDeadLetters(1)[0]
		origin, headers := c.originOf(letter)
		if string(letter.Key) != "key" || !bytes.Equal(letter.Value, original.Value) || len(headers) != 1 {
			t.Errorf("the copy has the key %q, %d bytes and the headers %q", letter.Key, len(letter.Value), headers)
		}
		if origin.Offset != 0 || int64(origin.Timestamp) != original.Timestamp.UnixMilli() {
			t.Errorf("the origin is %+v", origin)
		}
	})
}

func TestRecordsWaitForAUsableDeadLetterTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		c.createTopic("t", 1, 1)
		c.produce("t", "a", "b")
		c.useDeadLetters()
		r := c.rejectOffsets(2)
		c.expectBlocked(r, 2, "dlq.t does not exist; create it")
		c.awaitMetric(`moldau_dead_letters_waiting{group="g"}`, 2)
		c.awaitMetric("moldau_dead_letters_blocked_partitions", 1)
		if failures := c.metric("moldau_dead_letter_write_failures_total", 1); failures > 25 {
			t.Errorf("%v attempts in a minute", failures)
		}
		c.createTopic("dlq.t", 1, 1, "cleanup.policy=compact", "message.timestamp.type=LogAppendTime")
		c.expectBlocked(r, 2, "does not accept dead letters")
		c.alterTopic("dlq.t", acceptsDeadLetters)
		c.expectBlocked(r, 2, "set its cleanup.policy=delete")
		c.alterTopic("dlq.t", "cleanup.policy=delete")
		c.awaitArchived(r)
		c.expectDeadLetters("0=a", "1=b")
		c.awaitMetric("moldau_dead_letters_blocked_partitions", 0)
		c.awaitMetric("moldau_dead_letters_written_total", 2)

		if _, err := kadm.NewClient(c.client()).DeleteTopic(c.context(), "dlq.t"); err != nil {
			t.Fatal(err)
		}
		r = c.rejectOffsets(1)
		c.expectBlocked(r, 1, "does not exist")
		c.createTopic("dlq.t", 1, 1, acceptsDeadLetters)
		c.awaitArchived(r)
		c.expectDeadLetters("0=a")
	})
}

func TestRemovingTheDeadLetterTopicFromTheGroupEndsTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		c.createTopic("t", 1, 1)
		c.produce("t", "a")
		c.useDeadLetters()
		r := c.rejectOffsets(1)
		c.expectBlocked(r, 1, "does not exist")
		c.alterDeadLetterGroup(c.client(), config.DeadLetterTopicKey+"=")
		c.awaitArchived(r)
	})
}

func TestAlterConfigsDoesNotDropDeadLettersByOmission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		c.useDeadLetters()
		for _, step := range []struct {
			configs []string
			want    errcode.Code
		}{
			{configs: []string{"share.delivery.count.limit=3"}, want: errcode.InvalidConfig},
			{configs: []string{namesDeadLetters}, want: errcode.InvalidConfig},
			{configs: []string{namesDeadLetters, copiesDeadLetters}},
			{configs: []string{config.DeadLetterTopicKey + "="}},
			{configs: nil},
		} {
			group := kmsg.AlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g"}
			for _, pair := range step.configs {
				key, value, _ := strings.Cut(pair, "=")
				group.Configs = append(group.Configs, kmsg.AlterConfigsRequestResourceConfig{Name: key, Value: &value})
			}
			req := kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{group}}
			resp, err := req.RequestWith(c.context(), c.client())
			if err != nil || errcode.Code(resp.Resources[0].ErrorCode) != step.want {
				t.Errorf("%q: got %+v, %v", step.configs, resp, err)
			}
		}
	})
}

// panickingSource panics during each attempt.
type panickingSource struct{ *rejectedOffsets }

func (panickingSource) DeadLettersWritten([]share.DeadLetter) { panic("a bug") }

func TestPanicBlocksOnlyTheDeadLettersOfItsPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		c.createTopic("t", 1, 1)
		c.createTopic("dlq.t", 1, 1, acceptsDeadLetters)
		c.produce("t", "a")
		c.useDeadLetters()
		r := &rejectedOffsets{waiting: []share.DeadLetter{{DeliveryCount: 1}}}
		c.broker(1).deadLetters.NewQueue("g", c.replicaOn(1, "t"), panickingSource{r}).Wake()
		c.expectBlocked(r, 1, "please report this bug: a bug")
		c.awaitArchived(c.rejectOffsets(1))
		c.node(1).expectsPanic = true
	})
}

func TestRecordIsArchivedOnlyOnceItsDeadLetterIsReplicated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startBrokersOnlyCluster(t)
		c.createTopic("t", 1, 1)
		c.produce("t", "a")
		c.useDeadLetters()
		leader, follower := c.createDeadLetterTopicAway("min.insync.replicas=2")
		c.isolate(follower)
		r := c.rejectOffsets(1)
		c.await("the leader has the dead letter", func() bool {
			log := c.replicaOn(leader, "dlq.t").Log()
			return log != nil && log.End() > 0
		})
		c.expectBlocked(r, 1, "fewer replicas are in sync than min.insync.replicas")
		c.kill(leader)
		c.expectBlocked(r, 1, "dlq.t-0 has no leader")
		c.net.Heal()
		c.start(leader)
		c.awaitArchived(r)
		c.expectDeadLetters("0=a")
	})
}

func TestDeadLetterSurvivesTheLossOfItsLeaderDuringTheWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startBrokersOnlyCluster(t)
		c.createTopic("t", 1, 1)
		c.produce("t", "a")
		c.useDeadLetters()
		leader, follower := c.createDeadLetterTopicAway()
		<-time.After(time.Second)
		c.net.Block(c.node(leader).host, c.node(follower).host)
		r := c.rejectOffsets(1)
		c.await("the leader has the dead letter", func() bool {
			log := c.replicaOn(leader, "dlq.t").Log()
			return log != nil && log.End() > 0
		})
		c.kill(leader)
		c.awaitArchived(r)
		c.expectDeadLetters("0=a")
	})
}

func TestDeadLetterSurvivesAPowerLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, brokersUnsynced)
		c.createTopic("t", 1, 1)
		c.createTopic("dlq.t", 1, 1, acceptsDeadLetters)
		c.produce("t", "a")
		c.useDeadLetters()
		c.awaitArchived(c.rejectOffsets(1))
		c.powerOff(1)
		c.start(1)
		c.expectDeadLetters("0=a")
	})
}

func TestDeadLetterTopicIsCreatedAsDurableAsItsSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, config.DeadLetterAutoCreateKey+"=true", "default.replication.factor=1",
			"log.cleanup.policy=compact")
		c.createTopic("t", 1, 3, "cleanup.policy=delete")
		c.createTopic("dlq_t", 1, 1) // its name collides
		c.produce("t", "a")
		c.useDeadLetters()
		r := c.rejectOffsets(1)
		c.expectBlocked(r, 1, "dlq.t cannot be created: INVALID_TOPIC_EXCEPTION")
		if _, err := kadm.NewClient(c.client()).DeleteTopic(c.context(), "dlq_t"); err != nil {
			t.Fatal(err)
		}
		c.awaitArchived(r)
		c.expectDeadLetters("0=a")
		c.awaitISR("dlq.t", 0, 3)
	})
}

func TestDeadLettersAreCopiedFromTieredStorage(t *testing.T) {
	withTieredCluster(t, 1, nil, func(c *tieredCluster) {
		c.createTiered()
		c.createTopic("dlq.t", 1, 1, acceptsDeadLetters)
		c.useDeadLetters()
		c.fill(4)
		c.awaitTiered()
		if _, err := c.deleteRecords(1); err != nil {
			c.t.Fatal(err)
		}
		c.setHook(func(op memstore.Op) error {
			if isSegmentOp(op, "get") {
				return errors.New("the store is down")
			}
			return nil
		})
		r := c.rejectOffsets(4)
		c.expectBlocked(r, 3, "check the object store")
		c.setHook(nil)
		c.awaitArchived(r)
		c.expectDeadLetters("0=deleted", "1=0001", "2=0002", "3=0003")
		c.awaitMetric("moldau_dead_letters_without_original_total", 1)
	})
}

func TestDeadLetterConfigIsChecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startACLCluster(t, 1)
		c.addACL(access.Allow, "alice", access.AlterConfigs, access.Group, "g", "*")
		c.addACL(access.Allow, "alice", access.Write, access.Topic, "dlq.alice", "*")
		alice := c.clientAs("alice")
		c.addACL(access.Allow, "alice", access.Read, access.Topic, "own", "*")
		name := config.DeadLetterTopicKey + "="
		sources := config.DeadLetterSourcesKey + "="
		for _, setting := range []string{name + "dlq.alice", copiesDeadLetters} {
			if got := c.alterDeadLetterGroup(alice, setting); got != errcode.GroupAuthorizationFailed {
				t.Errorf("%s without permission to consume: got %v", setting, got)
			}
		}
		c.addACL(access.Allow, "alice", access.Read, access.Group, "g", "*")
		for _, step := range []struct {
			client *kgo.Client
			config string
			want   errcode.Code
		}{
			{client: c.admin, config: name + "orders", want: errcode.InvalidConfig},
			{client: c.admin, config: name + "dlq.a b", want: errcode.InvalidConfig},
			{client: c.admin, config: name + "dlq." + strings.Repeat("x", 246), want: errcode.InvalidConfig},
			{client: alice, config: name + "dlq.bob", want: errcode.TopicAuthorizationFailed},
			{client: c.admin, config: name + "dlq.bob"},
			{client: alice, config: config.DeadLetterCopyKey + "= TRUE", want: errcode.TopicAuthorizationFailed},
			{client: alice, config: "share.isolation.level=read_committed"},
			{client: alice, config: name + "dlq.alice", want: errcode.ClusterAuthorizationFailed},
			{client: c.admin, config: sources + "secret"},
			{client: alice, config: name + "dlq.alice", want: errcode.TopicAuthorizationFailed},
			{client: alice, config: name, want: errcode.TopicAuthorizationFailed},
			{client: c.admin, config: name},
			{client: alice, config: sources + "own", want: errcode.TopicAuthorizationFailed},
			{client: c.admin, config: sources},
			{client: alice, config: sources + "own"},
			{client: alice, config: name + "dlq.alice"},
			{client: alice, config: copiesDeadLetters},
			{client: alice, config: sources + "own,secret", want: errcode.TopicAuthorizationFailed},
			{client: alice, config: sources + " ", want: errcode.ClusterAuthorizationFailed},
			{client: alice, config: name},
		} {
			if got := c.alterDeadLetterGroup(step.client, step.config); got != step.want {
				t.Errorf("%.60s: got %v, want %v", step.config, got, step.want)
			}
		}
		replace := kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig,
			ResourceName: "g",
			Configs: []kmsg.AlterConfigsRequestResourceConfig{
				// The request omits the topics.
				{Name: config.DeadLetterTopicKey, Value: new("dlq.alice")},
				{Name: config.DeadLetterCopyKey, Value: new("true")},
			},
		}}}
		resp, err := replace.RequestWith(c.context(), alice)
		if err != nil || errcode.Code(resp.Resources[0].ErrorCode) != errcode.ClusterAuthorizationFailed {
			t.Errorf("AlterConfigs: %+v, %v", resp, err)
		}
	})
}

// A user prepares a group before its real owner consumes a topic that the user may not read.
func TestDeadLettersOfAnUndeclaredTopicWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, "authorizer.class.name="+config.StandardAuthorizer, "super.users=User:ANONYMOUS",
			config.DeadLetterAutoCreateKey+"=true")
		c.createTopic("t", 1, 1)
		(&shareFetchTest{testCluster: c}).produceBatch("t", 0, 1, 10)
		c.useDeadLetters(config.DeadLetterSourcesKey + "=own")
		rejected := c.rejectOffsets(1)
		c.expectBlocked(rejected, 1, "the topic t is not in the group's moldau.queue.topics")
		c.useDeadLetters(config.DeadLetterSourcesKey + "=own,t")
		c.awaitArchived(rejected)
	})
}

func TestCreatingADeadLetterTopicNeedsPermission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startACLCluster(t, 1, config.DeadLetterAutoCreateKey+"=true")
		c.addACL(access.Allow, "alice", access.All, access.Group, "g", "*")
		c.addACL(access.Allow, "alice", access.Read, access.Topic, "t", "*")
		c.addACL(access.Allow, "alice", access.Write, access.Topic, "dlq.t", "*")
		configs := []string{namesDeadLetters, config.DeadLetterSourcesKey + "=t"}
		if got := c.alterDeadLetterGroup(c.clientAs("alice"), configs...); got != errcode.TopicAuthorizationFailed {
			t.Errorf("without CREATE: %v", got)
		}
		c.addACL(access.Allow, "alice", access.Create, access.Topic, "dlq.t", "*")
		if got := c.alterDeadLetterGroup(c.clientAs("alice"), configs...); got != errcode.None {
			t.Errorf("with CREATE: %v", got)
		}
	})
}

func TestClaimingATopicForAQueueNeedsPermission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startACLCluster(t, 1)
		c.addACL(access.Allow, "alice", access.All, access.Group, "g", "*")
		claim := "moldau.queue.created.topic.ids=a,b " + c.broker(1).cluster.Image().Topic("orders").ID.String()
		if got := c.alterDeadLetterGroup(c.clientAs("alice"), claim); got != errcode.TopicAuthorizationFailed {
			t.Errorf("without CREATE: %v", got)
		}
		c.addACL(access.Allow, "alice", access.Create, access.Topic, "orders", "*")
		if got := c.alterDeadLetterGroup(c.clientAs("alice"), claim); got != errcode.None {
			t.Errorf("with CREATE: %v", got)
		}
	})
}
