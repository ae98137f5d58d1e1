package batchtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// skippingSerde skips the word "skip".
type skippingSerde struct{ serde.Serde[string] }

func (skippingSerde) Decode(b []byte) (string, error) {
	if string(b) == "skip" {
		return "", serde.ErrSkip
	}
	return string(b), nil
}

// The only record that is read is at minute 1.
func TestTimeOfRecordsThatASerdeSkips(t *testing.T) {
	t.Parallel()
	const farFuture = 1 << 30
	for name, c := range map[string]struct {
		skippedMinutes []int
		sorts          bool
		extracts       bool
		maxLead        time.Duration
		want           string
	}{
		"closes windows": {skippedMinutes: []int{10, 11}, want: "a:1"},
		"sorted":         {skippedMinutes: []int{10, 11}, sorts: true, want: "a:1"},
		"outlier":        {skippedMinutes: []int{10, 1}},
		"extractor":      {skippedMinutes: []int{10, 11}, extracts: true},
		"beyond lead":    {skippedMinutes: []int{farFuture, farFuture}, maxLead: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := streams.NewBuilder()
			if c.sorts {
				b.SortInputs(time.Minute)
			}
			in := streams.Source[string, string](b, "in", serde.String, skippingSerde{serde.String})
			if c.extracts {
				in.WithTimestampExtractor(func(_, _ string) time.Time { return minute(1) })
			}
			counts := streams.CountWindows(byKey(in), streams.Tumbling(time.Minute), streams.EmitFinal())
			format := func(w streams.Windowed[string], n int64) (string, string) { return w.Key, fmt.Sprint("a:", n) }
			streams.Map(counts.ToStream(), format).To("out")
			config := textConfig()
			config.MaxTimestampLead = c.maxLead
			r := newTextRun(t, 2)
			r.start(1, build(t, b).Plan(), config)
			r.put("in", 0, minute(1), "a")
			for _, m := range c.skippedMinutes {
				r.put("in", 0, minute(m), "skip")
				r.put("in", 1, minute(m), "skip")
			}
			r.advance(2 * idleTimeout)
			r.expectForwarded(c.want)
		})
	}
}

// Skipped records pass no merge, so they move the time of a table before the older lookups are processed.
func TestSkippedRecordsDoNotExpireRowsBeforeTheirLookups(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	rows, _ := expiringRows(streams.Source[string, string](b, "other", serde.String, skippingSerde{serde.String}))
	concat := func(left, right string) string { return left + right }
	streams.JoinTable(textSource(b, "in").Repartition(), rows, concat).To("out")
	r := newTextRun(t, 1)
	r.put("other", 0, minute(1), "a")
	r.put("other", 0, minute(100), "skip")
	r.put("other", 0, minute(101), "skip")
	r.putBacklog(2, 3, 50)
	r.runToEnd(b)
	r.expectForwarded("aa aa")
}
