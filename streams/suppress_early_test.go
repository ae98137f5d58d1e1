package streams_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

// TestEmitEarly checks each early and final count, with an interval that does not divide the window.
func TestEmitEarly(t *testing.T) {
	if testing.Short() {
		t.Skip("runs many random cases")
	}
	t.Parallel()
	const size, interval = 100, 30
	for seed := range uint64(4) {
		b := streams.NewBuilder()
		grouped := streams.GroupBy(textSource(b, "in"), func(_, v string) string { return v })
		counts := streams.CountWindows(grouped, streams.Tumbling(ms(size), streams.Grace(ms(5))))
		early := streams.SuppressUntilWindowCloses(counts, streams.EmitEarly(ms(interval)))
		streams.Map(early.ToStream(), func(w windowKey, n int64) (string, string) {
			return fmt.Sprint(w.Key, "/", w.Start.UnixMilli()), fmt.Sprint(n)
		}).To("out")
		d := startDriver(t, b, streamtest.Partitions(3))
		in := textInput(d, "in")
		r := rand.New(rand.NewPCG(seed, 4))
		times := make(map[string][]int)
		now := 0
		for range 300 {
			now += 1 + r.IntN(5)
			group := fmt.Sprint("g", r.IntN(4))
			in.SendRecord(textAt(fmt.Sprint(r.IntN(20)), group, now))
			row := fmt.Sprint(group, "/", now/size*size)
			times[row] = append(times[row], now)
			if seed < 3 {
				maybeDisrupt(d, r)
			}
		}
		d.RunToEnd()
		var want []string
		for row, all := range times {
			for i, at := range all {
				if i == len(all)-1 || all[i+1]/interval != at/interval {
					want = append(want, fmt.Sprintf("%s=%d@%d", row, i+1, at))
				}
			}
		}
		checkRecords(t, seed, recordsByKey(textOutput(d, "out")), recordsByKey(want))
	}
}

// TestEmitEarlyBeforeTheClose checks that a row is emitted without a further record of its own, and
// that the early result of a session is retracted when the session grows.
func TestEmitEarlyBeforeTheClose(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	counts := streams.CountSessions(textSource(b, "in").GroupByKey(), streams.Session(ms(100), streams.Grace(0)))
	streams.SuppressUntilWindowCloses(counts, streams.EmitEarly(ms(10))).ToStream().To("out")
	d := startDriver(t, b)
	in := textInput(d, "in")
	out := streamtest.Output(d, "out", streams.SessionWindowedSerde(serde.String), serde.Int64)
	check := func(want ...string) {
		t.Helper()
		var got []string
		rows := streamtest.Latest(out)
		for w := range maps.Keys(rows) {
			got = append(got, fmt.Sprint(w.Key, w.Start.UnixMilli(), w.End.UnixMilli(), rows[w]))
		}
		checkRecords(t, "sessions", slices.DeleteFunc(got, func(row string) bool { return isTick(row) }), want)
	}
	in.SendRecord(textAt("k", "v", 1))
	in.SendRecord(textAt("k", "v", 2))
	sendTicks(d, 8, in)
	check()
	sendTicks(d, 10, in)
	check("k1 2 2")
	in.SendRecord(textAt("k", "v", 25))
	sendTicks(d, 30, in)
	check("k1 25 3")
}
