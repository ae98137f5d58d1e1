package streams_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
	_ "time/tzdata" // the test must not depend on the system's zones

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

// TestAlignedWindowsEqualCalendar compares final counts around changes of the clock with windows
// that are found by reading the local clock every quarter of an hour.
func TestAlignedWindowsEqualCalendar(t *testing.T) {
	t.Parallel()
	date := func(t time.Time) any { return t.Format(time.DateOnly) }
	for _, c := range []struct {
		zone, change    string
		advance, offset time.Duration
		hops            int                 // the size in advances
		period          func(time.Time) any // changes at each window start
	}{
		{"Europe/Berlin", "2024-03-31", day, 0, 1, date},
		{"Europe/Berlin", "2024-10-27", day, 0, 3, date},
		{"Europe/Berlin", "2040-12-31", day, 0, 1, date},
		{"America/Sao_Paulo", "2017-10-15", day, 0, 1, date}, // midnight is skipped
		{"America/Havana", "2024-11-03", day, 0, 1, date},    // midnight is repeated
		{"Pacific/Apia", "2011-12-30", day, 0, 1, date},      // a day is skipped
		{"Australia/Lord_Howe", "2024-04-07", 8 * time.Hour, 0, 2, func(t time.Time) any { return t.Hour() / 8 }},
		{"America/New_York", "2024-11-03", 7 * day, 4 * day, 1, func(t time.Time) any {
			_, week := t.ISOWeek()
			return week
		}},
		{"America/New_York", "2024-03-10", day, -18 * time.Hour, 1, func(t time.Time) any {
			return (t.YearDay()*24 + t.Hour() - 6) / 24
		}},
		{"America/St_Johns", "2024-11-03", time.Hour, 0, 1, func(t time.Time) any { return t.Format("15 MST") }},
		{"UTC", "2024-01-10", time.Hour, 15 * time.Minute, 2, func(t time.Time) any {
			return t.Add(-15 * time.Minute).Hour()
		}},
	} {
		zone, err1 := time.LoadLocation(c.zone)
		change, err2 := time.Parse(time.DateOnly, c.change)
		if err1 != nil || err2 != nil {
			t.Fatal(err1, err2)
		}
		var starts []time.Time
		for at := change.Add(-30 * day); at.Before(change.Add(30 * day)); at = at.Add(15 * time.Minute) {
			if c.period(at.In(zone)) != c.period(at.Add(-time.Millisecond).In(zone)) {
				starts = append(starts, at)
			}
		}
		windows := streams.Hopping(time.Duration(c.hops)*c.advance, c.advance, streams.InZone(zone),
			streams.Offset(c.offset), streams.Grace(2*time.Hour))
		r, b := rand.New(rand.NewPCG(1, 0)), streams.NewBuilder()
		streams.CountWindows(textSource(b, "in").GroupByKey(), windows, streams.EmitFinal()).ToStream().To("out")
		d := startDriver(t, b)
		in, counts := textInput(d, "in"), map[string]int{}
		for n := range 300 {
			at := change.Add(time.Duration(n-150+r.IntN(4))*30*time.Minute - ms(r.IntN(2)))
			for i := range len(starts) - c.hops {
				if !at.Before(starts[i]) && at.Before(starts[i+c.hops]) {
					counts[fmt.Sprint(starts[i].UTC(), starts[i+c.hops].UTC())]++
				}
			}
			in.SendAt(at, "k", "v")
			maybeDisrupt(d, r)
		}
		in.SendAt(change.Add(100*day), "k", "v")
		var got, want []string
		for _, row := range streamtest.Output(d, "out", streams.TimeWindowedSerde(serde.String, windows),
			serde.Int64).All() {
			start, end := row.Key.Start, row.Key.End
			got = append(got, fmt.Sprint(start.UTC(), end.UTC(), row.Value))
		}
		for window, n := range counts {
			want = append(want, fmt.Sprint(window, " ", n))
		}
		checkRecords(t, c.zone+" "+c.change, got, sortedCopy(want))
	}
}

// TestFirstWindowWithOffset checks that the timestamps before the offset have a window, which is
// emitted once.
func TestFirstWindowWithOffset(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	counts := streams.CountWindows(textSource(b, "in").GroupByKey(),
		streams.Tumbling(ms(10), streams.Grace(0), streams.Offset(ms(3))), streams.EmitFinal())
	streams.Map(counts.ToStream(), func(w streams.Windowed[string], n int64) (string, string) {
		return fmt.Sprint(w.Start.UnixMilli(), w.End.UnixMilli()), fmt.Sprint(n)
	}).To("out")
	d := startDriver(t, b)
	in := textInput(d, "in")
	for _, at := range []int{0, 2, 3, 12, 13} {
		in.SendRecord(textAt("k", "v", at))
		d.Restart()
	}
	checkRecords(t, "counts", textOutput(d, "out"), []string{"0 3=2@2", "3 13=2@12"})
}

func TestAlignmentBuildErrors(t *testing.T) {
	t.Parallel()
	checkBuildError(t, "the time zone is nil", func(b *streams.Builder) {
		streams.CountWindows(textSource(b, "in").GroupByKey(),
			streams.Tumbling(day, streams.Grace(0), streams.InZone(nil)))
	})
}
