package nexmark

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/examples/nexmark"
)

const (
	partitions      = 4
	eventsPerSecond = 2000 // of event time, in a backlog
)

func (b *bench) restartBroker(ctx context.Context) (err error) {
	b.stopBroker()
	b.broker, err = subject.StartMoldau(b.flags.Moldau, b.path("data"),
		"group.initial.rebalance.delay.ms=0", "moldau.log.level=warn")
	if err != nil {
		return err
	}
	return b.broker.AwaitReady(ctx)
}

func (b *bench) stopBroker() {
	if b.broker != nil {
		b.broker.Stop()
	}
}

// newProducer returns a client that writes to all partitions in turn, as Nexmark does.
func (b *bench) newProducer() (*kgo.Client, error) {
	return kgo.NewClient(kgo.SeedBrokers(b.broker.Address), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
}

// writeSideInput creates and fills the topic of the global table.
func (b *bench) writeSideInput(ctx context.Context) error {
	client, err := b.newProducer()
	if err != nil {
		return err
	}
	defer client.Close()
	if err := createTopics(ctx, kadm.NewClient(client), nexmark.SideTopic); err != nil {
		return err
	}
	var rows []*kgo.Record
	for n := range nexmark.SideRows {
		key, value := fmt.Append(nil, n), fmt.Append(nil, "v", n)
		rows = append(rows, &kgo.Record{Topic: nexmark.SideTopic, Key: key, Value: value})
	}
	return client.ProduceSync(ctx, rows...).FirstErr()
}

// writeBacklog produces the events that all runs share, and loads their answers.
func (b *bench) writeBacklog(ctx context.Context) error {
	fmt.Fprintf(b.progress, "writing %d events\n", b.events)
	if err := b.replaceTopic(ctx, nexmark.EventsTopic); err != nil {
		return err
	}
	duration := time.Duration(b.events) * time.Second / eventsPerSecond
	start := time.Now().Add(-duration).Truncate(24 * time.Hour).Add(-24 * time.Hour)
	if err := b.writeEvents(ctx, nexmark.Generate(b.events, start, eventsPerSecond)); err != nil {
		return err
	}
	return b.loadAnswers(ctx)
}

// writeEvents produces events, and writes them to eventsFile.
func (b *bench) writeEvents(ctx context.Context, events iter.Seq[nexmark.Event]) error {
	client, err := b.newProducer()
	if err != nil {
		return err
	}
	defer client.Close()
	file, err := os.Create(b.path(eventsFile))
	if err != nil {
		return err
	}
	defer file.Close()
	lines := bufio.NewWriter(file)
	produced := kgo.AbortingFirstErrPromise(client)
	for e := range events {
		value, err := json.Marshal(e)
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		fmt.Fprintf(lines, "%s\n", value)
		client.Produce(ctx, &kgo.Record{Topic: nexmark.EventsTopic, Value: value}, produced.Promise())
	}
	return errors.Join(produced.Err(), lines.Flush())
}

// replaceTopic creates an empty topic, and deletes any that has its name.
func (b *bench) replaceTopic(ctx context.Context, topic string) error {
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(b.broker.Address))
	if err != nil {
		return err
	}
	defer admin.Close()
	if _, err := admin.DeleteTopics(ctx, topic); err != nil { // a missing topic is an error only in the response
		return err
	}
	return createTopics(ctx, admin, topic)
}

func createTopics(ctx context.Context, admin *kadm.Client, topics ...string) error {
	created, err := admin.CreateTopics(ctx, partitions, 1 /* replicas */, nil /* configs */, topics...)
	return cmp.Or(err, created.Error())
}

// prepareTopics deletes the topics of the previous run, and creates the output of the current one.
func (b *bench) prepareTopics(ctx context.Context) error {
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(b.broker.Address))
	if err != nil {
		return err
	}
	defer admin.Close()
	topics, err := admin.ListTopics(ctx)
	if err != nil {
		return err
	}
	previous := slices.DeleteFunc(topics.Names(), func(topic string) bool { return !strings.HasPrefix(topic, "run") })
	if _, err := admin.DeleteTopics(ctx, previous...); err != nil {
		return err
	}
	return createTopics(ctx, admin, b.runID())
}

// saveOutput writes the offset, key and value of each output record of the current run to outputFile.
func (b *bench) saveOutput(ctx context.Context) error {
	file, err := os.Create(b.path(outputFile))
	if err != nil {
		return err
	}
	defer file.Close()
	consume := exec.CommandContext(ctx, b.flags.Moldau, "consume", b.runID(), "-b", b.broker.Address,
		"--until", "end", "-f", `%o\t%k\t%v\n`)
	consume.Stdout = file
	consume.Stderr = b.progress
	return consume.Run()
}
