package streamtest_test

import (
	"errors"
	"fmt"
	"maps"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

func build(t testing.TB, b *streams.Builder) *streams.Topology {
	t.Helper()
	topology, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	return topology
}

func wordCount(t testing.TB) *streams.Topology {
	b := streams.NewBuilder()
	lines := streams.Source(b, "lines", serde.String, serde.String)
	words := streams.FlatMapValues(lines, strings.FieldsSeq)
	counts := streams.GroupBy(words, func(_, word string) string { return word }).Count(streams.Materialized("counts"))
	counts.ToStream().To("word-counts")
	return build(t, b)
}

// TestDriver checks that records count once across crashes, restarts and rebalances, and that the
// changelog matches the output (ST-118, INV-E1, INV-E2).
func TestDriver(t *testing.T) {
	t.Parallel()
	for _, partitions := range []int{1, 3} {
		d := streamtest.New(t, wordCount(t), streamtest.Partitions(partitions), streamtest.StartAt(time.Unix(1000, 0)))
		lines := streamtest.Input(d, "lines", serde.String, serde.String)
		counts := streamtest.Output(d, "word-counts", serde.String, serde.Int64)
		want := map[string]int64{}
		for i, between := range []func(){func() {}, d.Crash, d.Restart, d.Rebalance, d.Crash, func() {
			d.Advance(time.Minute)
		}} {
			lines.Send("", "the river and the sea")
			want["the"] += 2
			want["river"]++
			want["and"]++
			want["sea"]++
			between()
			if got := streamtest.Latest(counts); !maps.Equal(got, want) {
				t.Fatalf("%d partitions, step %d: %v, want %v", partitions, i, got, want)
			}
			if got := streamtest.Store(d, "counts", serde.String, serde.Int64); !maps.Equal(got, want) {
				t.Fatalf("%d partitions, step %d: the store has %v, want %v", partitions, i, got, want)
			}
		}
		if got := counts.Next(); len(got) != 24 || got[0].Timestamp != 1_000_000 {
			t.Errorf("%d records, the first at %v; want 4 per commit, at the driver's time", len(got), got[0].Time())
		}
		if got := counts.Next(); len(got) != 0 {
			t.Errorf("read again: %v", got)
		}
	}
}

// TestRebalance checks that a reassigned task gets a new processor and keeps its store.
func TestRebalance(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	var calls []string
	last := streams.NewKeyValueStore("last", serde.String, serde.String)
	in := streams.Source(b, "in", serde.String, serde.String)
	streams.Process(in, func() streams.Processor[string, string, string, string] {
		return &recordingProcessor{calls: &calls, last: last}
	}, streams.WithStores(last))
	d := streamtest.New(t, build(t, b), streamtest.Partitions(1))
	records := streamtest.Input(d, "in", serde.String, serde.String)
	records.Send("k", "one")
	d.Rebalance()
	records.Send("k", "two")
	d.Advance(time.Second)
	if got := strings.Join(calls, ", "); got != "init, after  one, close, init, after one two" {
		t.Errorf("calls: %s", got)
	}
}

// recordingProcessor records the calls that it receives.
type recordingProcessor struct {
	calls  *[]string
	last   streams.KeyValueStore[string, string]
	values *streams.KeyValueHandle[string, string]
}

func (p *recordingProcessor) Init(c *streams.ProcessorContext[string, string]) error {
	*p.calls = append(*p.calls, "init")
	p.values = p.last.Open(c)
	return nil
}

func (p *recordingProcessor) Process(
	_ *streams.ProcessorContext[string, string], r streams.Record[string, string],
) error {
	before, _, err := p.values.Get(r.Key)
	*p.calls = append(*p.calls, "after "+before+" "+r.Value)
	return errors.Join(err, p.values.Put(r.Key, r.Value))
}

func (p *recordingProcessor) Close() error {
	*p.calls = append(*p.calls, "close")
	return nil
}

// TestEmptyKeyIsRestored checks that an empty key is not treated as null in the changelog.
func TestEmptyKeyIsRestored(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	streams.Source(b, "in", serde.String, serde.String).GroupByKey().Count(streams.Materialized("counts"))
	d := streamtest.New(t, build(t, b))
	in := streamtest.Input(d, "in", serde.String, serde.String)
	for range 3 {
		in.Send("", "x")
		d.Restart()
	}
	if got := streamtest.Store(d, "counts", serde.String, serde.Int64); got[""] != 3 {
		t.Errorf("%v, want 3", got)
	}
}

func TestTrace(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	table := streams.TableSource(b, "in", serde.String, serde.String, streams.Materialized("rows"),
		streams.Named("table"), streams.EmitEach())
	table.Filter(func(_, v string) bool { return v != "x" },
		streams.Named("filter")).ToStream(streams.Named("changes")).To("out")
	var trace strings.Builder
	d := streamtest.New(t, build(t, b), streamtest.Trace(&trace), streamtest.StartAt(time.UnixMilli(7)))
	in := streamtest.Input(d, "in", serde.String, serde.String)
	in.Send("a", "y")
	in.Send("a", "x")
	if err := d.Run(); err != nil {
		t.Fatal(err)
	}
	const want = `table-source a=y@7
table a=y@7
filter a=y@7
changes a=y@7
table-source a=x@7
table a=x (was y)@7
filter a=~ (was y)@7
changes a=~@7
`
	if trace.String() != want {
		t.Errorf("%s\nwant\n%s", &trace, want)
	}
}

func TestRunReturnsFailure(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	numbers := streams.Source(b, "numbers", serde.String, serde.Int64)
	numbers.To("copy")
	d := streamtest.New(t, build(t, b))
	streamtest.Input(d, "numbers", serde.String, serde.String).Send("a", "no number")
	err := d.Run()
	if err == nil || errors.Unwrap(err) == nil || !strings.Contains(err.Error(), "offset 0 of numbers-0") {
		t.Errorf("undecodable value: %v", err)
	}
}

// fatalRecorder is a testing.TB that records the Fatalf message and exits the goroutine.
type fatalRecorder struct {
	testing.TB
	msg string
}

func (r *fatalRecorder) Fatalf(format string, args ...any) {
	r.msg = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// TestUnknownTopic checks that a mistyped topic name fails the test.
func TestUnknownTopic(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	orders := streams.Source(b, "orders", serde.String, serde.String)
	shops := streams.GlobalTableSource(b, "shops", serde.String, serde.String)
	named := streams.JoinGlobal(orders, shops, func(_, shop string) string { return shop },
		func(_, name string) string { return name })
	named.To("named")
	fatalMessage := func(topology *streams.Topology, use func(*streamtest.Driver)) string {
		r := &fatalRecorder{TB: t}
		var done sync.WaitGroup
		done.Go(func() { use(streamtest.New(r, topology)) })
		done.Wait()
		return r.msg
	}
	input := func(topic string) func(*streamtest.Driver) {
		return func(d *streamtest.Driver) { streamtest.Input(d, topic, serde.String, serde.String) }
	}
	output := func(topic string) func(*streamtest.Driver) {
		return func(d *streamtest.Driver) { streamtest.Output(d, topic, serde.String, serde.String) }
	}
	topology := build(t, b)
	for _, c := range []struct {
		use  func(*streamtest.Driver)
		want string
	}{
		{input("order"), "the topology does not read order; it reads orders, shops"},
		{output("orders"), "the topology does not write orders; it writes named"},
		{input("shops"), ""},
		{output("named"), ""},
	} {
		if got := fatalMessage(topology, c.use); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
	named.ToFunc(func(r streams.Record[string, string]) string { return r.Value })
	if got := fatalMessage(build(t, b), output("whatever")); got != "" {
		t.Errorf("got %q for a topology with a dynamic sink", got)
	}
}

// recordsPerRead is the number of records that the benchmarks send between reads of the output.
const recordsPerRead = 1000

// BenchmarkWindows measures a windowed count from Send to the output topic.
func BenchmarkWindows(b *testing.B) {
	builder := streams.NewBuilder()
	words := streams.Source(builder, "in", serde.String, serde.String).GroupByKey()
	streams.CountWindows(words, streams.Tumbling(time.Minute, streams.Grace(0)),
		streams.Materialized("counts")).ToStream().To("out")
	d := streamtest.New(b, build(b, builder))
	in := streamtest.Input(d, "in", serde.String, serde.String)
	out := streamtest.Output(d, "out",
		streams.TimeWindowedSerde(serde.String, streams.Tumbling(time.Minute, streams.Grace(0))), serde.Int64)
	keys := make([]string, 10*recordsPerRead)
	for i := range keys {
		keys[i] = strconv.Itoa(i)
	}
	n := 0
	for b.Loop() {
		for range recordsPerRead {
			// cycles through all keys before repeating one
			in.SendAt(time.UnixMilli(int64(n/10)), keys[n*7919%len(keys)], "value")
			n++
		}
		if got := len(out.Next()); got != recordsPerRead {
			b.Fatalf("%d counts have changed, want %d", got, recordsPerRead)
		}
	}
	b.ReportMetric(float64(n)/b.Elapsed().Seconds(), "records/s")
	var sum int64
	for _, count := range streamtest.Latest(out) {
		sum += count
	}
	if sum != int64(n) {
		b.Errorf("%d of %d records are counted", sum, n)
	}
}

// BenchmarkStateless measures one stateless operator from Send to the output topic.
func BenchmarkStateless(b *testing.B) {
	builder := streams.NewBuilder()
	lines := streams.Source(builder, "in", serde.String, serde.String)
	streams.MapValues(lines, strings.ToUpper).To("out")
	d := streamtest.New(b, build(b, builder))
	in := streamtest.Input(d, "in", serde.String, serde.String)
	out := streamtest.Output(d, "out", serde.String, serde.String)
	n := 0
	for b.Loop() {
		for range recordsPerRead {
			in.Send("key", "value")
			n++
		}
		if got := out.Next(); len(got) != recordsPerRead || got[recordsPerRead-1].Value != "VALUE" {
			b.Fatalf("%d records have come out, want %d", len(got), recordsPerRead)
		}
	}
	b.ReportMetric(float64(n)/b.Elapsed().Seconds(), "records/s")
}

// TestTopicsOfPattern checks that a pattern source reads both initial and later topics.
func TestTopicsOfPattern(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	streams.SourcePattern(b, "shop-[a-z]+", serde.String, serde.String).To("all")
	d := streamtest.New(t, build(t, b), streamtest.Topics("shop-one"))
	streamtest.Input(d, "shop-one", serde.String, serde.String).Send("a", "1")
	all := streamtest.Output(d, "all", serde.String, serde.String)
	if got := streamtest.Latest(all); got["a"] != "1" {
		t.Errorf("at the start %v", got)
	}
	streamtest.Input(d, "shop-two", serde.String, serde.String).Send("b", "2")
	if got := streamtest.Latest(all); len(got) != 1 {
		t.Errorf("before the metadata refresh: %v", got)
	}
	d.Advance(time.Minute)
	if got := streamtest.Latest(all); got["b"] != "2" {
		t.Errorf("later %v", got)
	}
}
