package streams

import (
	"fmt"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// TestExpiredChangelog checks that a window changelog drops only the windows that have expired in
// event time, regardless of the wall clock, so that another instance can restore the open windows
// (ST-95).
func TestExpiredChangelog(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	CountWindows(stringSource(b, "in").GroupByKey(), Tumbling(time.Hour, Grace(2*time.Hour)),
		Materialized("views")).ToStream().To("out")
	s := newTestApp(t, b, 1, "in", "out")
	keys := TimeWindowedSerde(serde.String, Tumbling(time.Hour, Grace(0)))
	counts := make(map[string]int64)
	for minute := 0; minute < 100*60; minute += 20 {
		at := time.Duration(minute) * time.Minute
		if minute%700 == 0 {
			at = max(0, at-90*time.Minute) // out of order, but within the grace period
		}
		s.send("in", 0, parseRecord(fmt.Sprintf("a=x@%d", at.Milliseconds())))
		counts[at.Truncate(time.Hour).String()]++
		if minute%60 == 0 {
			s.now = s.now.Add(31 * time.Second)
			s.processAll()
		}
		if minute%1900 == 0 {
			s.config.Engine = state.NewMemory()
			s.restart()
		}
	}
	s.processAll()
	last := make(map[string]int64)
	for _, r := range s.read("out") {
		last[decodeWindowStart(t, keys, r)], _ = serde.Int64.Decode(r.Value)
	}
	for window, want := range counts {
		if last[window] != want {
			t.Errorf("the window of %s has %d records, want %d", window, last[window], want)
		}
	}
	if n := len(s.read("app-views-changelog")); n > 30 {
		t.Errorf("the changelog has %d records, for 3 windows", n)
	}
}

func decodeWindowStart(t *testing.T, keys serde.Serde[Windowed[string]], r record.Record) string {
	w, err := keys.Decode(r.Key)
	if err != nil {
		t.Fatal(err)
	}
	return (data.Duration(w.start())).String()
}
