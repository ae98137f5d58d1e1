package batchtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
)

// The end of January's input must not close February, which ends less than 31 days later.
func TestRunToEndLeavesTheNextMonthOfATopOpen(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder().UseJSON()
	counts := streams.CountWindows(byKey(textSource(b, "in")), streams.Months(1, streams.Grace(0)))
	top := streams.SuppressUntilWindowCloses(streams.TopNWindows(counts, 1, sameRow))
	format := func(w streams.Windowed[string], rows []streams.KeyValue[string, int64]) (string, string) {
		return w.Key, fmt.Sprint(w.Start.UTC().Month(), ":", rows[0].Value)
	}
	streams.Map(top.ToStream(), format).To("out")
	r := newTextRun(t, 1)
	r.start(1, buildPlan(t, b), textConfig())
	lastOfJanuary := time.Date(1971, time.January, 31, 0, 0, 0, 0, time.UTC)
	r.put("in", 0, lastOfJanuary, "a")
	r.runBounded(false /* keepOpen */)
	for day := 1; day <= 3; day++ {
		r.put("in", 0, lastOfJanuary.AddDate(0, 0, day), "a")
		r.runBounded(true /* keepOpen */)
	}
	r.runBounded(false /* keepOpen */)
	r.expectForwarded("February:3 January:1")
}
