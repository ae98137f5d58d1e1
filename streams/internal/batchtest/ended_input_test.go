package batchtest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moldau/moldau/streams/internal/logtest"
)

// RunToEnd raises the watermark of the lagging partition to the time of the other one.
func TestRecordsBehindTheWatermarkOfRunToEndAreReported(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		keepOpen   bool
		next       int // the minute of the next record of the lagging partition
		isReported bool
	}{
		"RunToEnd":            {next: 6, isReported: true},
		"CatchUp":             {keepOpen: true, next: 6},
		"a newer record":      {next: 30},
		"an unordered record": {next: 4},
	} {
		t.Run(name, func(t *testing.T) {
			var log strings.Builder
			config := textConfig()
			config.Logger = logtest.To(func(msg string, err error) { fmt.Fprintln(&log, msg, err) })
			r := newTextRun(t, 2)
			r.start(1, copyPlan(t, "in", "out"), config)
			r.put("in", 0, minute(5), "a")
			r.put("in", 1, minute(30), "b")
			r.runBounded(tc.keepOpen)
			r.runBounded(true /* keepOpen */) // finds no records
			r.put("in", 0, minute(tc.next), "a")
			r.runBounded(tc.keepOpen)
			if isReported := strings.Contains(log.String(), "use App.CatchUp"); isReported != tc.isReported {
				t.Errorf("the log reports the record: %v", isReported)
			}
		})
	}
}
