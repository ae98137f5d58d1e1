package batchtest

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// tableKind is a kind of table that is joined with its own groups.
type tableKind struct {
	join        func(loopInput) valueStream
	updatesVary bool // they depend on timing, but the final rows do not
}

type windowedKey = streams.Windowed[string]

// windowsWithGroups joins each window with the number of rows in the same window of a group.
func windowsWithGroups(t windowedTable, keys serde.Serde[windowedKey]) windowedTable {
	groups := streams.GroupTable(t, func(w windowedKey, v int64) (windowedKey, int64) {
		w.Key = groupOfKey(w.Key)
		return w, v
	})
	pairBoth := func(row, size streams.Opt[int64]) int64 { return pair(orZero(row), orZero(size)) }
	return streams.OuterJoinTables(t, groups.WithKeySerde(keys).Count(streams.EmitEach()), pairBoth)
}

func withWindowInKey(t windowedTable) valueStream {
	return streams.MapKeys(t.ToStream(), func(w windowedKey) string {
		return fmt.Sprint(w.Key, w.Start.UnixMilli(), w.End.UnixMilli())
	})
}

func tableKinds() map[string]tableKind {
	each := streams.EmitEach()
	withGroups := func(t valueTable) valueStream {
		groups := streams.GroupTable(t, func(key string, v int64) (string, int64) { return payeeOf(key, v), v })
		joined := streams.LeftJoinTables(t, groups.Count(each), pairWithOptional)
		return joined.ToStream()
	}
	timeWindows := func(in loopInput, w streams.Windows) windowedTable {
		t := streams.ReduceWindows(in.stream(0, 3, 6).GroupByKey(), w, sum, each)
		return windowsWithGroups(t, streams.TimeWindowedSerde(serde.String, w))
	}
	early := streams.EmitEarly(20 * time.Millisecond)
	tumbling := streams.Tumbling(70 * time.Millisecond)
	return map[string]tableKind{
		"versioned": {
			join: func(in loopInput) valueStream { return withGroups(in.table(0, streams.Versioned(time.Hour)).Table) },
		},
		"long time to live": {
			join: func(in loopInput) valueStream {
				return withGroups(in.table(0, streams.TimeToLive(time.Hour), each).Table)
			},
		},
		"expiring": {
			join:        func(in loopInput) valueStream { return withGroups(in.expiringTable(0, 0).Table) },
			updatesVary: true,
		},
		"join": {
			join: func(in loopInput) valueStream {
				return withGroups(streams.JoinTables(in.table(0, each).Table, in.table(3, each).Table, pair))
			},
		},
		"join of an expiring table": {
			join: func(in loopInput) valueStream {
				expiring := in.expiringTable(3, 20*time.Millisecond)
				return withGroups(streams.LeftJoinTables(in.table(0).Table, expiring.Table, pairWithOptional))
			},
			updatesVary: true,
		},
		"stored behind a suppression": {
			join: func(in loopInput) valueStream {
				suppressed := in.table(0).Suppress(30 * time.Millisecond)
				keepAll := func(string, int64) bool { return true }
				return withGroups(suppressed.Filter(keepAll, streams.Materialized("t")))
			},
			updatesVary: true,
		},
		"tumbling windows": {
			join: func(in loopInput) valueStream { return withWindowInKey(timeWindows(in, tumbling)) },
		},
		"sliding windows": {
			join: func(in loopInput) valueStream {
				return withWindowInKey(timeWindows(in, streams.Sliding(40*time.Millisecond)))
			},
		},
		"sessions": {
			join: func(in loopInput) valueStream {
				gap := streams.Session(40 * time.Millisecond)
				t := streams.ReduceSessions(in.stream(0, 3, 6).GroupByKey(), gap, sum, each)
				return withWindowInKey(windowsWithGroups(t, streams.SessionWindowedSerde(serde.String)))
			},
		},
		"final results": {
			join: func(in loopInput) valueStream {
				return withWindowInKey(streams.SuppressUntilWindowCloses(timeWindows(in, tumbling)))
			},
		},
		"early results": {
			join: func(in loopInput) valueStream {
				return withWindowInKey(streams.SuppressUntilWindowCloses(timeWindows(in, tumbling), early))
			},
		},
		"early results with the top row": {
			join: func(in loopInput) valueStream {
				in.b.UseJSON()
				t := streams.ReduceWindows(in.stream(0, 3, 6).GroupByKey(), tumbling, sum)
				rank := func(key string, v int64) (string, int64) { return groupOfKey(key), v }
				top := streams.TopNWindows(t, 1, rank)
				joined := streams.LeftJoinTables(t, streams.MapTable(top, hashOfTop), pairWithOptional)
				return withWindowInKey(streams.SuppressUntilWindowCloses(joined, early))
			},
		},
	}
}

// run returns the results by key, after send has passed the input to the application.
func (k tableKind) run(t *testing.T, seed uint64, send func(*generatedRun)) map[string][]string {
	in := newLoopInput(seed, 200)
	r, plan := in.start(t, &generatedStream{Stream: inProcessor(k.join(in), "alert")})
	if takesTurns(plan) {
		t.Fatal("the plan takes turns")
	}
	send(r)
	r.expectLate(0)
	r.runToEndOfInput()
	r.expectEmptyStores("-pending")
	results := make(map[string][]string)
	for _, result := range r.read("out") {
		key := string(result.Key)
		switch {
		case !k.updatesVary:
			results[key] = append(results[key], fmt.Sprintf("%x at %d", result.Value, result.Timestamp))
		case result.Value == nil:
			delete(results, key)
		default:
			results[key] = []string{fmt.Sprintf("%x", result.Value)}
		}
	}
	return results
}

// sendInTurns bypasses the detours, and completes each record before it sends the next.
func (r *generatedRun) sendInTurns() {
	r.restartWithArrivalOrder(true)
	for _, e := range r.input {
		r.send(e)
		r.settle()
	}
}

func TestTableDetoursEqualTurns(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	for name, kind := range tableKinds() {
		for seed := range max(1, *loopSeeds/12) {
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				t.Parallel()
				want := kind.run(t, seed, (*generatedRun).sendInTurns)
				for mode, send := range map[string]func(*generatedRun){
					"backlog": func(r *generatedRun) { r.expectFewCommits(60) },
					"faults":  (*generatedRun).sendWithFaults,
				} {
					got := kind.run(t, seed, send)
					if len(got) != len(want) || len(got) == 0 {
						t.Errorf("%s: got %d keys, want %d", mode, len(got), len(want))
					}
					for _, key := range slices.Sorted(maps.Keys(want)) {
						if !slices.Equal(got[key], want[key]) {
							t.Fatalf("%s: key %s has %q, want %q", mode, key, got[key], want[key])
						}
					}
				}
			})
		}
	}
}

// A group's update that is older than the row gets the row's timestamp, also while that row's next
// change is in the detour.
func TestTableDetoursKeepTimesOfRows(t *testing.T) {
	t.Parallel()
	groupOf := map[string]string{"a": "c", "b": "a"}
	ofRow := func(row, _ int64) int64 { return row }
	for name, join := range map[string]func(s, other valueStream) valueStream{
		"join": func(s, other valueStream) valueStream {
			t := streams.LeftJoinTables(s.ToTable(), other.ToTable(), pairWithOptional)
			groups := streams.GroupTable(t, func(key string, v int64) (string, int64) { return groupOf[key], v })
			return streams.JoinTables(t, groups.Count(streams.EmitEach()), ofRow).ToStream()
		},
		"windows": func(s, _ valueStream) valueStream {
			windows := streams.Tumbling(time.Hour)
			t := streams.ReduceWindows(s.GroupByKey(), windows, sum)
			groups := streams.GroupTable(t, func(w windowedKey, v int64) (windowedKey, int64) {
				w.Key = groupOf[w.Key]
				return w, v
			})
			sizes := groups.WithKeySerde(streams.TimeWindowedSerde(serde.String, windows)).Count(streams.EmitEach())
			return withoutWindows(streams.JoinTables(t, sizes, ofRow))
		},
	} {
		in := newLoopInput(1, 0)
		joined := join(in.stream().Stream, in.stream().Stream)
		r, plan := in.start(t, &generatedStream{Stream: inProcessor(joined, "alert")})
		r.sendAt("in0", "a", 3000)
		r.settle()
		r.sendAt("in0", "b", 2000)
		r.sendAt("in0", "a", 5000)
		r.settle()
		var got []int64
		for _, result := range r.read("out") {
			got = append(got, int64(result.Timestamp))
		}
		if want := []int64{3000, 5000}; !slices.Equal(got, want) || countDetours(plan) != 1 {
			t.Errorf("%s: got the timestamps %v, want %v and a detour", name, got, want)
		}
	}
}
