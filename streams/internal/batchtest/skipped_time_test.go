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
			counts := streams.CountWindows(byKey(in), streams.Tumbling(time.Minute, streams.Grace(0)),
				streams.EmitFinal())
			format := func(w streams.Windowed[string], n int64) (string, string) { return w.Key, fmt.Sprint("a:", n) }
			streams.Map(counts.ToStream(), format).To("out")
			config := textConfig()
			config.MaxTimestampLead = c.maxLead
			r := newTextRun(t, 2)
			r.start(1, buildPlan(t, b), config)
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

// startSkippingCounts starts an application whose source skips records and extracts the times of the others.
func startSkippingCounts(t *testing.T, b *streams.Builder, partitions int32) textRun {
	in := streams.Source[string, string](b, "in", serde.String, skippingSerde{serde.String})
	writeFinalCounts(byKey(in.WithTimestampExtractor(minuteInValue)))
	r := newTextRun(t, partitions)
	r.start(1, buildPlan(t, b), textConfig())
	return r
}

func forSortedAndUnsorted(t *testing.T, test func(*testing.T, *streams.Builder)) {
	t.Parallel()
	t.Run("unsorted", func(t *testing.T) { test(t, streams.NewBuilder()) })
	t.Run("sorted", func(t *testing.T) { test(t, streams.NewBuilder().SortInputs(0)) })
}

// Some polls find unread records, which might have confirmed the time of the last extracted one.
func TestBusyPartitionOfSkippedRecordsIsIdle(t *testing.T) {
	forSortedAndUnsorted(t, func(t *testing.T, b *streams.Builder) {
		r := startSkippingCounts(t, b, 2)
		r.putValues("in", "0 0")
		r.elapsed += time.Minute
		r.putValues("in", "1")
		i := r.instances[0]
		for m := 1; m < 10; m++ {
			r.put("in", 1, minute(0), fmt.Sprint(m))
			r.put("in", 0, minute(0), "skip")
			r.must(i.runner.PollOnce(i.now()))
			r.advance(idleTimeout / 2)
		}
		r.expectCounted(3 + 7)
	})
}

// Each run finds a record after its end.
func TestBusyPartitionOfSkippedRecordsIsIdleInBoundedRuns(t *testing.T) {
	forSortedAndUnsorted(t, func(t *testing.T, b *streams.Builder) {
		r := startSkippingCounts(t, b, 2)
		i := r.instances[0]
		for m := range 10 {
			r.put("in", 1, minute(0), fmt.Sprint(m))
			i.restartBounded(true /* keepOpen */)
			i.stalledTopic = "in"
			r.settle()
			r.put("in", 0, minute(0), "skip")
			i.stalledTopic = ""
			r.settle()
			r.elapsed += idleTimeout / 2
		}
		r.expectCounted(8)
	})
}

func TestSkippedRecordsMakeNoExtractedTimeLate(t *testing.T) {
	forSortedAndUnsorted(t, func(t *testing.T, b *streams.Builder) {
		r := startSkippingCounts(t, b, 2)
		for m := range 10 {
			r.put("in", 1, minute(0), fmt.Sprint(100+m))
			r.put("in", 0, minute(0), fmt.Sprint(m))
			for range 3 {
				r.put("in", 0, minute(500), "skip")
				r.advance(idleTimeout / 4)
			}
		}
		r.expectAll(20)
		r.expectLate(0)
	})
}
