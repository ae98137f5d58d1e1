package cli

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/admin"
)

// benchOptions holds the flags of all benchmarks. Each command registers the ones it uses.
type benchOptions struct {
	topic       string
	partitions  int32
	replication int16
	configs     []string

	records  int64         // 0 for no limit
	duration time.Duration // used where records is 0
	warmup   time.Duration // excluded from the results
	rate     float64       // records per second across all clients; 0 for no limit
	clients  int
	inflight int // unacknowledged records per client; 0 for no limit

	size        int
	payload     string
	batchBytes  int32
	linger      time.Duration
	acks        string
	compression string
}

func newBench(c *cli) *cobra.Command {
	return newParentCommand("bench", "Benchmark a Kafka-compatible broker", `  moldau bench produce --records 1000000 --size 1024
  moldau bench consume --records 1000000
  moldau bench e2e --rate 20000 --duration 30s
  moldau bench txn --clients 20`,
		newBenchProduce(c), newBenchConsume(c), newBenchE2E(c), newBenchTxn(c))
}

// addTopicFlags registers the flags that select or create the benchmark topic.
func (o *benchOptions) addTopicFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.SortFlags = false
	f.StringVar(&o.topic, "topic", "", "topic to use, created if needed and kept afterwards (default: a temporary topic)")
	f.Int32VarP(&o.partitions, "partitions", "p", 6, "number of partitions, if the topic is created")
	f.Int16VarP(&o.replication, "replication-factor", "r", -1, "replication factor, if the topic is created; -1 uses the broker default")
	f.StringArrayVarP(&o.configs, "config", "c", nil, "topic config as key=value, if the topic is created (repeatable)")
	f.IntVar(&o.clients, "clients", 1, "number of clients, each with its own connections")
}

// addRecordFlags registers the flags for record contents and producer settings.
func (o *benchOptions) addRecordFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.IntVar(&o.size, "size", 1024, "record value size in bytes")
	f.Var(newEnumFlag(&o.payload, "random", "random", "text", "zero"), "payload", "value contents: incompressible, log-like text, or zero bytes")
	f.Int32Var(&o.batchBytes, "batch-bytes", 64<<10, "maximum batch size in bytes")
	f.DurationVar(&o.linger, "linger", 0, "time to wait for more records before sending a batch")
	f.Var(newEnumFlag(&o.acks, "all", "all", "1", "0"), "acks", "required acknowledgements")
	f.VarP(newEnumFlag(&o.compression, "none", "none", "gzip", "snappy", "lz4", "zstd"), "compression", "z", "compression codec")
}

// validate checks the flag values and their combination.
func (o *benchOptions) validate() error {
	switch {
	case o.clients < 1:
		return usagef("--clients must be at least 1")
	case o.records < 0 || o.duration < 0 || o.warmup < 0 || o.rate < 0 || o.inflight < 0:
		return usagef("numeric flags must not be negative")
	case o.records == 0 && o.duration == 0:
		return usagef("specify --records or --duration")
	case math.IsNaN(o.rate) || math.IsInf(o.rate, 0):
		return usagef("--rate must be a finite number of records per second")
	case o.size < 0 || int64(o.size) > int64(o.batchBytes):
		return usagef("--size must be between 0 and --batch-bytes (%d)", o.batchBytes)
	}
	return nil
}

func (o *benchOptions) producerOptions(topic string) []kgo.Opt {
	opts := append(acksOptions(o.acks),
		kgo.DefaultProduceTopic(topic),
		kgo.ProducerBatchMaxBytes(o.batchBytes),
		kgo.ProducerLinger(o.linger),
		kgo.ProducerBatchCompression(codecs[o.compression]()),
		kgo.MaxBufferedRecords(1<<20),
		kgo.MaxBufferedBytes(32<<20),
	)
	if o.inflight > 0 {
		opts = append(opts, kgo.MaxBufferedRecords(o.inflight))
	}
	return opts
}

// ensureBenchTopic creates the benchmark topic if needed. discard, which is never nil, deletes the
// topic if it is temporary.
func (c *cli) ensureBenchTopic(ctx context.Context, cl *client, o *benchOptions) (name string, discard func() error, err error) {
	name, discard = o.topic, func() error { return nil }
	if name != "" {
		details, err := cl.kadm.ListTopicsWithInternal(ctx, name)
		if err != nil {
			return name, discard, admin.TranslateError(err, name, "")
		}
		if details.Has(name) {
			return name, discard, nil
		}
	} else {
		name = "moldau-bench-" + rand.Text()[:8]
	}
	settings, err := parseTopicConfigs(o.configs)
	if err != nil {
		return name, discard, err
	}
	created, err := cl.kadm.CreateTopic(ctx, o.partitions, o.replication, settings, name)
	if err != nil {
		return name, discard, admin.TranslateError(err, name, created.ErrMessage)
	}
	if o.topic == "" {
		discard = func() error {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.timeout)
			defer cancel()
			deleted, err := cl.kadm.DeleteTopic(ctx, name)
			return admin.TranslateError(err, name, deleted.ErrMessage)
		}
	}
	_, err = cl.awaitTopic(ctx, name, c.timeout)
	return name, discard, err
}

// runBench sets up the topic, runs work, prints the report and deletes a temporary topic. An
// interrupt ends the run early, and the partial results are reported.
func (c *cli) runBench(ctx context.Context, o *benchOptions, work func(ctx context.Context, topic string) (benchReport, error)) (err error) {
	if err := o.validate(); err != nil {
		return err
	}
	cl, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	topic, discard, err := c.ensureBenchTopic(ctx, cl, o)
	defer func() { err = errors.Join(err, discard()) }()
	if err != nil {
		return err
	}
	report, err := work(ctx, topic)
	if err != nil {
		return err
	}
	return c.print(report, report.write)
}

// benchReport is the result of a benchmark.
type benchReport struct {
	Bench         string  `json:"bench"`
	Seconds       float64 `json:"seconds"`
	Records       int64   `json:"records"`
	Bytes         int64   `json:"bytes"`
	RecordsPerSec float64 `json:"recordsPerSecond"`
	MiBPerSec     float64 `json:"mibPerSecond"`
	Failed        int64   `json:"failed"`
	TargetRate    float64 `json:"targetRate,omitempty"`
	// Batches and BatchBytes count the produced batches and their compressed size, including
	// warm-up.
	Batches    int64 `json:"batches,omitempty"`
	BatchBytes int64 `json:"batchBytes,omitempty"`
	// Ack is the time until a record is acknowledged. It is measured from the scheduled send time
	// if a rate is set, and otherwise from the call to Produce.
	Ack *latencies `json:"ackLatency,omitempty"`
	// EndToEnd is the time from a record's scheduled send time until a consumer receives it.
	EndToEnd *latencies `json:"endToEndLatency,omitempty"`
	// Commit is the time from the start of a single-record transaction until its commit is
	// acknowledged.
	Commit *latencies `json:"commitLatency,omitempty"`
	// ScheduleLag is how late the benchmark itself sent records. This part of the latencies is not
	// caused by the broker.
	ScheduleLag *latencies `json:"scheduleLag,omitempty"`
}

func newReport(bench string, m *meter, elapsed time.Duration) benchReport {
	secs := elapsed.Seconds()
	return benchReport{
		Bench: bench, Seconds: secs, Records: m.records, Bytes: m.bytes, Failed: m.failed,
		RecordsPerSec: float64(m.records) / secs, MiBPerSec: float64(m.bytes) / secs / (1 << 20),
	}
}

func (r benchReport) write(w io.Writer) {
	unit := "records"
	if r.Commit != nil {
		unit = "transactions" // one record each
	}
	pairs := []string{
		unit, formatCount(r.Records),
		"time", formatSeconds(time.Duration(r.Seconds * float64(time.Second))),
		"throughput", fmt.Sprintf("%s %s/s, %.2f MiB/s", formatCount(int64(r.RecordsPerSec)), unit, r.MiBPerSec),
	}
	if r.Batches > 0 {
		pairs = append(pairs, "batches", fmt.Sprintf("%s of %s on average, warm-up included", formatCount(r.Batches), formatBytes(float64(r.BatchBytes)/float64(r.Batches))))
	}
	if r.Failed > 0 {
		pairs = append(pairs, "failed", formatCount(r.Failed))
	}
	writeFields(w, pairs...)
	var rows [][]string
	row := func(name string, l *latencies) {
		if l != nil && l.Count > 0 {
			rows = append(rows, []string{name, formatMicrosAsMillis(l.Mean), formatMicrosAsMillis(l.P50), formatMicrosAsMillis(l.P90), formatMicrosAsMillis(l.P99), formatMicrosAsMillis(l.P999), formatMicrosAsMillis(l.P9999), formatMicrosAsMillis(l.Max)})
		}
	}
	row("end to end", r.EndToEnd)
	row("acknowledged", r.Ack)
	row("begin to commit", r.Commit)
	row("schedule lag", r.ScheduleLag)
	if len(rows) > 0 {
		fmt.Fprintln(w)
		writeTable(w, []string{"LATENCY (ms)", "MEAN", "P50", "P90", "P99", "P99.9", "P99.99", "MAX"}, rows)
	}
}

func formatMicrosAsMillis(us float64) string { return strconv.FormatFloat(us/1000, 'f', 3, 64) }
