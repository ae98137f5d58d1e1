package compare

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/examples/pageviews"
	"github.com/moldau/moldau/internal/client/loadgen"
)

// workload is a benchmark that runs against every subject, or broker under test, that supports it.
type workload struct {
	name, title string
	// label names the workload in the chart.
	label string
	// metrics lists the reported metrics in table order.
	metrics []metric
	spec    any // produceLoad, fetchLoad or connectionsLoad
}

type (
	// produceLoad writes 1 KiB records in 64 KiB batches with acks=all, as fast as possible.
	produceLoad struct {
		partitions, clients int
		codec               string
		topicCodec          string // the topic's compression.type, if the broker compresses
		isLarge             bool   // each batch is one record of 900 kB instead
	}
	// fetchLoad reads back the output of an uncompressed, single-partition produceLoad.
	fetchLoad struct{ isLarge bool }
)

// metric is a value derived from a measurement.
type metric struct {
	name, unit string
	compute    func(m *measurement) float64
}

var (
	cpuPerGB = metric{"CPU per GB", "s", func(m *measurement) float64 {
		return m.cpu.Seconds() / (float64(m.Bytes) / 1e9)
	}}
	megabytes = metric{"rate", "MB/s", func(m *measurement) float64 { return m.BytesPerSecond() / 1e6 }}
	toDisk    = metric{"rate to disk", "MB/s", func(m *measurement) float64 {
		return float64(m.Bytes) / 1e6 / (m.Elapsed + m.lastSync).Seconds()
	}}
	resident = metric{"resident memory", "MiB", func(m *measurement) float64 {
		return float64(m.memory) / (1 << 20)
	}}
	p50 = metric{"p50", "ms", func(m *measurement) float64 { return m.Latency.Quantile(0.5).Seconds() * 1e3 }}
	p99 = metric{"p99", "ms", func(m *measurement) float64 { return m.Latency.Quantile(0.99).Seconds() * 1e3 }}
)

// workloads lists the workloads without TLS.
var workloads = []workload{
	{
		name:    "produce",
		label:   "Write to one partition",
		title:   "1 KiB records in 64 KiB batches, acks=all, one partition",
		metrics: []metric{cpuPerGB, megabytes, toDisk, p50, p99},
		spec:    produceLoad{partitions: 1, clients: 1, codec: "none"},
	},
	{
		name:    "produce-6",
		label:   "Write to six partitions",
		title:   "the same to six partitions from two clients",
		metrics: []metric{cpuPerGB, megabytes, toDisk, p50, p99},
		spec:    produceLoad{partitions: 6, clients: 2, codec: "none"},
	},
	{
		name:    "produce-lz4",
		label:   "Write with lz4",
		title:   "the same to one partition with lz4; the records are a web access log",
		metrics: []metric{cpuPerGB, megabytes, toDisk, p50, p99},
		spec:    produceLoad{partitions: 1, clients: 1, codec: "lz4"},
	},
	{
		name:    "produce-zstd",
		label:   "Write with zstd",
		title:   "the same with zstd",
		metrics: []metric{cpuPerGB, megabytes, toDisk, p50, p99},
		spec:    produceLoad{partitions: 1, clients: 1, codec: "zstd"},
	},
	{
		name:    "produce-recompress",
		label:   "Compress in the broker",
		title:   "the same without compression, to a topic with compression.type=zstd",
		metrics: []metric{cpuPerGB, megabytes, toDisk, p50, p99},
		spec:    produceLoad{partitions: 1, clients: 1, codec: "none", topicCodec: "zstd"},
	},
	{
		name:    "produce-large",
		label:   "Write large records",
		title:   "records of 900 kB to six partitions, in requests of 5.4 MB",
		metrics: []metric{cpuPerGB, megabytes, toDisk, p50, p99},
		spec:    produceLoad{partitions: 6, clients: 1, codec: "none", isLarge: true},
	},
	{
		name:    "fetch",
		label:   "Read",
		title:   "one partition read by one client, 1 MiB a response",
		metrics: []metric{cpuPerGB, megabytes},
		spec:    fetchLoad{},
	},
	{
		name:    "fetch-large",
		label:   "Read large records",
		title:   "the same with records of 900 kB",
		metrics: []metric{cpuPerGB, megabytes},
		spec:    fetchLoad{isLarge: true},
	},
}

// tlsWorkloads replace workloads if the brokers use TLS.
var tlsWorkloads = []workload{
	{
		name:    "tls-produce",
		label:   "Write over TLS",
		title:   "as produce, over TLS 1.3 with AES-128-GCM",
		metrics: []metric{cpuPerGB, megabytes},
		spec:    produceLoad{partitions: 1, clients: 1, codec: "none"},
	},
	{
		name:    "tls-fetch",
		label:   "Read over TLS",
		title:   "as fetch, over TLS",
		metrics: []metric{cpuPerGB, megabytes},
		spec:    fetchLoad{},
	},
	{
		name:    "tls-5000",
		label:   "5,000 TLS connections",
		title:   "5,000 open TLS connections, each of which has produced 16 KiB",
		metrics: []metric{resident},
		spec:    connectionsLoad{count: 5000},
	},
}

// measurement is the load report of one run and the broker's CPU time during it.
type measurement struct {
	loadgen.Report
	cpu      time.Duration
	lastSync time.Duration // from the end of the run until all records were on the disk
	memory   int64         // resident bytes; set instead of the others by connectionsLoad
}

func (m *measurement) String() string {
	if m.memory > 0 {
		return fmt.Sprintf("%d MiB resident", m.memory>>20)
	}
	return fmt.Sprintf("%.0f MB/s, %.0f records/s, %.2f s CPU, p50 %v, p99 %v",
		m.BytesPerSecond()/1e6, m.RecordsPerSecond(), m.cpu.Seconds(),
		m.Latency.Quantile(0.5).Round(time.Microsecond), m.Latency.Quantile(0.99).Round(time.Microsecond))
}

// warmUp runs the workload on s before it is measured, and adds the outcome to r. Kafka runs rounds
// until its CPU cost is stable, so a workload without a CPU metric has no warm-up.
func (w workload) warmUp(ctx context.Context, s *subject.Subject, o *options, r *result, progress io.Writer) error {
	at := slices.IndexFunc(w.metrics, func(m metric) bool { return strings.HasPrefix(m.name, "CPU per") })
	if at < 0 {
		return nil
	}
	cost := w.metrics[at]
	_, bySize := w.spec.(produceLoad)
	runs := 0
	round := func(d time.Duration) (float64, error) {
		end := time.Now().Add(d)
		if bySize {
			d = 0 // Producing for a duration would write many GB, so the measured run is repeated.
		}
		var total measurement
		for more := true; more; more = bySize && time.Now().Before(end) {
			runs++
			m, err := w.measure(ctx, s, o, fmt.Sprintf("%s-warmup-%d", w.name, runs), d)
			if err != nil {
				return 0, err
			}
			total.cpu += m.cpu
			total.Bytes += m.Bytes
			total.Records += m.Records
		}
		return cost.compute(&total), nil
	}
	unit := fmt.Sprintf("%s (%s)", cost.name, cost.unit)
	return r.Warmups.Run(s, subject.WarmupSpec{
		Workload: w.name,
		Unit:     unit,
		Limit:    o.warmup,
		Progress: progress,
		Round:    round,
	})
}

// measure runs the workload once on a new topic of s: for d, or as the options say if d is 0.
func (w workload) measure(
	ctx context.Context, s *subject.Subject, o *options, topic string, d time.Duration,
) (*measurement, error) {
	// Retention and delayed file deletion are off, so that no background work disturbs a run.
	partitions := 1
	config := map[string]string{"retention.ms": "-1", "file.delete.delay.ms": "0"}
	if l, ok := w.spec.(produceLoad); ok {
		partitions = l.partitions
		if l.topicCodec != "" {
			config["compression.type"] = l.topicCodec
		}
	}
	if err := s.Endpoint.CreateTopic(ctx, topic, partitions, config); err != nil {
		return nil, err
	}
	m, err := w.run(ctx, s, o, topic, d)
	if err != nil {
		return nil, err
	}
	if err := s.Endpoint.DeleteTopic(ctx, topic); err != nil {
		return nil, err
	}
	return m, awaitDeletion(ctx, s, topic)
}

// run is measure for a topic that exists.
func (w workload) run(
	ctx context.Context, s *subject.Subject, o *options, topic string, d time.Duration,
) (*measurement, error) {
	if l, ok := w.spec.(connectionsLoad); ok {
		return l.measure(ctx, s, topic)
	}
	run, err := w.prepare(ctx, s, o, topic)
	if err != nil {
		return nil, err
	}
	subject.SyncDisks()                // so that the writeback of earlier runs does not affect this one
	time.Sleep(200 * time.Millisecond) // a rough margin for the machine to become idle
	before, err := s.CPUTime()
	if err != nil {
		return nil, err
	}
	report, err := run(d)
	if err != nil {
		return nil, err
	}
	after, err := s.CPUTime()
	return &measurement{Report: *report, cpu: after - before, lastSync: subject.SyncDisks()}, err
}

// awaitDeletion waits until s has removed the segments of a deleted topic. Brokers do that in the
// background, and the CPU time would be charged to the next run.
func awaitDeletion(ctx context.Context, s *subject.Subject, topic string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for {
		segments, err := filepath.Glob(filepath.Join(s.Dir, "data", topic+"-*", "*.log*"))
		if err != nil || len(segments) == 0 {
			return err
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("wait for the removal of %s: %w", segments[0], ctx.Err())
		}
	}
}

// appliesTo reports whether s supports the workload. The minimal server "floor" does not compress.
func (w workload) appliesTo(s *subject.Subject) bool {
	l, _ := w.spec.(produceLoad)
	return s.Name != "floor" || l.topicCodec == ""
}

// prepare sets up the workload and returns a function that runs it for d, or for the configured
// size if d is 0.
func (w workload) prepare(
	ctx context.Context, s *subject.Subject, o *options, topic string,
) (func(d time.Duration) (*loadgen.Report, error), error) {
	switch l := w.spec.(type) {
	case produceLoad:
		batch, err := l.newBatch()
		return func(d time.Duration) (*loadgen.Report, error) {
			return s.Endpoint.Produce(ctx, l.produceSpec(o, topic, batch, d))
		}, err
	case fetchLoad:
		fill := produceLoad{partitions: 1, clients: 1, codec: "none", isLarge: l.isLarge}
		batch, err := fill.newBatch()
		if err != nil {
			return nil, err
		}
		if _, err := s.Endpoint.Produce(ctx, fill.produceSpec(o, topic, batch, 0 /* by size */)); err != nil {
			return nil, err
		}
		return func(d time.Duration) (*loadgen.Report, error) {
			// The consumer reads the log twice, or repeatedly for d.
			c := loadgen.ConsumeSpec{Topic: topic, Passes: 2, Duration: d}
			if d > 0 {
				c.Passes = 0
			}
			return s.Endpoint.Consume(ctx, c)
		}, nil
	}
	return nil, fmt.Errorf("unknown workload type %T", w.spec)
}

// produceSpec returns a spec that writes for d, or -mib of data if d is 0.
func (l produceLoad) produceSpec(o *options, topic string, b loadgen.Batch, d time.Duration) loadgen.ProduceSpec {
	p := loadgen.ProduceSpec{
		Topic:    topic,
		Batch:    b,
		Clients:  l.clients,
		InFlight: 5,
		Acks:     -1,
		Duration: d,
	}
	if d == 0 {
		p.Requests = max(int64(o.mib)<<20/int64(b.UncompressedBytes*l.partitions), 1)
	}
	return p
}

// newBatch returns a batch of records taken from a web access log.
func (l produceLoad) newBatch() (loadgen.Batch, error) {
	if l.isLarge {
		return loadgen.NewBatch(1 /* records */, 900_000 /* valueLen */, 0 /* no limit */, l.codec, sampleText())
	}
	return loadgen.NewBatch(0 /* as many records as fit */, 1024 /* valueLen */, 64<<10, l.codec, sampleText())
}

// sampleText returns a generated web access log, which compresses like real text.
func sampleText() []byte {
	var b bytes.Buffer
	_ = pageviews.Generate(&b, 1 /* seed */, 2000 /* lines */) // writes to a bytes.Buffer cannot fail
	return b.Bytes()
}
