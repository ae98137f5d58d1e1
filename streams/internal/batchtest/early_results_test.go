package batchtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

// Each operator results in the same counts. The input is a backlog, so a cache anywhere before
// the suppression would leave only the final count.
func TestEarlyResultsOfBacklog(t *testing.T) {
	t.Parallel()
	type groupedStream = streams.GroupedStream[string, int64]
	windows := streams.Tumbling(millis(60), streams.Grace(0))
	count := func(in groupedStream) windowedTable { return streams.CountWindows(in, windows) }
	for name, operator := range map[string]func(in groupedStream) windowedTable{
		"direct": count,
		"top": func(in groupedStream) windowedTable {
			top := streams.TopNWindows(count(in), 1, sameRow)
			return streams.MapTable(top, func(rows []streams.KeyValue[string, int64]) int64 { return rows[0].Value })
		},
		"suppression": func(in groupedStream) windowedTable { return count(in).Suppress(0) },
		"cogroup with one input": func(in groupedStream) windowedTable {
			sums := streams.Cogroup(in, func(_ string, n, sum int64) int64 { return sum + n })
			return sums.AggregateWindows(windows, func() int64 { return 0 })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := streams.NewBuilder().UseJSON()
			grouped := streams.Source(b, "in", serde.String, serde.Int64).GroupByKey()
			counts := operator(grouped)
			streams.SuppressUntilWindowCloses(counts, streams.EmitEarly(millis(10))).ToStream().To("out")
			d := streamtest.New(t, build(t, b), streamtest.Partitions(1))
			input := streamtest.Input(d, "in", serde.String, serde.Int64)
			for at := range int64(60) {
				input.SendAt(time.UnixMilli(at), "a", 1)
			}
			d.RunToEnd()
			var got []int64
			for _, r := range streamtest.Output(d, "out", serde.Bytes, serde.Int64).All() {
				got = append(got, r.Value)
			}
			if want := []int64{10, 20, 30, 40, 50, 60}; !slices.Equal(got, want) {
				t.Errorf("the results are %v, want %v", got, want)
			}
		})
	}
}

// earlyEvery returns the options for early results at an interval. 0 means none.
func earlyEvery(minutes time.Duration) []streams.SuppressWindowsOption {
	if minutes == 0 {
		return nil
	}
	return []streams.SuppressWindowsOption{streams.EmitEarly(minutes * time.Minute)}
}

func earlyCounts(interval time.Duration) *streams.Builder {
	b := streams.NewBuilder()
	hourly := streams.CountWindows(byKey(textSource(b, "in")), streams.Tumbling(time.Hour, streams.Grace(0)))
	format := func(w streams.Windowed[string], n int64) (string, string) { return w.Key, fmt.Sprint(n) }
	streams.Map(streams.SuppressUntilWindowCloses(hourly, earlyEvery(interval)...).ToStream(), format).To("out")
	return b
}

// The window is buffered when the topology changes, after five of its records.
func TestChangedEarlyResults(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		before, after time.Duration
		want          string
	}{
		"added":     {after: 20, want: "20 40 60"},
		"removed":   {before: 20, want: "60"},
		"shorter":   {before: 30, after: 20, want: "20 40 60"},
		"longer":    {before: 20, after: 30, want: "30 60"},
		"unchanged": {before: 20, after: 20, want: "20 40 60"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newTextRun(t, 1)
			r.start(1, buildPlan(t, earlyCounts(c.before)), textConfig())
			for m := range 60 {
				r.putMinutes(m)
				if m == 4 {
					r.deploy(earlyCounts(c.after))
					r.settle()
					r.expectRestart()
				}
			}
			r.runBounded(false /* keepOpen */)
			r.expectForwarded(c.want)
		})
	}
}

// The row has had an early result, so its deletion needs a tombstone.
func TestRemovedEmitEarlyKeepsDeletions(t *testing.T) {
	t.Parallel()
	rare := func(interval time.Duration) *streams.Builder {
		b := streams.NewBuilder()
		hourly := streams.CountWindows(byKey(textSource(b, "in")), streams.Tumbling(time.Hour, streams.Grace(0)))
		hourly = hourly.Filter(func(_ streams.Windowed[string], n int64) bool { return n < 3 })
		updates := streams.SuppressUntilWindowCloses(hourly, earlyEvery(interval)...).ToStream()
		updates.To("out")
		return b
	}
	r := newTextRun(t, 1)
	r.start(1, buildPlan(t, rare(10)), textConfig())
	r.putMinutes(0, 11)
	if got := r.liveKeys(); len(got) != 1 {
		t.Fatalf("the output has the rows %q, want an early result", got)
	}
	r.deploy(rare(0))
	r.putMinutes(12)
	r.runBounded(false /* keepOpen */)
	if got := r.liveKeys(); len(got) > 0 {
		t.Errorf("the output has the rows %q, want none", got)
	}
}

// The row has the record of minute 25, so its next result is not due at minute 20.
func TestChangedEarlyResultIsNotDueBeforeItsRecords(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	r.start(1, buildPlan(t, earlyCounts(10)), textConfig())
	r.putMinutes(5, 25, 12)
	r.deploy(earlyCounts(20))
	r.putMinutes(21, 22)
	r.runBounded(false /* keepOpen */)
	r.expectForwarded("1 5")
}
