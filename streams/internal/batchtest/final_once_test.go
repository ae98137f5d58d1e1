package batchtest

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

type windowCounts = streams.Table[streams.Windowed[string], int64]

// writeWindows writes the key and the start of each result.
func writeWindows[V any](t streams.Table[streams.Windowed[string], V]) {
	streams.Map(t.ToStream(), func(w streams.Windowed[string], _ V) (string, string) {
		return w.Key, fmt.Sprint(w.Key, "@", w.Start.UnixMilli())
	}).To("out")
}

// finalOperators returns the operators that emit final results. Each writes values that identify them.
func finalOperators() map[string]func(in, other textStream) {
	const size = 10 * time.Minute
	store := streams.Materialized("counts")
	suppression := streams.Named("final")
	all := make(map[string]func(in, other textStream))
	writeTop := func(counts windowCounts) {
		rank := func(_ string, n int64) (string, int64) { return "all", n }
		top := streams.TopNWindows(counts, 9, rank, streams.Materialized("top"))
		writeWindows(streams.SuppressUntilWindowCloses(top, suppression))
	}
	zero := func() int64 { return 0 }
	cogroup := func(in, other textStream) streams.CogroupedStream[string, int64] {
		count := func(_, _ string, n int64) int64 { return n + 1 }
		return streams.Cogroup(byKey(in), count).And(streams.Cogroup(byKey(other), count))
	}
	for name, w := range map[string]streams.Windows{
		"tumbling": streams.Tumbling(size, streams.Grace(time.Minute)),
		"hopping":  streams.Hopping(size, size/2, streams.Grace(0)),
		"sliding":  streams.Sliding(size, streams.Grace(0)),
		"zoned":    streams.Tumbling(time.Hour, streams.Grace(0), streams.InZone(time.UTC)),
	} {
		all[name] = func(in, _ textStream) {
			writeWindows(streams.CountWindows(byKey(in), w, store, streams.EmitFinal()))
		}
		all[name+" suppressed"] = func(in, _ textStream) {
			writeWindows(streams.SuppressUntilWindowCloses(streams.CountWindows(byKey(in), w, store), suppression))
		}
		all[name+" cogroup"] = func(in, other textStream) {
			counts := cogroup(in, other).AggregateWindows(w, zero, store)
			writeWindows(streams.SuppressUntilWindowCloses(counts, suppression))
		}
		all[name+" final cogroup"] = func(in, other textStream) {
			writeWindows(cogroup(in, other).AggregateWindows(w, zero, store, streams.EmitFinal()))
		}
		all[name+" top"] = func(in, _ textStream) { writeTop(streams.CountWindows(byKey(in), w, store)) }
		all[name+" top of final"] = func(in, _ textStream) {
			writeTop(streams.CountWindows(byKey(in), w, store, streams.EmitFinal()))
		}
		all[name+" joined"] = func(in, other textStream) {
			right := streams.CountWindows(byKey(other), w, streams.Materialized("right"))
			left := func(n int64, _ streams.Opt[int64]) int64 { return n }
			joined := streams.LeftJoinTables(streams.CountWindows(byKey(in), w, store), right, left)
			writeWindows(streams.SuppressUntilWindowCloses(joined, suppression))
		}
	}
	all["sessions"] = func(in, _ textStream) {
		writeWindows(streams.CountSessions(byKey(in), streams.Session(size, streams.Grace(0)), store,
			streams.EmitFinal()))
	}
	all["sessions suppressed"] = func(in, _ textStream) {
		counts := streams.CountSessions(byKey(in), streams.Session(size, streams.Grace(0)), store)
		writeWindows(streams.SuppressUntilWindowCloses(counts, suppression))
	}
	all["left join"] = func(in, other textStream) {
		left := func(v string, _ streams.Opt[string]) string { return v }
		streams.LeftJoin(in, other, streams.Within(size, streams.Grace(0)), left, store).To("out")
	}
	all["outer join"] = func(in, other textStream) {
		first := func(l, r streams.Opt[string]) string {
			left, _ := l.Get()
			right, _ := r.Get()
			return cmp.Or(left, right)
		}
		streams.OuterJoin(in, other, streams.Within(size, streams.Grace(0)), first, store).To("out")
	}
	return all
}

func TestFinalResultIsEmittedOnceOverSeveralRuns(t *testing.T) {
	t.Parallel()
	for name, add := range finalOperators() {
		for kind, secondRun := range map[string]func(textRun){
			"RunToEnd": func(r textRun) { r.runBounded(false /* keepOpen */) },
			"CatchUp":  func(r textRun) { r.runBounded(true /* keepOpen */) },
			"Run": func(r textRun) {
				r.instances[0].config.Bounded = false
				r.instances[0].restart()
				r.advance(idleTimeout)
			},
		} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				b := streams.NewBuilder().UseJSON()
				add(textSource(b, "in"), textSource(b, "other"))
				r := newTextRun(t, 2)
				r.start(1, buildPlan(t, b), textConfig())
				r.putNumbered("in", "a", 59, 61, 59) // the watermark does not reach the highest timestamp
				r.runBounded(false /* keepOpen */)
				ofFirstRun := len(r.read("out"))
				r.putNumbered("in", "a", 60, 61, 62)
				r.putNumbered("in", "d", 60, 62) // its task has had no record
				r.putNumbered("other", "a", 62)
				secondRun(r)
				r.runBounded(false /* keepOpen */)
				ofEarlierRuns := len(r.read("out"))
				r.putNumbered("in", "a", 120)
				r.runBounded(false /* keepOpen */)

				var results []string
				for _, one := range r.read("out") {
					results = append(results, string(one.Value))
				}
				slices.Sort(results)
				if ofFirstRun == 0 || len(results) == ofEarlierRuns {
					t.Errorf("the first or the last run has emitted nothing: %v", results)
				}
				if len(slices.Compact(slices.Clone(results))) != len(results) {
					t.Errorf("results are repeated: %v", results)
				}
			})
		}
	}
}

// putNumbered writes a record with a unique value for each of the minutes, to the key's one of two partitions.
func (r textRun) putNumbered(topic, key string, minutes ...int) {
	for _, m := range minutes {
		r.sendTo(topic, taskrunner.PartitionOf([]byte(key), 2), record.Record{
			Key:       []byte(key),
			Value:     fmt.Append(nil, r.Uint32()),
			Timestamp: moldau.Timestamp(minute(m).UnixMilli()),
		})
	}
}
