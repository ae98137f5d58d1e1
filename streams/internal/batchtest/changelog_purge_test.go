package batchtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/state"
)

// Each minute has one window with one changelog record.
func TestWindowChangelogIsPurged(t *testing.T) {
	t.Parallel()
	restartEmpty := func(r textRun) {
		r.instances[0].config.Engine = state.NewMemory()
		r.expectRestart()
	}
	for name, c := range map[string]struct {
		openMinutes int
		maxRecords  int
		process     func(textRun)
	}{
		"few windows":  {openMinutes: 10, maxRecords: 13, process: textRun.settle},
		"many windows": {openMinutes: 250, maxRecords: 265, process: textRun.settle},
		"restarts":     {openMinutes: 10, maxRecords: 26, process: textRun.expectRestart},
		"restores":     {openMinutes: 10, maxRecords: 26, process: restartEmpty},
		"bounded runs": {
			openMinutes: 10,
			maxRecords:  26,
			process:     func(r textRun) { r.runBounded(true /* keepOpen */) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := streams.NewBuilder()
			windows := streams.Tumbling(time.Minute, streams.Grace(time.Duration(c.openMinutes)*time.Minute))
			grouped := byKey(textSource(b, "in"))
			counts := streams.CountWindows(grouped, windows, streams.Materialized("n"), streams.EmitFinal())
			format := func(w streams.Windowed[string], n int64) (string, string) { return w.Key, fmt.Sprint("a:", n) }
			streams.Map(counts.ToStream(), format).To("out")
			r := newTextRun(t, 1)
			r.start(1, buildPlan(t, b), textConfig())
			minutes := 2*c.openMinutes + 50
			for m := range minutes {
				r.elapsed += time.Minute
				r.put("in", 0, minute(m), "a")
				c.process(r)
			}
			r.advance(time.Minute)
			bounds, err := r.cluster.Bounds(t.Context(), []moldau.TopicPartition{{Topic: application + "-n-changelog"}})
			r.must(err)
			records := int(bounds[0].HighWatermark-bounds[0].LogStart) / 2 // a marker follows each
			if records > c.maxRecords {
				t.Errorf("the changelog has %d of its %d records, want at most %d", records, minutes, c.maxRecords)
			}
			restartEmpty(r)
			r.runBounded(false /* keepOpen */)
			r.expectCounted(minutes)
		})
	}
}

// One window is years ahead. It must survive the purges of the records around it.
func TestFutureWindowDoesNotBlockThePurge(t *testing.T) {
	t.Parallel()
	type counts = streams.Table[streams.Windowed[string], int64]
	for kind, count := range map[string]func(textStream) counts{
		"windows": func(s textStream) counts {
			windows := streams.Tumbling(time.Minute, streams.Grace(0))
			return streams.CountWindows(byKey(s), windows, streams.Materialized("n"), streams.EmitFinal())
		},
		"sessions": func(s textStream) counts {
			sessions := streams.Session(time.Minute, streams.Grace(0))
			return streams.CountSessions(byKey(s), sessions, streams.Materialized("n"), streams.EmitFinal())
		},
	} {
		for name, process := range map[string]func(textRun){
			"live":         textRun.settle,
			"bounded runs": func(r textRun) { r.runBounded(true /* keepOpen */) },
			"crashes": func(r textRun) {
				r.instances[0].crash(1 + r.Int32N(60))
				r.instances[0].config.Engine = state.NewMemory()
				r.expectRestart()
			},
		} {
			t.Run(kind+"/"+name, func(t *testing.T) {
				t.Parallel()
				b := streams.NewBuilder()
				format := func(w streams.Windowed[string], n int64) (string, string) { return w.Key, fmt.Sprint("a:", n) }
				streams.Map(count(textSource(b, "in")).ToStream(), format).To("out")
				r := newTextRun(t, 1)
				r.start(1, buildPlan(t, b), textConfig())
				r.putBacklog(0, 5_000_000)
				const rounds = 60
				for n := 1; n <= rounds; n++ {
					r.elapsed += time.Minute
					r.putBacklog(10 * n)
					process(r)
				}
				r.advance(time.Minute)
				bounds, err := r.cluster.Bounds(t.Context(), []moldau.TopicPartition{{Topic: application + "-n-changelog"}})
				r.must(err)
				if log := bounds[0]; log.LogStart < log.HighWatermark*2/3 {
					t.Errorf("the changelog has the offsets from %d to %d", log.LogStart, log.HighWatermark)
				}
				r.instances[0].config.Engine = state.NewMemory()
				r.expectAll(2 + rounds)
			})
		}
	}
}

func TestTooManyFutureWindowsForAPurgeAreLogged(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	streams.CountWindows(byKey(textSource(b, "in")), streams.Tumbling(time.Minute, streams.Grace(0)),
		streams.Materialized("n"))
	config := textConfig()
	log := captureLog(&config)
	r := newTextRun(t, 1)
	r.start(1, buildPlan(t, b), config)
	largeKey := strings.Repeat("k", 100<<10)
	for n := range 50 {
		r.put("in", 0, minute(5_000_000+n), largeKey)
		r.putBacklog(0)
	}
	for n := 1; n <= 5; n++ {
		r.elapsed += time.Minute
		r.putBacklog(10 * n)
		r.settle()
	}
	if !strings.Contains(log.String(), "app-n-changelog cannot be purged") {
		t.Errorf("the log is %.500q", log)
	}
}
