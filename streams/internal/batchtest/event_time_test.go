package batchtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

type textStream = streams.Stream[string, string]

func textSource(b *streams.Builder, topic string) textStream {
	return streams.Source(b, topic, serde.String, serde.String)
}

func build(t *testing.T, b *streams.Builder) *streams.Topology {
	t.Helper()
	topology, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	return topology
}

func minute(n int) time.Time { return time.Unix(int64(60*n), 0) }

// expect checks the values that were written to out since the previous call, in any order.
func expect(t *testing.T, out *streamtest.OutputTopic[string, string], want string) {
	t.Helper()
	var values []string
	for _, r := range out.Next() {
		values = append(values, r.Value)
	}
	if slices.Sort(values); strings.Join(values, " ") != want {
		t.Errorf("got %q, want %q", values, want)
	}
}

func TestJoinOfBacklogWithOneRepartitionedSide(t *testing.T) {
	t.Parallel()
	concat := func(l, r string) string { return l + r }
	for name, join := range map[string]func(l, r textStream) textStream{
		"streams": func(l, r textStream) textStream { return streams.Join(l, r, streams.Within(time.Minute), concat) },
		"left": func(l, r textStream) textStream {
			return streams.LeftJoin(l, r, streams.Within(time.Minute), func(l string, r streams.Opt[string]) string { return l + r.String() })
		},
		"table": func(l, r textStream) textStream { return streams.JoinTable(l, r.ToTable(), concat) },
	} {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder()
			join(streams.SelectKey(textSource(b, "l"), func(k, _ string) string { return k }), textSource(b, "r")).To("out")
			d := streamtest.New(t, build(t, b))
			l, r := streamtest.Input(d, "l", serde.String, serde.String), streamtest.Input(d, "r", serde.String, serde.String)
			for i := range 4 {
				r.SendAt(minute(10*i), "k", fmt.Sprint("R", i))
				l.SendAt(minute(10*i).Add(time.Second), "k", fmt.Sprint("L", i))
			}
			expect(t, streamtest.Output(d, "out", serde.String, serde.String), "L0R0 L1R1 L2R2 L3R3")
		})
	}
}

// finalCounts writes "key:count" to the topic out for each minute that has closed.
func finalCounts(t *testing.T, group func(textStream) streams.GroupedStream[string, string]) *streams.Topology {
	b := streams.NewBuilder()
	counts := streams.CountWindows(group(textSource(b, "in")), streams.Tumbling(time.Minute), streams.EmitFinal())
	streams.Map(counts.ToStream(), func(w streams.Windowed[string], n int64) (string, string) { return w.Key, fmt.Sprint(w.Key, ":", n) }).To("out")
	return build(t, b)
}

func byKey(s textStream) streams.GroupedStream[string, string] { return s.GroupByKey() }

func byValue(s textStream) streams.GroupedStream[string, string] {
	return streams.GroupBy(s, func(_, v string) string { return v })
}

func driveCounts(t *testing.T, topology *streams.Topology, opts ...streamtest.Option) (
	*streamtest.Driver, *streamtest.InputTopic[string, string], *streamtest.OutputTopic[string, string]) {
	d := streamtest.New(t, topology, append(opts, streamtest.Partitions(4))...)
	return d, streamtest.Input(d, "in", serde.String, serde.String), streamtest.Output(d, "out", serde.String, serde.String)
}

func TestQuietPartitionsCloseTheirWindows(t *testing.T) {
	t.Parallel()
	_, in, out := driveCounts(t, finalCounts(t, byValue))
	for _, v := range "abcdef" {
		in.SendAt(minute(0), "k", string(v))
	}
	expect(t, out, "")
	in.SendAt(minute(60), "k", "a")
	expect(t, out, "a:1 b:1 c:1 d:1 e:1 f:1")
}

func TestIdleTimeout(t *testing.T) {
	t.Parallel()
	for _, timeout := range []time.Duration{0, 10 * time.Second} {
		d, in, out := driveCounts(t, finalCounts(t, byKey), streamtest.IdleTimeout(timeout))
		ifEnabled := func(want string) string { return want[:min(len(want), int(timeout))] }
		for _, k := range "abcdef" {
			in.SendAt(minute(0), string(k), "")
		}
		in.SendAt(minute(60), "a", "")
		expect(t, out, "a:1 b:1") // they share a partition
		d.Advance(9 * time.Second)
		expect(t, out, "")
		d.Advance(2 * time.Second)
		expect(t, out, ifEnabled("c:1 d:1 e:1 f:1")) // at the time of the other partition
		d.Advance(40 * time.Second)
		expect(t, out, "")
		d.Advance(10 * time.Second)
		expect(t, out, ifEnabled("a:1")) // by the wall clock
	}
}

func TestRunToEndContinuesWithNewerRecords(t *testing.T) {
	t.Parallel()
	d, in, out := driveCounts(t, finalCounts(t, byValue))
	d.RunToEnd()
	for i := range 3 {
		in.SendAt(minute(2*i), "k", "a")
		in.SendAt(minute(2*i), "l", "a")
		d.RunToEnd()
		expect(t, out, "a:2")
	}
}

// reminder forwards each key an hour after its record, and then again every hour.
type reminder struct {
	timers streams.Timers[string]
	handle *streams.TimersHandle[string]
}

func (r *reminder) Init(c *streams.ProcessorContext[string, string]) error {
	r.handle = r.timers.Open(c, func(key string, at time.Time) error {
		c.Forward(streams.Record[string, string]{Key: key, Value: key})
		return r.handle.Set(key, at.Add(time.Hour))
	})
	return nil
}

func (r *reminder) Process(_ *streams.ProcessorContext[string, string], in streams.Record[string, string]) error {
	return r.handle.Set(in.Key, in.Time().Add(time.Hour))
}

func TestTimersFollowOtherPartitionsAndFireAtTheEnd(t *testing.T) {
	t.Parallel()
	b, timers := streams.NewBuilder(), streams.NewTimers("reminders", serde.String)
	supplier := func() streams.Processor[string, string, string, string] { return &reminder{timers: timers} }
	streams.Process(textSource(b, "in").Repartition(), supplier, streams.WithStores(timers)).To("out")
	d, in, out := driveCounts(t, build(t, b))
	in.SendAt(minute(0), "c", "")
	in.SendAt(minute(61), "a", "")
	expect(t, out, "c")
	d.RunToEnd()
	expect(t, out, "a c")
}

// TestRunToEndResumes checks that an interrupted run reports it, and keeps its end when it resumes.
func TestRunToEndResumes(t *testing.T) {
	t.Parallel()
	c := moldautest.Start(t, moldautest.Topics(generatedPartitions, "in", "out"))
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	first, interrupt := context.WithCancel(ctx)
	defer interrupt()
	topology := finalCounts(t, func(s textStream) streams.GroupedStream[string, string] {
		return byValue(s.Peek(func(_, _ string) { interrupt() }))
	})
	for run, step := range []struct {
		ctx     context.Context
		minute  int
		err     error
		results int
	}{{first, 1, context.Canceled, 0}, {ctx, 5, nil, 1}, {ctx, 9, nil, 3}} {
		c.Produce(t, &kgo.Record{Topic: "in", Key: []byte("k"), Value: []byte("a"), Timestamp: minute(step.minute)})
		_, wait := startApps(step.ctx, t, topology, c, 1, func(a *streams.App, ctx context.Context) error {
			if err := a.RunToEnd(ctx); !errors.Is(err, step.err) {
				return fmt.Errorf("run %d returned %w, want %w", run, err, step.err)
			}
			return nil
		})
		wait()
		if got := readToEnd(t, c, "out"); len(got) != step.results {
			t.Fatalf("after run %d, there are %d results, want %d", run, len(got), step.results)
		}
	}
}
