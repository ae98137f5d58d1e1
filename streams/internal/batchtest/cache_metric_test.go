package batchtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
)

func TestCacheBytesMetric(t *testing.T) {
	t.Parallel()
	const limit = 10_000
	for name, add := range map[string]func(textStream){
		"table":    func(s textStream) { s.GroupByKey().Count() },
		"expiring": func(s textStream) { s.GroupByKey().Count(streams.TimeToLive(time.Hour)) },
		"windows": func(s textStream) {
			streams.CountWindows(s.GroupByKey(), streams.Tumbling(time.Hour, streams.Grace(0)))
		},
		"versions": func(s textStream) { s.ToTable(streams.Versioned(time.Hour)) },
		"suppress": func(s textStream) { s.ToTable().Suppress(time.Hour) },
	} {
		b := streams.NewBuilder()
		add(textSource(b, "in"))
		r := newTextRun(t, 1)
		config := textConfig()
		config.CacheBytes = limit
		r.start(1, buildPlan(t, b), config)
		previous := 0
		for _, keys := range []int{2, 500} {
			for key := range keys {
				r.put("in", 0, minute(1), fmt.Sprint(key))
			}
			r.settle()
			got := r.metricTotal("cache_bytes")
			if got <= previous || got > 2*limit { // a store returns borrowed memory only at its next commit
				t.Errorf("%s: cache_bytes has gone from %d to %d with %d keys", name, previous, got, keys)
			}
			previous = got
		}
	}
}
