package liveinput

import (
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
)

func TestLateCountAfterBoundedRun(t *testing.T) {
	h := newHarness(t, 1)
	app := h.newApp(countValues(streams.Tumbling(time.Minute, streams.Grace(0)), streams.EmitFinal()))
	// The first run closes the window, so the record of the second one is late.
	for _, want := range []float64{0, 1} {
		h.send(h.record("left", 0, 0, "k", "v"))
		h.must(app.RunToEnd(t.Context()))
		var late float64
		for _, m := range app.Metrics() {
			if !m.Counter {
				t.Errorf("a stopped application reports the gauge %s", m.Name)
			}
			if m.Name == "moldau_streams_late_records_total" {
				late += m.Value
			}
		}
		if late != want {
			t.Errorf("got %v late records, want %v", late, want)
		}
	}
}
