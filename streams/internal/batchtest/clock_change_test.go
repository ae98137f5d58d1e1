package batchtest

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"
	_ "time/tzdata" // the test must not depend on the system's zones

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

// clockStep divides all UTC offsets and window sizes in this file.
const clockStep = 15 * time.Minute

type windowBounds struct{ start, end time.Time }

// windowsByDefinition returns the windows that the documentation of InZone describes, for ten days
// before and after a time. It finds their boundaries by reading the clock at each clockStep.
func windowsByDefinition(zone *time.Location, around time.Time, size, advance time.Duration) []windowBounds {
	if time.Hour%advance == 0 {
		_, seconds := time.Date(2025, time.January, 1, 0, 0, 0, 0, time.UTC).In(zone).Zone()
		zone = time.FixedZone("", seconds)
	}
	const span = 10 * 24 * time.Hour
	// reached has the first moment at which the clock shows a time, or a later one.
	reached := make(map[time.Duration]time.Time)
	next := time.Duration(around.Add(-2 * span).UnixNano())
	for at := around.Add(-span); at.Before(around.Add(span)); at = at.Add(clockStep) {
		_, seconds := at.In(zone).Zone()
		shown := time.Duration(at.UnixNano()) + time.Duration(seconds)*time.Second
		for ; next <= shown; next += clockStep {
			reached[next] = at
		}
	}
	byStart := make(map[time.Time]windowBounds) // a window that the clock skips yields to the next one
	for _, local := range slices.Sorted(maps.Keys(reached)) {
		if local%advance == 0 {
			byStart[reached[local]] = windowBounds{reached[local], reached[local+size]}
		}
	}
	return slices.Collect(maps.Values(byStart))
}

func TestWindowsAroundUnusualClockChanges(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes a second")
	}
	for _, c := range []struct{ zone, change string }{
		{"Australia/Lord_Howe", "2024-04-07"}, // half an hour is repeated
		{"Australia/Lord_Howe", "2024-10-06"}, // half an hour is skipped
		{"Asia/Kathmandu", "1986-01-01"},      // a quarter of an hour is skipped, for good
		{"Pacific/Apia", "2011-12-30"},        // a day is skipped
		{"America/Sao_Paulo", "2017-10-15"},   // midnight is skipped
		{"America/Sao_Paulo", "2018-02-18"},   // the hour before midnight is repeated
		{"Antarctica/Casey", "2018-03-11"},    // three hours are repeated
	} {
		zone, err := time.LoadLocation(c.zone)
		if err != nil {
			t.Fatal(err)
		}
		change, err := time.Parse(time.DateOnly, c.change)
		if err != nil {
			t.Fatal(err)
		}
		for _, w := range []struct{ size, advance time.Duration }{
			{time.Hour, time.Hour},
			{time.Hour, 30 * time.Minute},
			{2 * time.Hour, 45 * time.Minute},
			{2 * time.Hour, 2 * time.Hour},
			{24 * time.Hour, 24 * time.Hour},
			{48 * time.Hour, 6 * time.Hour},
		} {
			t.Run(fmt.Sprint(c, w), func(t *testing.T) { expectDefinedWindows(t, zone, change, w.size, w.advance) })
		}
	}
}

func expectDefinedWindows(t *testing.T, zone *time.Location, change time.Time, size, advance time.Duration) {
	describe := func(start, end time.Time) string { return fmt.Sprint(start.In(zone), " to ", end.In(zone)) }
	b := streams.NewBuilder()
	windows := streams.Hopping(size, advance, streams.Grace(0), streams.InZone(zone))
	counts := streams.CountWindows(byKey(textSource(b, "in")), windows, streams.EmitFinal())
	got := make(map[string]int64)
	counts.ToStream().ForEach(func(w streams.Windowed[string], n int64) { got[describe(w.Start, w.End)] += n })
	d := streamtest.New(t, build(t, b))
	in := streamtest.Input(d, "in", serde.String, serde.String)
	want := make(map[string]int64)
	defined := windowsByDefinition(zone, change, size, advance)
	for at := change.Add(-24 * time.Hour); at.Before(change.Add(24 * time.Hour)); at = at.Add(clockStep) {
		in.SendAt(at, "k", "v")
		for _, w := range defined {
			if !at.Before(w.start) && at.Before(w.end) {
				want[describe(w.start, w.end)]++
			}
		}
	}
	in.SendAt(change.AddDate(1, 0, 0), "k", "v") // closes the windows
	if err := d.Run(); err != nil {
		t.Fatal(err)
	}
	all := maps.Clone(want)
	maps.Copy(all, got)
	for window := range all {
		if got[window] != want[window] {
			t.Errorf("%s has %d records, want %d", window, got[window], want[window])
		}
	}
}

// The result of a long day has the timestamp of its only record, which the watermark must not pass.
func TestResultOfLongDayIsNotLate(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		zone   string
		start  string
		length time.Duration
	}{
		{zone: "Antarctica/Troll", start: "2024-10-27", length: 26 * time.Hour},
		{zone: "Antarctica/Casey", start: "2018-03-11", length: 27 * time.Hour},
	} {
		zone, err := time.LoadLocation(c.zone)
		if err != nil {
			t.Fatal(err)
		}
		start, err := time.ParseInLocation(time.DateOnly, c.start, zone)
		if err != nil {
			t.Fatal(err)
		}
		b := streams.NewBuilder()
		days := streams.Tumbling(24*time.Hour, streams.Grace(0), streams.InZone(zone))
		counts := streams.CountWindows(byKey(textSource(b, "in")), days, streams.EmitFinal())
		keys := streams.Map(counts.ToStream(), func(w streams.Windowed[string], _ int64) (string, string) {
			return w.Key, w.Key
		})
		writeFinalCounts(byKey(keys.WithKeySerde(serde.String).WithValueSerde(serde.String)))
		d := streamtest.New(t, build(t, b))
		in := streamtest.Input(d, "in", serde.String, serde.String)
		out := streamtest.Output(d, "out", serde.String, serde.String)
		in.SendAt(start, "a", "v")
		in.SendAt(start.Add(c.length-time.Minute), "b", "v")
		expect(t, out, "")
		in.SendAt(start.AddDate(0, 1, 0), "c", "v") // closes the windows
		expect(t, out, "a:1 b:1")
	}
}
