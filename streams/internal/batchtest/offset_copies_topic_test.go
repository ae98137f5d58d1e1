package batchtest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

const mayGoUnnoticed = "restored offsets may go unnoticed"

// copiedCount returns a topology that keeps copies of its offsets with either guarantee.
func copiedCount(t *testing.T) *streams.Topology {
	b := streams.NewBuilder()
	byValue(textSource(b, "in")).Count(streams.Materialized("counts")).ToStream().To("out")
	return build(t, b)
}

// sharedLog collects the messages and errors of a running application.
type sharedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *sharedLog) add(msg string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fmt.Fprintln(&l.text, msg, err)
}

func (l *sharedLog) expect(t *testing.T, want string) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !strings.Contains(l.text.String(), want) {
		t.Errorf("the log lacks %q:\n%s", want, &l.text)
	}
}

// countOnBroker lets copiedCount process one record, and returns its log.
func countOnBroker(t *testing.T, c *moldautest.Cluster, config streams.Config) *sharedLog {
	t.Helper()
	c.Produce(t, &kgo.Record{Topic: "in", Key: []byte("a"), Value: []byte("a")})
	log := new(sharedLog)
	config.ApplicationID = application
	config.Brokers = c.Addrs()
	config.Workers = 2
	config.Logger = logtest.To(log.add)
	app, err := streams.New(copiedCount(t), config)
	if err != nil {
		t.Fatal(err)
	}
	if err := app.CatchUp(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.Consume(t, "out", 1)
	return log
}

// startWithCopiesACLs starts a broker that allows only some operations on the topic of the copies.
func startWithCopiesACLs(t *testing.T, exists bool, allowed ...kadm.ACLOperation) *moldautest.Cluster {
	c := moldautest.Start(t, moldautest.Topics(2, "in", "out"), moldautest.Config(
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found=true"))
	if exists {
		c.CreateTopic(t, offsetCopiesTopic, 1)
	}
	admin := kadm.NewClient(c.Client(t))
	acls := kadm.NewACLs().Topics(offsetCopiesTopic).ResourcePatternType(kadm.ACLPatternLiteral)
	if _, err := admin.CreateACLs(t.Context(), acls.Allow("User:ANONYMOUS").Operations(allowed...)); err != nil {
		t.Fatal(err)
	}
	poll.Until(t, "the ACLs apply", func() bool {
		_, err := admin.DescribeTopicConfigs(t.Context(), offsetCopiesTopic)
		return errors.Is(err, kerr.TopicAuthorizationFailed)
	})
	return c
}

func TestConfigsOfOffsetCopiesAreNotAuthorized(t *testing.T) {
	t.Parallel()
	c := startWithCopiesACLs(t, true /* exists */, kadm.OpRead, kadm.OpWrite)
	configs := map[string]map[string]string{"*": {"segment.ms": "3600000"}}
	countOnBroker(t, c, streams.Config{TopicConfigs: configs}).expect(t, "cannot set the configs")
}

func TestOffsetCopiesAreCreatedWhileABrokerIsDown(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("it starts three brokers")
	}
	c := moldautest.Start(t, moldautest.Brokers(3), moldautest.Config("default.replication.factor=1"))
	client := c.Client(t)
	admin := kadm.NewClient(client)
	if _, err := admin.CreateTopics(t.Context(), 2, 3, nil /* configs */, "in", "out"); err != nil {
		t.Fatal(err)
	}
	countOnBroker(t, c, streams.Config{})
	if _, err := admin.DeleteTopic(t.Context(), offsetCopiesTopic); err != nil {
		t.Fatal(err)
	}
	c.AwaitInSync(t)
	c.Stop(t, 3)
	describe := func() *kmsg.MetadataResponse {
		r := kmsg.NewPtrMetadataRequest()
		r.Topics = []kmsg.MetadataRequestTopic{{Topic: new(offsetCopiesTopic)}}
		resp, _ := r.RequestWith(t.Context(), client) // nil after an error
		return resp
	}
	poll.Until(t, "the broker and the topic are gone", func() bool {
		resp := describe()
		return resp != nil && len(resp.Brokers) == 2 && len(resp.Topics[0].Partitions) == 0
	})
	countOnBroker(t, c, streams.Config{})
	var resp *kmsg.MetadataResponse
	poll.Until(t, "a broker responds", func() bool {
		resp = describe()
		return resp != nil
	})
	for _, p := range resp.Topics[0].Partitions { // the topic may also be left to the next start
		if len(p.Replicas) != 3 {
			t.Errorf("the replicas are %v, want three", p.Replicas)
		}
	}
}

// tooFewBrokers is a client that cannot create topics.
type tooFewBrokers struct{ *instance }

func (tooFewBrokers) CreateTopics(context.Context, []cluster.Topic) error {
	return cluster.ErrorFor(errcode.InvalidReplicationFactor, "create topics")
}

func TestOffsetCopiesCannotBeCreated(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 2)
	r.start(1, copiedCount(t).Plan(), textConfig())
	i := r.instances[0]
	i.kill()
	r.cluster.DeleteTopic(offsetCopiesTopic)
	log := new(sharedLog)
	i.config.Logger = logtest.To(log.add)
	r.putInEachPartition()
	runner := taskrunner.New(tooFewBrokers{i}, i.plan, i.config)
	r.must(runner.StartManual(t.Context()))
	r.must(runner.RunUntilIdle(i.now()))
	log.expect(t, mayGoUnnoticed)
}

func TestSegmentsOfOffsetCopiesStaySmall(t *testing.T) {
	t.Parallel()
	large := map[string]string{"segment.bytes": "1073741824"}
	config := textConfig()
	config.TopicConfigs = taskrunner.TopicConfigs{"*": large}
	r := newTextRun(t, 1)
	r.start(1, copiedCount(t).Plan(), config)
	for _, when := range []string{"creation", "a change"} {
		configs, err := r.cluster.Configs(t.Context(), []string{offsetCopiesTopic})
		r.must(err)
		if got := configs[offsetCopiesTopic]["segment.bytes"]; got != "4194304" {
			t.Errorf("segment.bytes is %s after %s", got, when)
		}
		r.must(r.cluster.SetConfigs(t.Context(), offsetCopiesTopic, large))
		r.expectRestart()
	}
}

func TestOffsetCopiesAreNoLongerUsed(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	r.createTopic(offsetCopiesTopic, 1)
	log := new(sharedLog)
	config := textConfig()
	config.Logger = logtest.To(log.add)
	r.start(1, build(t, forwarding(false)).Plan(), config)
	log.expect(t, "has only copies of offsets")
}
