package streams_test

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

type rankedRow = streams.KeyValue[string, int64]

// batchTop returns the first three rows of each group.
func batchTop[S streams.Score](rows map[string]int64, rank func(string, int64) (string, S)) map[string][]rankedRow {
	top := make(map[string][]rankedRow)
	for _, key := range slices.Sorted(maps.Keys(rows)) {
		group, _ := rank(key, rows[key])
		top[group] = append(top[group], rankedRow{Key: key, Value: rows[key]})
	}
	for group, list := range top {
		slices.SortStableFunc(list, func(a, b rankedRow) int {
			_, x := rank(a.Key, a.Value)
			_, y := rank(b.Key, b.Value)
			return cmp.Compare(y, x)
		})
		top[group] = list[:min(3, len(list))]
	}
	return top
}

// TestTopN updates, deletes and regroups rows with many ties. One group's name is a prefix of another.
func TestTopN(t *testing.T) {
	if testing.Short() {
		t.Skip("runs many random cases")
	}
	t.Parallel()
	groups := []string{"", "a", "ab"}
	integers := []int64{math.MinInt64, -1, 0, 1, math.MaxInt64 - 1, math.MaxInt64, 1, 1}
	floats := []float64{math.NaN(), math.Inf(-1), -2, -0.5, math.Copysign(0, -1), 0, 0.25, math.Inf(1)}
	testTopN(t, func(_ string, v int64) (string, int64) { return groups[v/8], integers[v%8] })
	testTopN(t, func(_ string, v int64) (string, float64) { return groups[v/8], floats[v%8] })
}

func testTopN[S streams.Score](t *testing.T, rank func(string, int64) (string, S)) {
	b := streams.NewBuilder().UseJSON()
	streams.TopN(streams.TableSource(b, "in", serde.String, serde.Int64), 3, rank).ToStream().To("out")
	d := startDriver(t, b, streamtest.Partitions(3))
	in := streamtest.Input(d, "in", serde.String, serde.Int64)
	out := streamtest.Output(d, "out", serde.String, serde.JSON[[]rankedRow]())
	rows := make(map[string]int64)
	r := rand.New(rand.NewPCG(1, 2))
	for i := range 900 {
		update := numberRecord{Key: fmt.Sprint(r.IntN(20)), Value: r.Int64N(24), Timestamp: moldau.Timestamp(i)}
		update.NullValue = r.IntN(10) < []int{1, 10, 5}[i/100%3]
		in.SendRecord(update)
		rows[update.Key] = update.Value
		if update.NullValue {
			delete(rows, update.Key)
		}
		maybeDisrupt(d, r)
		if r.IntN(5) > 0 {
			continue
		}
		got, want := streamtest.Latest(out), batchTop(rows, rank)
		if !maps.EqualFunc(got, want, slices.Equal) {
			t.Fatalf("after %d updates the top is %v, want %v", i+1, got, want)
		}
	}
}

// TestTopNOfALargeGroup lets a group outgrow its cached keys, and then deletes its highest rows.
func TestTopNOfALargeGroup(t *testing.T) {
	if testing.Short() {
		t.Skip("runs many random cases")
	}
	t.Parallel()
	rank := func(_ string, v int64) (string, int64) { return "all", v }
	b := streams.NewBuilder().UseJSON()
	streams.TopN(streams.TableSource(b, "in", serde.String, serde.Int64), 3, rank).ToStream().To("out")
	d := startDriver(t, b)
	in := streamtest.Input(d, "in", serde.String, serde.Int64)
	out := streamtest.Output(d, "out", serde.String, serde.JSON[[]rankedRow]())
	rows := make(map[string]int64)
	r := rand.New(rand.NewPCG(1, 2))
	var want []rankedRow
	for i := range 800 {
		isShrinking := i%400 >= 150
		if isShrinking && len(want) > 0 && r.IntN(5) > 0 {
			key := want[r.IntN(len(want))].Key
			in.SendRecord(numberRecord{Key: key, NullValue: true})
			delete(rows, key)
		} else {
			key := fmt.Sprint(r.IntN(300))
			rows[key] = r.Int64N(100)
			in.SendRecord(numberRecord{Key: key, Value: rows[key]})
		}
		want = batchTop(rows, rank)["all"]
		if got := streamtest.Latest(out)["all"]; !slices.Equal(got, want) {
			t.Fatalf("after %d updates the top is %v, want %v", i+1, got, want)
		}
	}
}

// TestTopNWindows ranks sums that rise and fall, over input that is out of order within the grace
// period, live and as a backlog.
func TestTopNWindows(t *testing.T) {
	if testing.Short() {
		t.Skip("runs many random cases")
	}
	t.Parallel()
	const size, advance, records = 40, 20, 500
	rank := func(key string, sum int64) (string, int64) { return key[:1], sum }
	for seed := range uint64(4) {
		windows := streams.Hopping(ms(size), ms(advance), streams.Grace(ms(10)))
		var emit streams.WindowAggregateOption
		if seed%2 == 1 {
			emit = streams.EmitFinal()
		}
		b := streams.NewBuilder().UseJSON()
		grouped := streams.Source(b, "in", serde.String, serde.Int64).GroupByKey()
		sums := streams.ReduceWindows(grouped, windows, func(a, b int64) int64 { return a + b }, emit)
		top := streams.TopNWindows(sums, 3, rank, streams.Materialized("top"))
		top.ToStream().To("updates")
		streams.SuppressUntilWindowCloses(top).ToStream().To("final")
		d := startDriver(t, b, streamtest.Partitions(3))
		in := streamtest.Input(d, "in", serde.String, serde.Int64)
		batch := make(map[int]map[string]int64)
		r := rand.New(rand.NewPCG(seed, 3))
		for i := range records {
			at := 100 + i - r.IntN(10)
			key := fmt.Sprintf("%c%d", 'a'+r.IntN(2), r.IntN(6))
			value := r.Int64N(5) - 2
			in.SendAt(time.UnixMilli(int64(at)), key, value)
			for start := at / advance * advance; start > at-size; start -= advance {
				if batch[start] == nil {
					batch[start] = make(map[string]int64)
				}
				batch[start][key] += value
			}
			if seed < 2 {
				maybeDisrupt(d, r)
			}
		}
		d.RunToEnd()

		var want []string
		for start, rows := range batch {
			for group, list := range batchTop(rows, rank) {
				want = append(want, fmt.Sprint(group, start, list))
			}
		}
		keys := streams.TimeWindowedSerde(serde.String, windows)
		var latest, final []string
		for w, list := range streamtest.Latest(streamtest.Output(d, "updates", keys, serde.JSON[[]rankedRow]())) {
			latest = append(latest, fmt.Sprint(w.Key, w.Start.UnixMilli(), list))
		}
		for _, row := range streamtest.Output(d, "final", keys, serde.JSON[[]rankedRow]()).All() {
			final = append(final, fmt.Sprint(row.Key.Key, row.Key.Start.UnixMilli(), row.Value))
		}
		checkRecords(t, fmt.Sprint("updates with seed ", seed), sortedCopy(latest), sortedCopy(want))
		checkRecords(t, fmt.Sprint("final lists with seed ", seed), sortedCopy(final), sortedCopy(want))
		lists := len(streamtest.Store(d, "top", serde.String, serde.String))
		ranked := len(streamtest.Store(d, "top-ranking", serde.String, serde.String))
		if lists > 2*10 || ranked > 12*10 {
			t.Errorf("seed %d: %d lists and %d rows remain, which is more than ten windows have", seed, lists, ranked)
		}
	}
}

func TestTopNBuildErrors(t *testing.T) {
	t.Parallel()
	all := func(_ string, n int64) (string, int64) { return "", n }
	checkBuildError(t, "at least 1", func(b *streams.Builder) {
		streams.TopN(textSource(b.UseJSON(), "in").GroupByKey().Count(), 0, all)
	})
	checkBuildError(t, "sessions differ", func(b *streams.Builder) {
		streams.TopNWindows(streams.CountSessions(textSource(b, "in").GroupByKey(),
			streams.Session(time.Hour, streams.Grace(0))), 1, all)
	})
	checkBuildError(t, "use TopNWindows", func(b *streams.Builder) {
		counts := streams.CountWindows(textSource(b, "in").GroupByKey(), streams.Tumbling(time.Hour, streams.Grace(0)))
		streams.TopN(counts, 1, func(_ windowKey, n int64) (string, int64) { return "", n })
	})
}
