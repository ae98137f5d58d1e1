package console

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/internal/testkit/process"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/test/support/subject"
)

type namedLag struct {
	Name string
	admin.Lag
}

func lagOf(rows []namedLag, name string) admin.Lag {
	if i := slices.IndexFunc(rows, func(r namedLag) bool { return r.Name == name }); i >= 0 {
		return rows[i].Lag
	}
	return admin.Lag{Records: -1}
}

// applications returns one of the streams library, and one of Kafka Streams for each group protocol.
func applications() []string { return []string{"app", "java-classic", "java-streams"} }

func committingGroups() []string {
	return append(applications(), "billing", "moldau-pipe-copy", "moldau-pg-sink-archive")
}

// lagViews returns each way to see the lag of the readers of startReaders.
func lagViews(t *testing.T, node *subject.Node) map[string]func() admin.Lag {
	views := map[string]func() admin.Lag{}
	page := func(path, name string) {
		views["page "+path+" "+name] = func() admin.Lag { return lagOf(askAPI[[]namedLag](t, node, path, nil), name) }
	}
	command := func(line, name string) {
		views["command "+line+" "+name] = func() admin.Lag { return lagOf(askCommand[[]namedLag](t, node, line), name) }
	}
	for _, group := range append(committingGroups(), "jobs") {
		page("groups", group)
		page("topic/groups?name=orders", group)
		command("group list", group)
		command("group describe "+group, group)
		views["page of "+group] = func() admin.Lag { return askAPI[admin.Lag](t, node, "group?name="+group, nil) }
	}
	for _, app := range applications() {
		page("applications", app)
		views["page of the application "+app] = func() admin.Lag {
			return askAPI[struct{ Lag admin.Lag }](t, node, "application?name="+app, nil).Lag
		}
		for _, line := range []string{"streams lag " + app, "streams describe " + app} {
			views["command "+line] = func() admin.Lag { return askCommand[admin.Lag](t, node, line) }
		}
	}
	page("connectors", "lake")
	command("iceberg status", "lake")
	for name, system := range map[string]string{"copy": "pipe", "archive": "pg"} {
		page("connectors", name)
		command(system+" status", name)
		command("run status", name)
	}
	return views
}

// startReaders makes a reader of each kind consume the records of orders, and stop.
func startReaders(t *testing.T, node *subject.Node, cl client, records int) {
	runCommand(t, node, "queue create jobs --topic orders --use-existing")
	runCommand(t, node, fmt.Sprintf("queue work jobs --max %d -- true", records))
	runCommand(t, node, "consume orders --group billing --until end")
	runCommand(t, node, "topic create copies")
	runCommand(t, node, "pipe copy --topics orders --to copies --until end")
	builder := streams.NewBuilder()
	streams.Source(builder, "orders", serde.String, serde.String).ForEach(func(_, _ string) {})
	topology, err := builder.Build()
	must(t, err)
	app, err := streams.New(topology, streams.Config{ApplicationID: "app", Brokers: []string{node.Address}})
	must(t, err)
	must(t, app.CatchUp(t.Context()))
	runKafkaStreams(t, node, cl, records)

	// A sink without its database repeats its last lag.
	var offsets kadm.Offsets
	offsets.AddOffset("orders", 0, int64(records), -1)
	must(t, cl.admin.CommitAllOffsets(t.Context(), "moldau-pg-sink-archive", offsets))
	report(t, node, admin.Postgres, admin.ConnectorStatus{
		Kind:   admin.ConnectorSink,
		Name:   "archive",
		State:  admin.ConnectorRetrying,
		Tables: []admin.ConnectorTable{{Table: "orders", Topic: "orders", Lag: new(int64(0))}},
	})
}

// runKafkaStreams runs the Java applications until they have committed the records.
func runKafkaStreams(t *testing.T, node *subject.Node, cl client, records int) {
	java := startStreamsProgram(t, "testdata/Readers.java", node.Address, t.TempDir())
	defer java.Kill()
	for _, app := range applications()[1:] {
		poll.Every(time.Second).For(5*time.Minute).Until(t, app+" has committed", func() bool {
			offsets, _ := cl.admin.FetchOffsets(t.Context(), app)
			return offsets["orders"][0].At == int64(records)
		})
	}
}

// startIcebergSink starts a sink that commits what orders has now, and nothing later. It returns a view of its metric.
func startIcebergSink(t *testing.T, node *subject.Node) (metric func() admin.Lag) {
	subject.InstallIceberg(t)
	address := freeAddress(t)
	sink, err := process.Start(subject.NewCommand(t, t.Context(), "-b", node.Address, "iceberg", "sink", "lake",
		"--topics", "orders", "--warehouse", t.TempDir(), "--commit-interval", "1h", "--metrics-address", address))
	must(t, err)
	t.Cleanup(sink.Kill)
	return metricView(&subject.Node{HTTP: address}, "moldau_iceberg_sink_lag")
}

func metricView(server *subject.Node, name string) func() admin.Lag {
	return func() admin.Lag {
		records, exists := server.Metrics()[name]
		return admin.Lag{Records: int64(records), IsLowerBound: !exists}
	}
}

// report acts as a running connector, until the test ends.
func report(t *testing.T, node *subject.Node, system admin.ConnectorSystem, status admin.ConnectorStatus) {
	t.Helper()
	topic := system.StatusTopic()
	connect(t, node.Address).createTopic(topic, 1, 1)
	member := connect(t, node.Address, kgo.ConsumerGroup(system.CopiesGroup(status.Kind, status.Name)), kgo.ConsumeTopics(topic))
	background(t, func(ctx context.Context) {
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			status.Time = time.Now()
			value, _ := json.Marshal(status) // plain values
			member.ProduceSync(ctx, &kgo.Record{Topic: topic, Key: []byte(status.Name), Value: value})
		}
	})
}

func awaitLag(t *testing.T, situation string, views map[string]func() admin.Lag, want admin.Lag) {
	t.Helper()
	for name, view := range views {
		var got admin.Lag
		agrees := func() bool {
			got = view()
			return reflect.DeepEqual(got, want)
		}
		if !poll.Every(200 * time.Millisecond).For(25 * time.Second).Wait(agrees) {
			t.Fatalf("%s: the %s shows %+v, want %+v", situation, name, got, want)
		}
	}
}

func TestEveryViewHasTheTrueLag(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t, "group.initial.rebalance.delay.ms=0", "group.streams.initial.rebalance.delay.ms=0")
	cl := connect(t, node.Address)
	cl.createTopic("orders", 1, 1)
	cl.produce(orders(5)...)
	startReaders(t, node, cl, 5)
	metrics := map[string]func() admin.Lag{"metric of the Iceberg sink": startIcebergSink(t, node)}
	views := lagViews(t, node)
	awaitLag(t, "caught up", metrics, admin.Lag{})
	awaitLag(t, "caught up", views, admin.Lag{})

	cl.produce(orders(400)...)
	awaitLag(t, "stopped", views, admin.Lag{Records: 400})
	awaitLag(t, "stopped", metrics, admin.Lag{Records: 400})
	for _, group := range committingGroups() {
		// rules.yml records the lag from these.
		offset := fmt.Sprintf(`kafka_consumergroup_current_offset{consumergroup=%q,topic="orders",partition="0"} 5`, group)
		poll.Until(t, "the metrics have the lag of "+group, func() bool {
			_, metrics := node.Page("/metrics")
			return strings.Contains(metrics, offset+"\n") &&
				strings.Contains(metrics, `moldau_partition_records_end_offset{topic="orders",partition="0"} 405`)
		})
	}

	open := connect(t, node.Address, kgo.TransactionalID("checkout"), kgo.TransactionTimeout(10*time.Minute))
	must(t, open.BeginTransaction())
	open.produce(orders(1)...)
	cl.produce(orders(99)...)
	blocked := admin.Lag{Records: 500, BlockedBy: []string{"checkout"}}
	awaitLag(t, "behind a transaction", views, blocked)
	awaitLag(t, "behind a transaction", metrics, admin.Lag{Records: 500})
	if queue := askCommand[[]namedLag](t, node, "queue list"); !slices.Equal(queue[0].BlockedBy, blocked.BlockedBy) {
		t.Errorf("the queue is blocked by %q", queue[0].BlockedBy)
	}
	b := openTab(t, "http://"+node.HTTP)
	b.visitAll("blocked-", "connectors|behind transaction checkout 500", "queue?name=jobs|wait for a transaction",
		"application?name=app|wait for a transaction", "application?name=java-streams|wait for a transaction",
		"application?name=java-classic|wait for a transaction", "|archive (PostgreSQL sink) is not working")

	must(t, open.EndTransaction(t.Context(), kgo.TryCommit))
	runCommand(t, node, "topic trim-prefix orders --before 305")
	// A queue moves its start offset, and reports those records as expired.
	maps.DeleteFunc(views, func(name string, _ func() admin.Lag) bool { return strings.Contains(name, "jobs") })
	// The Iceberg sink has read them, and will commit them.
	for name, view := range views {
		if strings.Contains(name, "lake") {
			metrics[name] = view
			delete(views, name)
		}
	}
	awaitLag(t, "trimmed", metrics, admin.Lag{Records: 200})
	awaitLag(t, "trimmed", views, admin.Lag{Records: 200, DeletedUnread: 300})
}

func TestConsumerThatNeverCommitsHasAnUnknownLag(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t, "group.initial.rebalance.delay.ms=0")
	cl := connect(t, node.Address)
	cl.createTopic("orders", 2, 1)
	cl.produce(orders(50)...)
	connect(t, node.Address, kgo.ConsumerGroup("idle"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
	awaitLag(t, "never committed", map[string]func() admin.Lag{
		"list":    func() admin.Lag { return lagOf(askAPI[[]namedLag](t, node, "groups", nil), "idle") },
		"topic":   func() admin.Lag { return lagOf(askAPI[[]namedLag](t, node, "topic/groups?name=orders", nil), "idle") },
		"command": func() admin.Lag { return lagOf(askCommand[[]namedLag](t, node, "group list"), "idle") },
	}, admin.UnknownLag())
	openTab(t, "http://"+node.HTTP).visit("/group?name=idle", "Lag unknown", "Records at least –")
}

func TestStoppedPipeLeadsToItsRecordAndRejects(t *testing.T) {
	skipInSample(t)
	node := subject.StartNode(t, "group.initial.rebalance.delay.ms=0")
	cl := connect(t, node.Address, kgo.DefaultProduceTopic("orders"))
	for _, topic := range []string{"orders", "copies", "rejects"} {
		cl.createTopic(topic, 1, 1)
	}
	cl.produce(kgo.StringRecord(`{"a":1}`), kgo.StringRecord(`{"b":"the odd one"}`), kgo.StringRecord(`{"a":1}`))
	const flags = " --topics orders --to copies --map del(.value.a) --until end"
	runCommand(t, node, "pipe lenient --rejects rejects"+flags)
	if _, _, code := subject.RunCommand(t, strings.Fields("-b "+node.Address+" pipe strict"+flags)...); code == 0 {
		t.Fatal("the pipe has not stopped")
	}
	b := openTab(t, "http://"+node.HTTP)
	b.visit("/connectors", "1 in rejects", "moldau-pipe-strict pipe stopped")
	b.fill("[type=search]", "strict")
	b.awaitGone("lenient")
	b.click("Show the record")
	b.see("Offset 1 of partition 0", "the odd one")

	b.visit("/groups", "moldau-pipe-strict")
	b.awaitGone(".copies")
	b.visit("/group?name=moldau-pipe-lenient")
	b.click("Delete group")
	b.fill("confirmation", "moldau-pipe-lenient")
	b.click("Delete group")
	b.see("writes all its records again")
}
