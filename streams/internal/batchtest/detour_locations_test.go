package batchtest

import (
	"fmt"
	"slices"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// The keys and values in a shared detour keep their locations, although another runner reads them.
func TestDetourKeepsLocations(t *testing.T) {
	t.Parallel()
	zones := []string{"Europe/Berlin", "UTC", "Local", "Europe/London"}
	timesIn := func(_, zone string) (key, value time.Time) {
		location, err := time.LoadLocation(zone)
		if err != nil {
			t.Error(err)
		}
		value = time.Date(2024, time.February, 1, 12, 0, 0, 0, location)
		return value.In(time.FixedZone("near "+zone, 3600)), value
	}
	format := func(key, value time.Time) string { return fmt.Sprint(key, value.AddDate(0, 6, 0), value.Location()) }
	for _, declared := range []serde.Serde[time.Time]{nil, serde.JSON[time.Time]()} {
		b := streams.NewBuilder()
		b.UseJSON()
		s := streams.Map(textSource(b, "in"), timesIn).WithKeySerde(declared).WithValueSerde(declared)
		copies := s.Filter(func(_, _ time.Time) bool { return false }).Repartition()
		var got, want []string
		formatted := streams.Map(s.Merge(copies).Merge(s), func(key, value time.Time) (string, string) {
			got = append(got, format(key, value))
			return "key", "value"
		})
		formatted.GroupByKey().Reduce(func(_, v string) string { return v })
		r := newTextRun(t, 1)
		r.start(1, build(t, b).Plan(), textConfig())
		owner := r.instances[0]
		owner.slowDetour.Store(true)
		for n, zone := range zones {
			r.put("in", 0, minute(n), zone)
			result := format(timesIn("", zone))
			want = append(want, result, result)
		}
		r.settle()
		if len(got) > 0 {
			t.Fatal("the records have passed no detour")
		}
		owner.kill()
		owner.slowDetour.Store(false)
		owner.restart()
		r.settle()
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
