package batchtest

import (
	"fmt"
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
			r.start(1, build(t, b).Plan(), textConfig())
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
