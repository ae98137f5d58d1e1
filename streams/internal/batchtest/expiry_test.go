package batchtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// rowTTL is the time to live, in milliseconds, at which about half of the rows of a loopInput's table
// expire before their next update.
const rowTTL = 84

// expiringTable is like table, with a time to live. The grace period delays the tombstones, as a
// watermark does that trails the records.
func (in loopInput) expiringTable(at int64, grace time.Duration) generatedTable {
	t := in.table(at, streams.TimeToLive(rowTTL*time.Millisecond, streams.Grace(grace)))
	t.updates = batchExpiringFold(t.updates, func(_, v int64) int64 { return v }, rowTTL)
	return t
}

// tablesBehindExpiry has tables that receive expiring rows through a repartition topic.
func tablesBehindExpiry() map[string]func(in loopInput, grace time.Duration) generatedTable {
	return map[string]func(loopInput, time.Duration) generatedTable{
		"table": func(in loopInput, grace time.Duration) generatedTable { return in.expiringTable(0, grace) },
		"stored join": func(in loopInput, grace time.Duration) generatedTable {
			l, r := in.expiringTable(0, grace), in.table(3)
			joined := streams.JoinTables(l.Table, r.Table, pair, streams.Materialized("joined"))
			return in.history(joined, func(key string, at int64) int64 {
				return innerPair(rowAt(l.updates, key, at), rowAt(r.updates, key, at))
			})
		},
	}
}

// TestLookupsBehindExpiry compares live runs with faults, and replays, with the batch answer.
func TestLookupsBehindExpiry(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	for name, table := range tablesBehindExpiry() {
		for seed := range 4 + *generatedSeeds/100 {
			isLive := seed%2 == 0
			grace := time.Duration(seed/2%2) * 150 * time.Millisecond
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				t.Parallel()
				in := newLoopInput(seed, 400)
				r, _ := in.start(t, lookUp(in.stream(1, 2, 5, 6, 8, 9), table(in, grace)))
				r.sendAll(isLive)
				if err := r.compare(true, r.read); err != nil {
					t.Error(err)
				}
				r.expectLate(0)
			})
		}
	}
}

// sendAll sends the input in parts with faults between them, or else as a backlog.
func (r *generatedRun) sendAll(isLive bool) {
	if isLive {
		r.sendWithFaults()
		return
	}
	for _, e := range r.input {
		r.send(e)
	}
	r.settle()
}

// A window is deleted when the watermark has passed its retention. A lookup must not find it before
// that either.
func TestLookupsOfExpiredWindows(t *testing.T) {
	t.Parallel()
	const size, retention, age = 50, 100, 75
	for _, isLive := range []bool{true, false} {
		in := newLoopInput(1, 400)
		updates := in.stream(0, 1, 3)
		windows := streams.Tumbling(size*time.Millisecond, streams.Grace(0))
		retained := streams.Retention(retention * time.Millisecond)
		table := streams.ReduceWindows(updates.GroupByKey(), windows, sum, retained)
		boundsOf := func(at int64) (start, end int64) {
			start = (at - age) / size * size
			return start, start + size
		}
		rows := batchHopping(updates.want, size, size)
		rowOf := func(key string, at int64) int64 {
			start, _ := boundsOf(at)
			if at >= start+retention {
				return 0
			}
			return rows[windowID{key, start}]
		}
		keys := streams.TimeWindowedSerde(serde.String, windows)
		r, _ := in.start(t, lookUpWindow(in.stream(2, 5, 8), table, keys, boundsOf, rowOf))
		r.sendAll(isLive)
		if err := r.compare(true, r.read); err != nil {
			t.Errorf("live %t: %v", isLive, err)
		}
	}
}

// With one window, the clocks never reach the end of a retention, so nothing is deleted.
func TestLookupsOfExpiredDerivedWindows(t *testing.T) {
	t.Parallel()
	windows := streams.Tumbling(50*time.Millisecond, streams.Grace(0))
	for name, derived := range map[string]func(windowedTable) windowedTable{
		"top rows": func(counts windowedTable) windowedTable {
			rank := func(key string, n int64) (string, int64) { return key, n }
			top := streams.TopNWindows(counts, 1, rank).WithValueSerde(serde.JSON[[]streams.KeyValue[string, int64]]())
			return streams.MapTable(top, func(rows []streams.KeyValue[string, int64]) int64 { return rows[0].Value })
		},
		"suppressed": func(counts windowedTable) windowedTable { return counts.Suppress(0) },
	} {
		in := newLoopInput(1, 0)
		counts := streams.CountWindows(in.stream().GroupByKey(), windows, streams.Retention(100*time.Millisecond))
		lookups := in.stream()
		lookups.want = []event{{"a", newValue(1099, 1)}, {"a", newValue(1100, 1)}}
		boundsOf := func(int64) (start, end int64) { return 1000, 1050 }
		rowOf := func(_ string, at int64) int64 { return min(1, 1100-at) }
		keys := streams.TimeWindowedSerde(serde.String, windows)
		r, _ := in.start(t, lookUpWindow(lookups, derived(counts), keys, boundsOf, rowOf))
		r.neverIdle()
		r.sendToAllPartitions("in0", 1000)
		r.sendToAllPartitions("in1", 1000)
		r.sendAt("in0", "a", 1000)
		r.sendToAllPartitions("in0", 1060)
		r.sendToAllPartitions("in1", 1060)
		r.settle()
		r.sendAt("in1", "a", 1099, 1100)
		r.settle()
		isFiller := func(row record.Record) bool { return string(row.Key) != "a" }
		read := func(topic string) []record.Record { return slices.DeleteFunc(r.read(topic), isFiller) }
		if err := r.compare(true, read); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestBuildRejectsResultsThatDependOnDeletions(t *testing.T) {
	t.Parallel()
	const (
		accepted    = "<nil>"
		staleLookup = "cannot tell when the rows of expiring expire"
		variedInput = "receives updates that depend on when the rows of expiring are deleted"
	)
	for name, c := range map[string]struct {
		build func(in loopInput, expiring generatedTable)
		want  string
	}{
		"groups of groups": {func(in loopInput, t generatedTable) {
			lookUp(in.stream(), in.regroup(in.regroup(t)))
		}, staleLookup},
		"groups of a join": {func(in loopInput, t generatedTable) {
			joined := streams.JoinTables(t.Table, in.table(0).Table, pair)
			lookUp(in.stream(), in.regroup(generatedTable{Table: joined}))
		}, staleLookup},
		"groups of groups without a lookup": {func(in loopInput, t generatedTable) {
			in.regroup(in.regroup(t)).ToStream().To("out")
		}, accepted},
		"groups of a filter": {func(in loopInput, t generatedTable) {
			lookUp(in.stream(), in.regroup(generatedTable{Table: t.Filter(func(string, int64) bool { return true })}))
		}, staleLookup},
		"copy": {func(in loopInput, t generatedTable) {
			lookUp(in.stream(), generatedTable{Table: t.ToStream().ToTable()})
		}, staleLookup},
		"suppressed": {func(in loopInput, t generatedTable) {
			lookUp(in.stream(), generatedTable{Table: t.Suppress(time.Second)})
		}, staleLookup},
		"foreign key of itself": {func(in loopInput, t generatedTable) {
			lookUp(in.stream(), in.joinForeignKey(t, t))
		}, staleLookup},
		"count of the updates": {func(in loopInput, t generatedTable) {
			lookUp(in.stream(), generatedTable{Table: t.ToStream().GroupByKey().Count()})
		}, accepted},
		"count of the updates of groups": {func(in loopInput, t generatedTable) {
			in.regroup(t).ToStream().GroupByKey().Count()
		}, variedInput},
		"count of the updates of a join": {func(in loopInput, t generatedTable) {
			streams.JoinTables(t.Table, in.table(0).Table, pair).ToStream().GroupByKey().Count()
		}, variedInput},
		"count of the updates of a copy": {func(_ loopInput, t generatedTable) {
			t.ToStream().ToTable().ToStream().GroupByKey().Count()
		}, accepted},
		"count of the updates of a copy with new keys": {func(_ loopInput, t generatedTable) {
			streams.MapKeys(t.ToStream(), strings.ToLower).ToTable().ToStream().GroupByKey().Count()
		}, variedInput},
		"count of suppressed updates": {func(_ loopInput, t generatedTable) {
			t.Suppress(time.Second).ToStream().GroupByKey().Count()
		}, variedInput},
		"table of a stream-stream join": {func(in loopInput, t generatedTable) {
			joined := streams.Join(t.ToStream(), in.stream().Stream, streams.Within(time.Second, streams.Grace(0)),
				pair)
			lookUp(in.stream(), generatedTable{Table: joined.ToTable()})
		}, accepted},
		"updates of groups look up a table": {func(in loopInput, t generatedTable) {
			streams.JoinTable(in.regroup(t).ToStream(), in.table(0).Table, pair).To("out")
		}, accepted},
	} {
		in := newLoopInput(1, 0)
		c.build(in, in.table(0, streams.TimeToLive(time.Hour), streams.Named("expiring")))
		if _, err := in.b.Build(); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: Build returns %v, want %q", name, err, c.want)
		}
	}
}

// TestRecordsThatMissExpiredStateAreCounted sends a record of each key at 100, moves the watermark to 150
// with half of the keys, and then sends a straggler of each key at 125.
func TestRecordsThatMissExpiredStateAreCounted(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	type stream = streams.Stream[string, int64]
	for name, c := range map[string]struct {
		operator func(stream) stream
		want     int
	}{
		"aggregate": {func(s stream) stream {
			return s.GroupByKey().Count(streams.TimeToLive(30 * ms)).ToStream()
		}, loopKeys},
		"duplicate": {func(s stream) stream { return s.DeduplicateByKey(30*ms, streams.Grace(0)) }, loopKeys / 2},
		"join partner": {func(s stream) stream {
			return streams.Join(s, s.Repartition(), streams.Within(30*ms, streams.Grace(0)), pair)
		}, 2 * loopKeys},
		"version": {func(s stream) stream {
			versions := s.Filter(func(_ string, v int64) bool { return timeOf(v)%10 == 0 })
			return streams.JoinTable(s, versions.ToTable(streams.Versioned(10*ms)), pair)
		}, loopKeys / 2},
	} {
		in := newLoopInput(1, 0)
		r, _ := in.start(t, &generatedStream{Stream: c.operator(in.stream().Stream)})
		send := func(at int64, keys int) {
			for n := range keys {
				r.send(inputEvent{topic: "in0", event: event{string(rune('a' + n)), newValue(at, 1)}})
			}
			r.settle()
		}
		send(100, loopKeys)
		for _, at := range []int64{140, 150, 150} {
			send(at, loopKeys/2)
		}
		early := r.metricTotal("late_records_total")
		send(125, loopKeys)
		if got := r.metricTotal("late_records_total"); early != 0 || got != c.want {
			t.Errorf("%s: %d records are late, %d before the stragglers; want %d and 0", name, got, early, c.want)
		}
	}
}
