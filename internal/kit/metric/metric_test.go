package metric

import (
	"errors"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// TestQuantile checks that an estimate is at least the exact quantile and at most 1/8 above it.
func TestQuantile(t *testing.T) {
	t.Parallel()
	var h Histogram
	if h.Quantile(0.5) != 0 {
		t.Error("an empty histogram has a nonzero quantile")
	}
	for ms := 1; ms <= 100; ms++ {
		h.Observe(time.Duration(ms) * time.Millisecond)
	}
	for q, exact := range map[float64]time.Duration{
		0: time.Millisecond, 0.01: time.Millisecond, 0.5: 50 * time.Millisecond,
		0.99: 99 * time.Millisecond, 0.999: 100 * time.Millisecond, 1: 100 * time.Millisecond,
	} {
		if got := h.Quantile(q); got < exact || got > exact+exact/8 {
			t.Errorf("quantile %v is %v, want %v to an eighth more", q, got, exact)
		}
	}
	if h.Count() != 100 || h.Sum() != 5050*time.Millisecond {
		t.Errorf("%d observations, %v in all", h.Count(), h.Sum())
	}
}

// TestQuantileOfFew checks that the 99th percentile of two values is the larger one.
func TestQuantileOfFew(t *testing.T) {
	t.Parallel()
	var h Histogram
	h.Observe(time.Millisecond)
	h.Observe(time.Second)
	if got := h.Quantile(0.99); got < time.Second {
		t.Errorf("of 1ms and 1s the 99th percentile is %v", got)
	}
}

// TestBuckets checks that every value lies in its bucket, and that no bucket is wider than an
// eighth of its values.
func TestBuckets(t *testing.T) {
	t.Parallel()
	last := uint64(0)
	for i := range bucketCount - 1 {
		top := upperBound(i)
		if bucketOf(top) != i || bucketOf(top+1) != i+1 {
			t.Fatalf("bucket %d ends at %d, which belongs to %d, and the next to %d",
				i, top, bucketOf(top), bucketOf(top+1))
		}
		if i > 0 && (top-last)*8 > max(top, 8) {
			t.Errorf("bucket %d is %d wide up to %d", i, top-last, top)
		}
		last = top
	}
	if bucketOf(1<<63) != bucketCount-1 {
		t.Error("an overflowing value is not in the last bucket")
	}
	var h Histogram
	h.Observe(-time.Second) // as if the clock had moved backward
	if h.Quantile(1) != 0 || h.Sum() != 0 {
		t.Error("a negative duration was not recorded as zero")
	}
}

func TestWriter(t *testing.T) {
	t.Parallel()
	var text strings.Builder
	w := NewWriter(&text)
	w.Counter("a_total", "Things", 3)
	w.Counter("a_total", "Things", 4, "topic", "x\"y\\z\n")
	w.Gauge("b", "Level", 0.5, "l", "1", "m", "2")
	w.Seconds("c_seconds_total", "Time", 1500*time.Millisecond)
	want := `# HELP a_total Things
# TYPE a_total counter
a_total 3
a_total{topic="x\"y\\z\n"} 4
# HELP b Level
# TYPE b gauge
b{l="1",m="2"} 0.5
# HELP c_seconds_total Time
# TYPE c_seconds_total counter
c_seconds_total 1.5
`
	if text.String() != want || w.Err() != nil {
		t.Errorf("%v, got\n%s", w.Err(), text.String())
	}
}

// TestAccuracy checks, for durations of every magnitude, that a quantile is at least the observed
// duration and exceeds it by at most an eighth plus a microsecond.
func TestAccuracy(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		d := time.Duration(rapid.Int64Range(0, int64(4*time.Hour)).Draw(t, "nanoseconds"))
		var h Histogram
		h.Observe(d)
		if got := h.Quantile(0.5); got < d || got > d+d/8+time.Microsecond {
			t.Fatalf("%v is counted as %v", d, got)
		}
	})
}

func TestSummary(t *testing.T) {
	t.Parallel()
	var text strings.Builder
	var h Histogram
	for range 1000 {
		h.Observe(7 * time.Microsecond)
	}
	labels := append(make([]string, 0, 8), "request", "Produce")
	w := NewWriter(&text)
	w.Summary("time_ms", "Time, of \\ and\nmore", &h, labels...)
	want := `# HELP time_ms Time, of \\ and\nmore
# TYPE time_ms summary
time_ms{request="Produce",quantile="0.5"} 0.007
time_ms{request="Produce",quantile="0.95"} 0.007
time_ms{request="Produce",quantile="0.99"} 0.007
time_ms{request="Produce",quantile="0.999"} 0.007
time_ms_sum{request="Produce"} 7
time_ms_count{request="Produce"} 1000
`
	if text.String() != want {
		t.Errorf("got\n%s", text.String())
	}
	if spare := labels[:3][2]; spare != "" {
		t.Errorf("the caller's labels were written to: %q", spare)
	}
}

// Durations that were not observed count as zeros.
func TestSummaryShowsRecentDurations(t *testing.T) {
	var h Histogram
	expectMedian := func(minute int64, want string) {
		t.Helper()
		var text strings.Builder
		w := NewWriter(&text)
		w.Now = time.Unix(60*minute, 0)
		w.Summary("ms", "Time", &h)
		if !strings.Contains(text.String(), `ms{quantile="0.5"} `+want+"\n") {
			t.Errorf("the median in minute %d is not %s:\n%s", minute, want, &text)
		}
	}
	for range 1000 {
		h.Observe(time.Microsecond)
	}
	expectMedian(0, "0.001")
	h.Observe(7 * time.Microsecond)
	expectMedian(1, "0.007")
	expectMedian(1, "0.007") // a second scraper
	expectMedian(2, "0")
}

func TestSparseSummary(t *testing.T) {
	t.Parallel()
	var text strings.Builder
	var h Histogram
	for range 20 {
		h.Observe(7 * time.Microsecond)
	}
	NewWriter(&text).SparseSummary("rare_ms", "Rare", &h, 1000)
	want := `# HELP rare_ms Rare
# TYPE rare_ms summary
rare_ms{quantile="0.5"} 0
rare_ms{quantile="0.95"} 0
rare_ms{quantile="0.99"} 0.007
rare_ms{quantile="0.999"} 0.007
rare_ms_sum 0.14
rare_ms_count 1000
`
	if text.String() != want {
		t.Errorf("got\n%s", text.String())
	}
}

type failingWriter struct{}

var errFull = errors.New("no space")

func (failingWriter) Write([]byte) (int, error) { return 0, errFull }

func TestWriterKeepsTheFirstError(t *testing.T) {
	t.Parallel()
	w := NewWriter(failingWriter{})
	w.Counter("a_total", "Things", 3)
	w.Counter("a_total", "Things", 3)
	if !errors.Is(w.Err(), errFull) {
		t.Error(w.Err())
	}
}

func TestHistogramBucketsAreCumulative(t *testing.T) {
	var h Histogram
	for _, d := range []time.Duration{0, 63 * time.Microsecond, 65 * time.Microsecond, time.Second, time.Hour} {
		h.Observe(d)
	}
	var page strings.Builder
	NewWriter(&page).Histogram("d", "help", &h, "k", "v")
	for _, want := range []string{
		"# TYPE d histogram", `d_bucket{k="v",le="6.4e-05"} 2`, `d_bucket{k="v",le="0.000128"} 3`,
		`d_bucket{k="v",le="0.524288"} 3`,
		`d_bucket{k="v",le="1.048576"} 4`, `d_bucket{k="v",le="67.108864"} 4`,
		`d_bucket{k="v",le="+Inf"} 5`, `d_sum{k="v"} 3601.000128`, `d_count{k="v"} 5`,
	} {
		if !strings.Contains(page.String(), want+"\n") {
			t.Errorf("no line %q in\n%s", want, &page)
		}
	}
}

func TestSumExceedsDuration(t *testing.T) {
	var h Histogram
	for range 5 {
		h.Observe(5e9 * time.Second)
	}
	var out strings.Builder
	NewWriter(&out).Histogram("h", "Help.", &h)
	if !strings.Contains(out.String(), "h_sum 2.5e+10\n") {
		t.Errorf("the sum is not 2.5e+10:\n%s", &out)
	}
}
