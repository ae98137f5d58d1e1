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
		return streams.LeftJoin(in, other, streams.Within(time.Hour), keepWord)
	}
	for name, delay := range map[string]func(in, other textStream) textStream{
		"none":          func(in, _ textStream) textStream { return in },
		"sort":          func(in, _ textStream) textStream { return in.SortByTime(streams.Grace(time.Hour)) },
		"left join":     leftJoin,
		"repartitioned": func(in, other textStream) textStream { return leftJoin(in, other).Repartition() },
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
