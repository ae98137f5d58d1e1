package batchtest

import (
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
)

// The newest record is in another task than the expired row. Another row has a millisecond left.
func TestRunToEndDeletesExpiredRowsBehindADelay(t *testing.T) {
	t.Parallel()
	leftJoin := func(in, other textStream) textStream {
		return streams.LeftJoin(in, other, streams.Within(time.Hour, streams.Grace(0)), keepWord)
	}
	for name, delay := range map[string]func(in, other textStream) textStream{
		"none":            func(in, _ textStream) textStream { return in },
		"join with grace": func(in, _ textStream) textStream { return holdFor(in, time.Hour) },
		"left join":       leftJoin,
		"repartitioned":   func(in, other textStream) textStream { return leftJoin(in, other).Repartition() },
	} {
		t.Run(name, func(t *testing.T) {
			r := newTextRun(t, 3)
			b := streams.NewBuilder()
			_, expired := expiringRows(delay(textSource(b, "in").Repartition(), textSource(b, "other")))
			expired.To("out")
			r.put("in", 0, minute(100), "a")
			r.put("in", 0, minute(110).Add(time.Millisecond), "c")
			r.put("in", 0, minute(140), "b")
			r.runToEnd(b)
			r.expectKeys("a")
		})
	}
}

// The newest record is not the last of its partition. Row c would expire only by the outlier.
func TestRunToEndDeletesExpiredRowsOfSortedInput(t *testing.T) {
	t.Parallel()
	for name, before := range map[string]func(textRun){
		"one run":        func(textRun) {},
		"after Run":      textRun.settle,
		"after catch-up": func(r textRun) { r.runBounded(true /* keepOpen */) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newTextRun(t, 2)
			b := streams.NewBuilder()
			b.SortInputs(20 * time.Minute)
			_, expired := expiringRows(textSource(b, "in"))
			expired.Filter(func(key, _ string) bool { return key != "b" }).To("out")
			r.start(1, buildPlan(t, b), textConfig())
			r.put("in", 0, minute(110), "a")
			r.put("in", 0, minute(111), "c")
			for _, m := range []int{500, 130, 140, 135} {
				r.put("in", 1, minute(m), "b")
			}
			before(r)
			r.runBounded(false /* keepOpen */)
			r.expectKeys("a")
		})
	}
}

// The windows close sooner after the newest record than the longest of them lasts.
func TestRunToEndDeletesExpiredRowsBehindFinalWindows(t *testing.T) {
	t.Parallel()
	type counts = streams.Table[streams.Windowed[string], int64]
	final := func(windows streams.Windows) func(textStream) counts {
		return func(s textStream) counts { return streams.CountWindows(byKey(s), windows, streams.EmitFinal()) }
	}
	for name, count := range map[string]func(textStream) counts{
		"days": final(streams.Tumbling(24*time.Hour, streams.Grace(0))),
		"zoned days": final(streams.Tumbling(24*time.Hour, streams.Grace(0),
			streams.InZone(time.FixedZone("east", 3600)))),
		"months": final(streams.Months(1, streams.Grace(time.Hour))),
		"sessions": func(s textStream) counts {
			return streams.CountSessions(byKey(s), streams.Session(time.Hour, streams.Grace(0)), streams.EmitFinal())
		},
		"suppressed": func(s textStream) counts {
			return streams.SuppressUntilWindowCloses(streams.CountWindows(byKey(s),
				streams.Months(1, streams.Grace(0))))
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newTextRun(t, 3)
			b := streams.NewBuilder()
			toWord := func(w streams.Windowed[string], _ int64) (string, string) { return w.Key, w.Key }
			_, expired := expiringRows(streams.Map(count(textSource(b, "in").Repartition()).ToStream(), toWord))
			expired.To("out")
			r.put("in", 0, minute(110), "a")
			r.put("in", 0, minute(110).Add(time.Millisecond), "c")
			r.put("in", 0, minute(140), "b")
			r.runToEnd(b)
			r.expectKeys("a")
		})
	}
}
