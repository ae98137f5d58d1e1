package livedin

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/test/support/peers"
)

func (c *Cluster) addTopics() {
	c.mustRun(
		"topic create lines counts orders payments refunds scratch shop-logs -p 2",
		"topic create customers -c cleanup.policy=compact",
		"topic create ledger -c moldau.protected=true",
		"topic create events -c remote.storage.enable=true -c local.retention.ms=1000 -c segment.ms=1000",
		"topic create moving -r 1",
		"topic move moving -p 0 --replicas 1",
	)
	for _, topic := range []string{"lines", "scratch", "customers", "ledger", "events"} {
		c.produce(topic, 12, "k%[1]d|word-%[1]d")
	}
	c.produce("moving --compression none", 500, "k%d|"+strings.Repeat("x", 20_000))
}

func (c *Cluster) addSchemas() {
	const order = `{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"total","type":"Money"}`
	for name, text := range map[string]string{
		"money.avsc":    `{"type":"record","name":"Money","fields":[{"name":"cents","type":"long"}]}`,
		"order.avsc":    order + `]}`,
		"order2.avsc":   order + `,{"name":"note","type":"string","default":""}]}`,
		"payment.proto": `syntax = "proto3"; message Payment { int64 id = 1; }`,
		"refund.json":   `{"type":"object","properties":{"id":{"type":"integer"}}}`,
	} {
		c.writeFile(name, text)
	}
	c.mustRun(
		"schema register money money.avsc",
		"schema register orders-value order.avsc --reference Money=money:1",
		"schema register orders-value order2.avsc --reference Money=money:1",
		"schema register payments-value payment.proto",
		"schema register refunds-value refund.json --type json",
		"schema register retired money.avsc",
		"schema delete retired --yes",
	)
	c.produce("orders --value-schema latest", 20, `k%[1]d|{"id":%[1]d,"total":{"cents":250}}`)
	c.produce("payments --value-schema latest", 20, `k%[1]d|{"id":%[1]d}`)
	c.produce("refunds --value-schema latest", 20, `k%[1]d|{"id":%[1]d}`)
}

func (c *Cluster) addUsers() {
	c.writeFile("password", "a-long-password")
	c.mustRun(
		"user create alice --password-file password",
		"acl create --principal alice --operation read,describe --topic orders --topic lines --topic emails "+
			"--topic-prefix shop- --group billing --group shop --group emails",
		"quota set --user alice producer_byte_rate=10MiB",
		"client subscribe all --interval 1s",
	)
}

func (c *Cluster) addApplications() {
	for _, id := range []string{"shop", "shop-eu"} {
		app := c.newWordCount(id)
		c.background(func(ctx context.Context) {
			if err := app.Run(ctx); err != nil {
				c.t.Errorf("application %s: %v", id, err)
			}
		})
	}
	c.check(c.newWordCount("old").CatchUp(c.t.Context()))
	c.await("consume shop-counts-changelog --until end -f %k", "word-11")
	c.await("consume shop-eu-counts-changelog --until end -f %k", "word-11")
}

func (c *Cluster) newWordCount(id string) *streams.App {
	b := streams.NewBuilder()
	lines := streams.Source(b, "lines", serde.String, serde.String)
	words := streams.GroupBy(lines, func(_, word string) string { return word })
	words.Count(streams.Materialized("counts")).ToStream().To("counts")
	streams.CountWindows(words, streams.Tumbling(30*24*time.Hour, streams.Grace(0)), streams.Materialized("months"))
	topology, err := b.Build()
	c.check(err)
	app, err := streams.New(topology, streams.Config{
		ApplicationID: id,
		Brokers:       c.Bootstrap(),
		Logger:        slog.New(slog.DiscardHandler),
	})
	c.check(err)
	return app
}

func (c *Cluster) addQueues() {
	c.mustRun("queue create emails", "queue create paused --topic customers --use-existing", "queue pause paused")
	c.produce("emails", 3, "k%[1]d|letter-%[1]d")
	c.spawn("queue", "work", "emails", "--", "sh", "-c", "grep -qv letter-1 || exit 65")
	c.await("queue dead-letters emails", "letter-1")
}

func (c *Cluster) addGroups() {
	c.mustRun("consume orders --group emptied --until end")
	c.consume("billing", "orders")
	c.consume("modern", "payments", kgo.Balancers(kgo.StickyBalancer()), kgo.ServerSideBalancer())
	c.joinStreamsGroup()
	c.await("group offsets billing", "orders,1,")
	c.await("group offsets modern", "payments,1,")
}

func (c *Cluster) consume(group, topic string, options ...kgo.Opt) {
	client := c.client(append(options, kgo.ClientID(group), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic),
		kgo.GreedyAutoCommit(), kgo.AutoCommitInterval(200*time.Millisecond))...)
	c.background(func(ctx context.Context) {
		for ctx.Err() == nil {
			client.PollFetches(ctx)
		}
	})
}

// joinStreamsGroup joins as Kafka Streams does with group.protocol=streams, until the coordinator has created
// the changelog. The group keeps its topology after the member's session has ended.
func (c *Cluster) joinStreamsGroup() {
	client := c.client()
	req := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	req.Group = "java"
	req.MemberID = "member"
	req.ProcessID = new("process")
	req.RebalanceTimeoutMillis = 60_000
	req.ActiveTasks = []kmsg.TaskIDs{}
	req.StandbyTasks = []kmsg.TaskIDs{}
	req.WarmupTasks = []kmsg.TaskIDs{}
	req.Topology = &kmsg.StreamsGroupHeartbeatRequestTopology{
		Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{{
			SubtopologyID:        "0",
			SourceTopics:         []string{"lines"},
			StateChangelogTopics: []kmsg.TopicInfo{{Topic: "java-totals-changelog"}},
		}},
	}
	poll.Every(100*time.Millisecond).UntilNoError(c.t, "the streams group has its changelog", func() error {
		coordinator := kadm.NewClient(client).FindGroupCoordinators(c.t.Context(), req.Group)[req.Group]
		resp, err := req.RequestWith(c.t.Context(), client.Broker(int(coordinator.NodeID)))
		if err != nil {
			return err
		}
		if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
			return err
		}
		if c.Run("topic describe java-totals-changelog").Code != 0 {
			return kerr.UnknownTopicOrPartition
		}
		return nil
	})
}

func (c *Cluster) addConnectors() {
	server := peers.StartPostgres(c.t, "wal_level=logical")
	execute := func(database, sql string) {
		conn, err := pgconn.Connect(c.t.Context(), server.URL(database))
		c.check(err)
		defer conn.Close(c.t.Context())
		c.check(conn.Exec(c.t.Context(), sql).Close())
	}
	for _, name := range []string{"office", "archive", "branch"} {
		execute("postgres", "CREATE DATABASE "+name)
		execute(name, "CREATE TABLE invoices (id int PRIMARY KEY, cents int)")
		c.writeFile(name+".dsn", server.URL(name))
	}
	execute("office", "INSERT INTO invoices VALUES (1, 500)")
	c.spawn(strings.Fields("pg source office --dsn-file office.dsn --tables public.invoices")...)
	c.spawn(strings.Fields("pg source branch --dsn-file branch.dsn --tables public.invoices -b " + c.Source.Address)...)
	c.await("pg status office", "streaming")
	c.spawn(strings.Fields("pg sink archive --dsn-file archive.dsn --topics office.public.invoices")...)
	c.await("pg status archive", "upsert")
	c.await("pg status branch -b "+c.Source.Address, "streaming")
}

func (c *Cluster) addMirror() {
	inSource := " -b " + c.Source.Address
	c.mustRun("topic create copied" + inSource)
	// An Iceberg sink creates this topic in each cluster in which it runs.
	c.mustRun("topic create _moldau_iceberg_status", "topic create _moldau_iceberg_status"+inSource)
	c.produce("copied"+inSource, 20, "k%[1]d|word-%[1]d")
	c.mustRun("consume copied --group remote-readers --max 5"+inSource, "mirror create prod --topics .* --groups .*")
	c.await("mirror status prod -o json", `"takenAt"`)
	c.await("group list", "remote-readers")
}

func (c *Cluster) openTransaction() {
	client := c.client(kgo.TransactionalID("checkout"), kgo.TransactionTimeout(15*time.Minute))
	c.check(client.BeginTransaction())
	c.check(client.ProduceSync(c.t.Context(), &kgo.Record{Topic: "ledger", Value: []byte("open")}).FirstErr())
}

func (c *Cluster) startMove() {
	mover := c.spawn(strings.Fields("topic move moving -p 0 --replicas 1,2 --throttle 1KiB")...)
	c.await("cluster reassignments", "moving")
	mover.Kill()
}

func (c *Cluster) client(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(c.Bootstrap()...))...)
	c.check(err)
	c.t.Cleanup(client.Close)
	return client
}

// background runs f until the test ends.
func (c *Cluster) background(f func(context.Context)) {
	var wg sync.WaitGroup
	wg.Go(func() { f(c.t.Context()) })
	c.t.Cleanup(wg.Wait)
}
