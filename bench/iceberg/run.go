// Package iceberg compares `moldau iceberg sink` with Apache Iceberg's sink for Kafka Connect.
package iceberg

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/bench/subject"
)

const usage = `iceberg compares 'moldau iceberg sink' with Apache Iceberg's sink for Kafka Connect.

Each sink writes JSON records of about 150 bytes from a Moldau broker to a table in a directory, and
commits every ten seconds. Both make a column of each field. Moldau's also keeps the whole value, the key
and the offset. One process handles all rounds, of which the first three warm it up. CPU is that of one
round, and memory is the peak of the process.

It needs java and mvn. Moldau's CPU includes the merging of files after the last round.

Usage:
  bench iceberg [flags]

Example:
  go run ./bench iceberg
`

const (
	moldauName   = "moldau"
	apacheName   = "apache"
	warmupRounds = 3
)

type bench struct {
	flags    *subject.Flags
	records  int
	progress io.Writer
	dir      string
	broker   string
	client   *kgo.Client

	cpu, memory subject.Runs
}

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	flags := subject.NewFlags("iceberg", usage, moldauName+","+apacheName, "short run: 50,000 records, one repetition")
	b := &bench{flags: flags, progress: stderr}
	flags.IntVar(&b.records, "records", 1_000_000, "records of each round")
	code, ok := flags.ParseArgs(args, stdout, stderr, "-records must be positive", func() bool { return b.records > 0 })
	if !ok {
		return code
	}
	if flags.Quick {
		flags.Reps = 1
		b.records = 50_000
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	metrics, err := b.run(ctx)
	return flags.PrintResult(metrics, err, stdout, stderr)
}

func (b *bench) run(ctx context.Context) (_ *subject.Metrics, err error) {
	if b.dir, err = os.MkdirTemp(b.flags.Dir, "moldau-iceberg-"); err != nil {
		return nil, err
	}
	defer os.RemoveAll(b.dir)
	if b.flags.Moldau == "" {
		if b.flags.Moldau, err = subject.Build(filepath.Join(b.dir, "moldau"), ".", "./cmd/moldau"); err != nil {
			return nil, err
		}
		if _, err := subject.Build(b.flags.Moldau+"-iceberg", "iceberg", "./cmd/moldau-iceberg"); err != nil {
			return nil, err
		}
	}
	broker, err := subject.StartMoldau(b.flags.Moldau, filepath.Join(b.dir, "data"))
	if err != nil {
		return nil, err
	}
	defer broker.Kill()
	b.broker = broker.Address
	if err := broker.AwaitReady(ctx); err != nil {
		return nil, err
	}
	if b.client, err = kgo.NewClient(kgo.SeedBrokers(b.broker)); err != nil {
		return nil, err
	}
	defer b.client.Close()
	return b.compareAppends(ctx)
}

func (b *bench) createTopics(ctx context.Context, names ...string) error {
	_, err := kadm.NewClient(b.client).CreateTopics(ctx, 3 /* partitions */, 1 /* replicas */, nil, /* configs */
		names...)
	return err
}

func (b *bench) compareAppends(ctx context.Context) (*subject.Metrics, error) {
	if err := b.createTopics(ctx, moldauName, apacheName, "control-iceberg"); err != nil {
		return nil, err
	}
	metrics := &subject.Metrics{}
	for name := range strings.SplitSeq(b.flags.Only, ",") {
		if err := b.measure(ctx, name); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		metrics.Add("CPU, "+name, b.cpu.Median[name], "s")
		metrics.Add("memory, "+name, b.memory.Median[name], "MiB")
	}
	if len(b.cpu.Median) == 2 {
		metrics.Add("CPU, moldau / apache", b.cpu.Ratio(moldauName, apacheName), "x")
		metrics.AtMost(0.5, "memory, moldau / apache", b.memory.Ratio(moldauName, apacheName), "x")
	}
	return metrics, nil
}

// measure runs one sink, whose name is also that of its topic and its table.
func (b *bench) measure(ctx context.Context, name string) error {
	sink, err := b.startSink(ctx, name)
	if err != nil {
		return err
	}
	defer sink.Kill()
	var rounds []time.Duration
	for round := range warmupRounds + b.flags.Reps {
		before, err := sink.CPUTime()
		if err != nil {
			return err
		}
		if err := b.produce(ctx, name, round*b.records, b.records); err != nil {
			return err
		}
		if err := subject.Retry(ctx, func() error { return b.checkRows(name, (round+1)*b.records) }); err != nil {
			return err
		}
		after, err := sink.CPUTime()
		if err != nil {
			return err
		}
		fmt.Fprintf(b.progress, "%s, round %d: %v of CPU\n", name, round+1, after-before)
		if round >= warmupRounds {
			rounds = append(rounds, after-before)
		}
	}
	peak, err := sink.MemoryPeak()
	b.memory.Add(name, float64(peak)/(1<<20))
	var merging time.Duration
	if name == moldauName && err == nil {
		sink.Kill()
		merging, err = b.runToEnd()
	}
	for _, cpu := range rounds {
		b.cpu.Add(name, cpu.Seconds()+merging.Seconds()/float64(warmupRounds+b.flags.Reps))
	}
	return err
}

// produce writes count records with consecutive keys.
func (b *bench) produce(ctx context.Context, topic string, first, count int) error {
	const format = `{"id":%d,"customer":"customer-%d","country":%q,"total":%d.%02d,"paid":%t,` +
		`"page":"https://shop.example.com/products/%d?from=search"}`
	countries := []string{"Austria", "Czechia", "Germany", "Poland"}
	random := rand.New(rand.NewPCG(uint64(first), 0))
	result := kgo.AbortingFirstErrPromise(b.client)
	for i := range count {
		id := first + i
		value := fmt.Appendf(nil, format, id, random.IntN(100_000), countries[random.IntN(len(countries))],
			random.IntN(500), random.IntN(100), random.IntN(2) == 0, random.IntN(5000))
		b.client.Produce(ctx, &kgo.Record{Topic: topic, Key: []byte(strconv.Itoa(id)), Value: value}, result.Promise())
	}
	return result.Err()
}

// checkRows returns an error unless a snapshot of the table has the given number of rows.
func (b *bench) checkRows(table string, want int) error {
	dir := filepath.Join(b.dir, namespace, table, "metadata")
	version, err := os.ReadFile(filepath.Join(dir, "version-hint.text"))
	if err != nil {
		return err
	}
	text, err := os.ReadFile(filepath.Join(dir, fmt.Sprintf("v%s.metadata.json", version)))
	if err != nil {
		return err
	}
	var metadata struct {
		Snapshots []struct{ Summary map[string]string }
	}
	if err := json.Unmarshal(text, &metadata); err != nil {
		return err
	}
	for _, snapshot := range metadata.Snapshots {
		if snapshot.Summary["total-records"] == strconv.Itoa(want) {
			return nil
		}
	}
	return fmt.Errorf("the table does not have %d rows", want)
}
