package console

import (
	"context"
	"crypto/rand"
	"fmt"
	"math"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/test/support/subject"
)

// visitAll opens pages, given as a path followed by the texts that it must show, separated by "|".
func (tb *tab) visitAll(prefix string, pages ...string) {
	tb.t.Helper()
	for _, page := range pages {
		parts := strings.Split(page, "|")
		tb.visit("/"+parts[0], parts[1:]...)
		tb.inspect(prefix + strings.NewReplacer("?", "-", "=", "-", "&", "-").Replace(parts[0]))
	}
}

// background runs f until the test ends or the result is called.
func background(t *testing.T, f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { f(ctx) })
	t.Cleanup(wg.Wait)
	return func() { cancel(); wg.Wait() }
}

// produceSteadily writes a varying number of records to a topic ten times a second.
func produceSteadily(t *testing.T, cl client, topic string) {
	background(t, func(ctx context.Context) {
		for i := 0; ctx.Err() == nil; i++ {
			for _, r := range orders(40 + i%230/8 + i%70/5) {
				r.Topic, r.Timestamp = topic, time.Time{}
				cl.TryProduce(ctx, r, nil)
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}

func TestEmptyCluster(t *testing.T) {
	skipInSample(t)
	b := openTab(t, "http://"+subject.StartNode(t).HTTP)
	b.visitAll("", "|The cluster is healthy|1 of 1|moldau topic create", "brokers|Metadata quorum|Leader",
		"topics|No topics yet", "clients|moldau-console|No subscriptions", "client?instance=x|has not pushed",
		"groups|No consumer groups", "transactions|No open transactions",
		"applications|No streams applications", "connectors|No connectors", "users|No users",
		"acls|ACLs are not enforced", "quotas|No quotas", "topic?name=x|does not exist",
		"group?name=x|does not exist", "application?name=x|does not exist")
}

func TestBrokerDown(t *testing.T) {
	skipInSample(t)
	nodes := subject.StartCluster(t, 3, "group.initial.rebalance.delay.ms=0")
	cl := connect(t, nodes[0].Address)
	cl.createTopic("orders", 6, 3)
	cl.createTopic("clicks", 3, 1)
	cl.produce(orders(100)...)
	produceSteadily(t, cl, "orders")
	consumer := connect(t, nodes[0].Address, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"),
		kgo.AutoCommitInterval(time.Second))
	background(t, func(ctx context.Context) {
		for ctx.Err() == nil {
			consumer.PollFetches(ctx)
		}
	})
	b := openTab(t, "http://"+nodes[0].HTTP)
	b.visit("/", "The cluster is healthy", "3 of 3")
	b.await(`() => [...document.querySelectorAll('.legend b')].filter((e) => parseFloat(e.textContent) > 0).length >= 3`)
	b.page.MustElement(".plot").MustHover()
	b.awaitCount(".hovered .tooltip b", 2)
	b.visitAll("up-", "|Groups by lag|billing", "topics|Largest lag", "topic?name=orders&tab=consumers|billing Stable",
		"topic?name=orders&tab=traffic|Produced", "broker?id=2|interrupts clients")

	nodes[2].Kill()
	b.visitAll("", "|Some partitions are unavailable|2 of 3|Offline: 1 partition|Broker 3 is down",
		"brokers|Down", "broker?id=3|sends no heartbeats|Latency",
		"topics|1 offline|6 under-replicated", "topic?name=clicks|has no leader", "topic?name=orders|50 records",
		"topic?name=orders&tab=partitions|3 · out of sync", "groups|billing",
		"group?name=billing|orders", "transactions|No open",
		"applications|No streams", "users|No users")
	nodes[1].Kill()
	b.visitAll("no-quorum", "|1 of 3|no leader", "topics|orders")
	nodes[0].Kill()
	b.see("does not respond", "orders")
	b.inspect("gone")
}

// startSlowMove fills a topic with one replica, and starts to move it to another broker, which takes half an hour.
func (c client) startSlowMove(topic string) {
	for range 20 {
		value := make([]byte, 900_000)
		rand.Read(value) // so that it is not compressed
		c.produce(&kgo.Record{Topic: topic, Value: value})
	}
	ctx := c.t.Context()
	topics, err := c.admin.ListTopics(ctx, topic)
	must(c.t, err)
	target := topics[topic].Partitions[0].Leader%3 + 1
	_, err = c.admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{
		{Name: "follower.replication.throttled.replicas", Value: new("*")},
	}, topic)
	must(c.t, err)
	_, err = c.admin.AlterBrokerConfigs(ctx, []kadm.AlterConfig{
		{Name: "follower.replication.throttled.rate", Value: new("10000")},
	}, target)
	must(c.t, err)
	var req kadm.AlterPartitionAssignmentsReq
	req.Assign(topic, 0, []int32{target})
	altered, err := c.admin.AlterPartitionAssignments(ctx, req)
	must(c.t, err)
	must(c.t, altered.Error())
}

func TestReassignment(t *testing.T) {
	skipInSample(t)
	nodes := subject.StartCluster(t, 3)
	cl := connect(t, nodes[0].Address)
	cl.createTopic("orders", 1, 1)
	cl.startSlowMove("orders")
	b := openTab(t, "http://"+nodes[0].HTTP)
	b.visit("/", "Reassignments in progress", "of 17.2 MiB")
	b.page.MustEval(`() => scrollTo(0, 1000)`)
	b.inspect("running")
	b.click("Cancel all")
	b.click("Cancel reassignments")
	b.see("Cancelled 1 reassignment")
	b.awaitGone("Reassignments in progress")
}

func TestTieredTopic(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t, "moldau.remote.storage.url=file://"+t.TempDir(), "log.segment.bytes=1048576")
	cl := connect(t, node.Address, kgo.ProducerBatchCompression(kgo.NoCompression()))
	topic := subject.CreateTopic(t, node.Address, 1, "remote.storage.enable=true")
	for range 4 {
		cl.produce(&kgo.Record{Topic: topic, Value: make([]byte, 900_000)})
	}
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/topics", "tiered", "3.4 MiB local, 2.6 MiB remote")
	b.visit("/topic?name="+topic, "Remote size")
	b.click("Partitions")
	b.see("Tiered storage", "0 to 2", "0 to 3")
	b.inspect("partitions")
}

func TestManyTopics(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t)
	cl := connect(t, node.Address, kgo.RequestTimeoutOverhead(time.Minute))
	for batch := range 10 {
		var names []string
		for i := range 1000 {
			names = append(names, fmt.Sprintf("topic-%04d", batch*1000+i))
		}
		created, err := cl.admin.CreateTopics(t.Context(), 1, 1, nil, names...)
		must(t, err)
		must(t, created.Error())
	}
	cl.produce(&kgo.Record{Topic: "topic-7777", Value: []byte("needle")})
	b := openTab(t, "http://"+node.HTTP)
	b.visitAll("", "|Topics 10,000|healthy", "brokers|10,000", "broker?id=1|Replicas 10,000",
		"groups|No consumer", "applications|No streams", "topics|1–50 of 10,000")
	b.click("Next")
	b.see("51–100 of 10,000", "topic-0050")
	b.click("Offsets")
	b.await(`() => document.querySelector('tbody a').textContent === 'topic-7777'`)
	b.fill("[type=search]", "-777")
	b.awaitCount("tbody tr", 10)
	b.click("topic-7777")
	b.see("needle")
}

func TestGroups(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t, "group.initial.rebalance.delay.ms=0")
	cl := connect(t, node.Address)
	cl.createTopic("orders", 1, 1)
	cl.produce(orders(100)...)
	const name = "../" + markup
	consumer := connect(t, node.Address, kgo.ConsumerGroup(name), kgo.ConsumeTopics("orders"),
		kgo.DisableAutoCommit(), kgo.ClientID("<i>worker"))
	must(t, consumer.CommitRecords(t.Context(), consumer.PollRecords(t.Context(), 30).Records()...))
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/groups", "Stable", "orders 70")
	b.inspect("list")
	b.click(name)
	b.see("Lag 70", "Records 70", "<i>worker")
	b.inspect("lag")
	b.click("Members")
	b.see("127.0.0.1 orders 0")
	b.inspect("members")
	b.click("Reset offsets")
	b.see("The group has active members")
	b.click("Preview")
	b.see("cannot set offsets while the group has active members")

	consumer.Close()
	b.visit("/group?tab=rebalances&name="+url.QueryEscape(name), "joined", "left", "Empty")
	b.awaitCount("main img, main script, main i", 0)
	b.inspect("rebalances")
	b.click("Reset offsets")
	b.fill("from", "offset", "offset", "10")
	b.click("Preview")
	b.see("orders 0 30 10 Reads 20 again")
	offsets, err := cl.admin.FetchOffsets(t.Context(), name)
	if at := offsets["orders"][0].At; err != nil || at != 30 {
		t.Fatalf("after the preview, the offset is %d (%v), want 30", at, err)
	}
	b.click("Apply")
	b.see("Lag 90")
	b.click("Delete group")
	b.fill("confirmation", name)
	b.click("Delete group")
	b.see("No consumer groups")
}

// TestResetOnePartition repairs a committed offset that a JavaScript number cannot hold.
func TestResetOnePartition(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t)
	cl := connect(t, node.Address, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	cl.createTopic("orders", 2, 1)
	cl.produce(orders(10)...)
	var offsets kadm.Offsets
	offsets.AddOffset("orders", 0, math.MaxInt64, -1)
	offsets.AddOffset("orders", 1, 0, -1)
	must(t, cl.admin.CommitAllOffsets(t.Context(), "billing", offsets))
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/group?name=billing", "9,223,372,036,854,775,807 10 Beyond the end", "Lag unknown")
	b.inspect("beyond")
	b.click("Reset offsets")
	b.fill("partition", "0", "from", "offset", "offset", "4")
	b.click("Preview")
	b.see("Reads 9,223,372,036,854,775,803 again")
	b.click("Apply")
	b.see("Reset the offsets of 1 partition", "Lag 6")
}

func TestTransactions(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t)
	cl := connect(t, node.Address, kgo.TransactionalID("checkout-1"), kgo.TransactionTimeout(10*time.Minute))
	cl.createTopic("orders", 1, 1)
	must(t, cl.BeginTransaction())
	cl.produce(orders(1)...)
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/topic?name=orders", "No records")
	b.clickOn("[name=uncommitted]", "")
	b.see("A-0000")
	b.visitAll("", "transactions|checkout-1 Ongoing orders")
	b.click("Abort")
	b.click("Abort transaction")
	b.see("No open transactions")
	if err := cl.EndTransaction(t.Context(), kgo.TryCommit); err == nil {
		t.Error("the producer has committed an aborted transaction")
	}
}

func TestStreamsApplication(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t, "group.initial.rebalance.delay.ms=0")
	cl := connect(t, node.Address)
	cl.createTopic("orders", 2, 1)
	cl.createTopic("order-counts", 2, 1)
	cl.produce(orders(100)...)
	builder := streams.NewBuilder()
	var service sync.RWMutex // blocks the application while it is locked
	source := streams.Source(builder, "orders", serde.String, serde.String).Peek(func(_, _ string) {
		service.RLock()
		defer service.RUnlock()
	})
	streams.GroupBy(source,
		func(key, _ string) string { return key[:10] }).Count(streams.Materialized("counts")).ToStream().To(
		"order-counts")
	topology, err := builder.Build()
	must(t, err)
	app, err := streams.New(topology, streams.Config{ApplicationID: "counter", Brokers: []string{node.Address}})
	must(t, err)
	stop := background(t, func(ctx context.Context) {
		if err := app.Run(ctx); err != nil && ctx.Err() == nil {
			t.Error(err)
		}
	})
	b := openTab(t, "http://"+node.HTTP)
	b.visitAll("", "applications|counter Stable Moldau streams")
	b.click("counter")
	b.awaitCount(".node.subtopology", 2)
	b.awaitCount(".node.repartition, .node.store", 2)
	b.see("order-counts", "Lag 0")
	b.inspect("topology")
	b.visitAll("", "application?name=counter&tab=tasks|1_1", "application?name=counter&tab=members|0_0",
		"application?name=counter&tab=topics|changelog", "application?name=counter&tab=watermarks|Watermarks")
	service.Lock()
	cl.produce(orders(1)...)
	poll.Until(t, "a task is stuck", func() bool { return len(app.Status().Stuck) > 0 })
	b.visitAll("stuck-", "applications|counter Stuck", "application?name=counter|These tasks are stuck: 0_")
	service.Unlock()
	b.see("Stable", "Lag 0")
	stop()
	cl.produce(orders(42)...)
	b.visitAll("stopped-", "application?name=counter|lag 42")
}
