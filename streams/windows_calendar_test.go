package streams_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

// TestMonths groups records by the month that the local calendar shows. Many are within a millisecond
// of a boundary.
func TestMonths(t *testing.T) {
	if testing.Short() {
		t.Skip("runs many random cases")
	}
	t.Parallel()
	for _, c := range []struct {
		zone       string
		year       int
		n          int
		first      time.Month
		offsetDays int
	}{
		{"UTC", 1970, 1, time.January, 0},
		{"UTC", 2099, 1, time.January, -1},
		{"Europe/Berlin", 2023, 3, time.January, 0},
		{"Europe/Berlin", 2023, 1, time.January, 14},
		{"Pacific/Auckland", 1970, 12, time.April, 0},
		{"America/Los_Angeles", 1970, 5, time.December, 0},
		{"America/Asuncion", 2022, 1, time.January, 0},   // October 2023 has no midnight
		{"Asia/Singapore", 1981, 1, time.January, 0},     // the zone changed at the end of 1981
		{"Pacific/Kiritimati", 1994, 1, time.January, 0}, // December 1994 has no 31st
	} {
		zone, err := time.LoadLocation(c.zone)
		if err != nil {
			t.Fatal(err)
		}
		period := func(at time.Time) int {
			year, month, date := at.In(zone).Date()
			year, month, _ = time.Date(year, month, date-c.offsetDays, 0, 0, 0, 0, time.UTC).Date()
			return ((year-1970)*12 + int(month-c.first) + 60*c.n) / c.n
		}
		offset := streams.Offset(time.Duration(c.offsetDays) * day)
		months := streams.Months(c.n, streams.Grace(0), streams.InZone(zone), streams.FirstMonth(c.first), offset)
		b := streams.NewBuilder()
		streams.CountWindows(textSource(b, "in").GroupByKey(), months, streams.EmitFinal()).ToStream().To("out")
		d := startDriver(t, b)
		in := textInput(d, "in")
		r := rand.New(rand.NewPCG(1, 5))
		var times []int64
		for month := range time.Month(36) {
			boundary := time.Date(c.year, month+1, 1+c.offsetDays, 0, 0, 0, 0, zone).UnixMilli()
			for _, shift := range []int64{-3_600_000, -1, 0, 3_599_999, 3_600_000, r.Int64N(2e9)} {
				times = append(times, max(0, boundary+shift))
			}
		}
		slices.Sort(times)
		counts := make(map[int]int64)
		for _, at := range times {
			in.SendAt(time.UnixMilli(at), "k", "v")
			counts[period(time.UnixMilli(at))]++
			maybeDisrupt(d, r)
		}
		d.RunToEnd()
		var got, want []string
		keys := streams.TimeWindowedSerde(serde.String, months)
		for _, row := range streamtest.Output(d, "out", keys, serde.Int64).All() {
			number := period(row.Key.Start)
			got = append(got, fmt.Sprint(number, row.Value))
			startsRight := row.Key.Start.UnixMilli() == 0 || period(row.Key.Start.Add(-time.Millisecond)) == number-1
			endsRight := period(row.Key.End.Add(-time.Millisecond)) == number && period(row.Key.End) == number+1
			if !startsRight || !endsRight {
				t.Errorf("%v: a window lasts from %v to %v", c, row.Key.Start.In(zone), row.Key.End.In(zone))
			}
		}
		for number, n := range counts {
			want = append(want, fmt.Sprint(number, n))
		}
		checkRecords(t, c, sortedCopy(got), sortedCopy(want))
	}
}

func TestMonthsBuildErrors(t *testing.T) {
	t.Parallel()
	for want, months := range map[string]streams.Windows{
		"from 1 to 1200":    streams.Months(0, streams.Grace(0)),
		"not a month":       streams.Months(1, streams.Grace(0), streams.FirstMonth(0)),
		"less than 28 days": streams.Months(1, streams.Grace(0), streams.Offset(30*day)),
		"time zone is nil":  streams.Months(1, streams.Grace(0), streams.InZone(nil)),
	} {
		checkBuildError(t, want, func(b *streams.Builder) {
			streams.CountWindows(textSource(b, "in").GroupByKey(), months)
		})
	}
}
