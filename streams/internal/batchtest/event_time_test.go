package batchtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/taskrunner"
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

func buildPlan(t *testing.T, b *streams.Builder) *taskrunner.Plan {
	t.Helper()
	return taskrunner.PlanOf(build(t, b))
}

func minute(n int) time.Time { return time.Unix(int64(60*n), 0) }

// expect checks the values that were written to out since the previous call, in any order.
func expect(t *testing.T, out *streamtest.OutputTopic[string, string], want string) {
	t.Helper()
	var values []string
	for _, r := range out.Next() {
		values = append(values, r.Value)
	}
	slices.Sort(values)
	if strings.Join(values, " ") != want {
		t.Errorf("got %q, want %q", values, want)
	}
}

func TestJoinOfBacklogWithOneRepartitionedSide(t *testing.T) {
	t.Parallel()
	concat := func(l, r string) string { return l + r }
	for name, join := range map[string]func(l, r textStream) textStream{
		"streams": func(l, r textStream) textStream {
			return streams.Join(l, r, streams.Within(time.Minute, streams.Grace(0)), concat)
		},
		"left": func(l, r textStream) textStream {
			return streams.LeftJoin(l, r, streams.Within(time.Minute, streams.Grace(0)),
				func(l string, r streams.Opt[string]) string {
					return l + r.String()
				})
		},
		"table": func(l, r textStream) textStream { return streams.JoinTable(l, r.ToTable(), concat) },
	} {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder()
			join(streams.SelectKey(textSource(b, "l"), func(k, _ string) string { return k }),
				textSource(b, "r")).To("out")
			d := streamtest.New(t, build(t, b))
			l := streamtest.Input(d, "l", serde.String, serde.String)
			r := streamtest.Input(d, "r", serde.String, serde.String)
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
	writeFinalCounts(group(textSource(b, "in")))
	return build(t, b)
}

func finalCountsPlan(t *testing.T, group func(textStream) streams.GroupedStream[string, string]) *taskrunner.Plan {
	return taskrunner.PlanOf(finalCounts(t, group))
}

func writeFinalCounts(grouped streams.GroupedStream[string, string]) {
	counts := streams.CountWindows(grouped, streams.Tumbling(time.Minute, streams.Grace(0)), streams.EmitFinal(),
		streams.Named("final"))
	format := func(w streams.Windowed[string], n int64) (string, string) { return w.Key, fmt.Sprint(w.Key, ":", n) }
	streams.Map(counts.ToStream(), format).To("out")
}

func byKey(s textStream) streams.GroupedStream[string, string] { return s.GroupByKey() }

func byValue(s textStream) streams.GroupedStream[string, string] {
	return streams.GroupBy(s, func(_, v string) string { return v })
}

func driveCounts(t *testing.T, topology *streams.Topology, opts ...streamtest.Option) (
	*streamtest.Driver, *streamtest.InputTopic[string, string], *streamtest.OutputTopic[string, string]) {
	d := streamtest.New(t, topology, append(opts, streamtest.Partitions(4))...)
	return d, streamtest.Input(d, "in", serde.String,
		serde.String), streamtest.Output(d, "out", serde.String, serde.String)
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

func TestIdlePartitionsLeaveTheWatermark(t *testing.T) {
	t.Parallel()
	for _, group := range []func(textStream) streams.GroupedStream[string, string]{byKey, byValue} {
		d, in, out := driveCounts(t, finalCounts(t, group), streamtest.IdleTimeout(10*time.Second))
		in.SendAt(minute(0), "c", "c") // two partitions never have a record
		in.SendAt(minute(60), "a", "a")
		d.Advance(9 * time.Second)
		expect(t, out, "")
		d.Restart() // the timeout starts again
		d.Advance(9 * time.Second)
		expect(t, out, "")
		d.Advance(2 * time.Second)
		expect(t, out, "c:1")
		d.Advance(time.Hour)
		expect(t, out, "")
	}
}

func TestAdvanceWhenIdle(t *testing.T) {
	t.Parallel()
	topology := finalCounts(t, byKey)
	d, in, out := driveCounts(t, topology, streamtest.IdleTimeout(10*time.Second), streamtest.AdvanceWhenIdle())
	in.SendAt(minute(60), "a", "")
	d.Advance(59 * time.Second)
	expect(t, out, "")
	d.Advance(time.Second)
	expect(t, out, "a:1")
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

// TestRunToEndLeavesTheNextDayOpen runs a job each midnight, across a day of 25 hours.
func TestRunToEndLeavesTheNextDayOpen(t *testing.T) {
	t.Parallel()
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	days := streams.Tumbling(24*time.Hour, streams.Grace(0), streams.InZone(berlin))
	for _, suppress := range []bool{false, true} {
		b := streams.NewBuilder()
		var counts streams.Table[streams.Windowed[string], int64]
		if in := textSource(b, "in").GroupByKey(); suppress {
			counts = streams.SuppressUntilWindowCloses(streams.CountWindows(in, days))
		} else {
			counts = streams.CountWindows(in, days, streams.EmitFinal())
		}
		streams.Map(counts.ToStream(), func(w streams.Windowed[string], n int64) (string, string) {
			return w.Key, fmt.Sprint(n)
		}).To("out")
		d, in, out := driveCounts(t, build(t, b))
		for day := 25; day <= 28; day++ {
			for _, hour := range []int{0, 23} {
				in.SendAt(time.Date(2024, time.October, day, hour, 30, 0, 0, berlin), "k", "")
				expect(t, out, "")
			}
			d.RunToEnd()
			expect(t, out, "2")
		}
	}
}

func TestAdvanceWhenIdleWithARepartitionedCopy(t *testing.T) {
	t.Parallel()
	topology := finalCounts(t, func(s textStream) streams.GroupedStream[string, string] {
		return s.Merge(s.Repartition()).GroupByKey()
	})
	d, in, out := driveCounts(t, topology, streamtest.IdleTimeout(10*time.Second), streamtest.AdvanceWhenIdle())
	for _, at := range []time.Time{minute(0), minute(5)} {
		in.SendAt(at, "k", "")
		expect(t, out, "")
		d.Advance(50 * time.Second)
		expect(t, out, "")
		d.Advance(20 * time.Second)
		expect(t, out, "k:2")
	}
}

// TestTwoLookupsInOneTableDoNotTakeTurns checks that the first join does not wait for the second one
// after each record, which would take a commit per record.
func TestTwoLookupsInOneTableDoNotTakeTurns(t *testing.T) {
	t.Parallel()
	b, joins := streams.NewBuilder(), ""
	accounts := streams.TableSource(b, "accounts", serde.String, serde.String)
	bySender := streams.JoinTable(textSource(b, "in"), accounts, func(to, _ string) string { joins += "1"; return to })
	byReceiver := streams.SelectKey(bySender, func(_, to string) string { return to })
	streams.JoinTable(byReceiver, accounts, func(_, name string) string { joins += "2"; return name }).To("out")
	d := streamtest.New(t, build(t, b))
	rows := streamtest.Input(d, "accounts", serde.String, serde.String)
	in := streamtest.Input(d, "in", serde.String, serde.String)
	for i, name := range []string{"old", "new"} {
		rows.SendAt(minute(10*i), "k", name)
		for n := range 3 {
			in.SendAt(minute(10*i+1+n), "k", "k")
		}
	}
	expect(t, streamtest.Output(d, "out", serde.String, serde.String), "new new new old old old")
	if want := "111222111222"; joins != want {
		t.Errorf("the joins ran in the order %s, want %s", joins, want)
	}
}

// TestWaitingCopyDoesNotBlockItsSource has a task whose repartitioned records wait for its own direct
// input. It must not process that input one commit at a time.
func TestWaitingCopyDoesNotBlockItsSource(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	in := streams.Source(b, "in", serde.String, serde.Int64)
	streams.Join(in, streams.SelectKey(in, func(string, int64) string { return "k0" }),
		streams.Within(0, streams.Grace(0)),
		pair).To("out")
	r := &generatedRun{generator: &generator{topics: []string{"in", "out"}}, t: t, cluster: memory.New()}
	r.start(generatedPartitions, buildPlan(t, b), taskrunner.Config{
		Application:    application,
		CommitInterval: time.Hour,
		ExactlyOnce:    true,
	})
	const records = 1000
	for i := range int64(records) {
		r.send(inputEvent{event: event{fmt.Sprint("k", i%10), newValue(1000+i, 1)}, topic: "in"})
	}
	last := taskrunner.PartitionOf([]byte("k0"), generatedPartitions)
	for n := range int32(generatedPartitions) { // the task that joins starts after the others have written everything
		r.instances[(last+1+n)%generatedPartitions].runUntilIdle()
	}
	r.settle()
	results, end, err := r.cluster.Committed(moldau.TopicPartition{Topic: "out", Partition: last}, 0)
	if commits := int(end) - len(results); err != nil || len(results) != records/10 || commits > 10 {
		t.Errorf("got %d results in %d commits and error %v, want %d results in a few commits",
			len(results), commits, err, records/10)
	}
}

// TestMaxTaskIdleWaitsForALaggingProducer writes a table's row after the record that needs it.
func TestMaxTaskIdleWaitsForALaggingProducer(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	in := streams.Source(b, "in", serde.String, serde.Int64).Repartition()
	streams.JoinTable(in, streams.TableSource(b, "table", serde.String, serde.Int64), pair).To("out")
	r := &generatedRun{generator: &generator{topics: []string{"in", "table", "out"}}, t: t, cluster: memory.New()}
	r.start(1, buildPlan(t, b), taskrunner.Config{
		Application:    application,
		CommitInterval: time.Hour,
		ExactlyOnce:    true,
		MaxTaskIdle:    time.Minute,
	})
	runAt := func(d time.Duration) { r.instances[0].check(r.instances[0].runner.RunUntilIdle(fixedTime().Add(d))) }
	r.send(inputEvent{event: event{"k", newValue(2000, 1)}, topic: "in"})
	runAt(0)
	runAt(59 * time.Second)
	r.send(inputEvent{event: event{"k", newValue(1000, 2)}, topic: "table"})
	for n := range 4 { // the table's partition stays idle
		runAt(time.Duration(1+n) * time.Minute)
	}
	if got := r.read("out"); len(got) != 1 {
		t.Errorf("got %d results, want 1", len(got))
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
