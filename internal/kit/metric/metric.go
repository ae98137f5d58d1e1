// Package metric provides a latency histogram and a writer for the Prometheus text format.
//
// There is no registry. Components keep their values in plain atomics, which are read at scrape
// time, so per-partition series cost nothing until they are scraped.
package metric

import (
	"fmt"
	"io"
	"math/bits"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// Histogram counts durations in log-linear buckets with a relative width of at most 1/8. It covers
// 1 µs to over four hours; longer durations go in the last bucket. The zero value is ready to use
// and safe for concurrent use.
type Histogram struct {
	count   atomic.Int64
	sum     atomic.Uint64              // nanoseconds, modulo 2^64
	carries atomic.Uint64              // how often sum has wrapped; 10,000 waiting requests take three weeks
	buckets [bucketCount]atomic.Uint64 // 32 bits would overflow in half a day on a busy broker
	window  atomic.Pointer[window]     // earlier counts, for recent quantiles; nil until the first summary
}

const (
	subBits     = 3 // 8 buckets per power of two
	bucketCount = 32 << subBits
)

// bucketOf maps microseconds to a bucket: values below 8 exactly, then 8 buckets for each power of
// two.
func bucketOf(us uint64) int {
	if us < 1<<subBits {
		return int(us)
	}
	// The highest set bit selects a group of 8 buckets, and the next subBits bits one of those.
	exp := bits.Len64(us) - 1 - subBits // the buckets of the group are 2^exp wide
	inGroup := int(us>>exp) & (1<<subBits - 1)
	return min((exp+1)<<subBits|inGroup, bucketCount-1)
}

// upperBound returns the largest value in bucket i, in microseconds.
func upperBound(i int) uint64 {
	if i < 1<<subBits {
		return uint64(i)
	}
	exp := i>>subBits - 1
	inGroup := i & (1<<subBits - 1)
	leadingBits := uint64(1<<subBits | inGroup) // shared by all values in the bucket
	return (leadingBits+1)<<exp - 1
}

// Observe counts one duration.
func (h *Histogram) Observe(d time.Duration) {
	d = max(d, 0)
	h.count.Add(1)
	sum := h.sum.Add(uint64(d))
	if sum < uint64(d) {
		h.carries.Add(1)
	}
	// Round up to microseconds, so that Quantile is an upper bound.
	h.buckets[bucketOf(uint64((d+time.Microsecond-1)/time.Microsecond))].Add(1)
}

// Count returns the number of durations observed.
func (h *Histogram) Count() int64 { return h.count.Load() }

// Sum is the total of the durations observed. It overflows at 292 years.
func (h *Histogram) Sum() time.Duration { return time.Duration(h.sum.Load()) }

// sumIn is like Sum, as a multiple of unit, and does not overflow.
func (h *Histogram) sumIn(unit time.Duration) float64 {
	return (float64(h.carries.Load())*(1<<64) + float64(h.sum.Load())) / float64(unit)
}

// Buckets maps the upper bound of each bucket that is not empty, in microseconds, to its count.
func (h *Histogram) Buckets() map[int64]int64 {
	counts := map[int64]int64{}
	for i := range h.buckets {
		if n := h.buckets[i].Load(); n > 0 {
			counts[int64(upperBound(i))] = int64(n)
		}
	}
	return counts
}

// Quantile returns an upper bound on the q-quantile (0 to 1), or 0 if h is empty.
func (h *Histogram) Quantile(q float64) time.Duration { return h.snapshot().quantile(q) }

// Writer writes metrics in the Prometheus text format. Samples with the same name must be written
// consecutively.
type Writer struct {
	// Now is the time of the scrape. If it is set, the quantiles of a summary cover only the last one
	// to two minutes, or the time since the previous scrape if that is longer.
	Now time.Time

	w    io.Writer
	last string // the family of the previous sample
	text []byte // reusable line buffer
	err  error
}

// NewWriter returns a Writer to w.
func NewWriter(w io.Writer) *Writer { return &Writer{w: w} }

// Err is the first error of the underlying writer.
func (w *Writer) Err() error { return w.err }

// Counter writes an integer counter. labels holds alternating names and values.
func (w *Writer) Counter(name, help string, value int64, labels ...string) {
	w.writeSample(name, "counter", help, name, strconv.FormatInt(value, 10), labels)
}

// Gauge writes a gauge.
func (w *Writer) Gauge(name, help string, value float64, labels ...string) {
	w.writeSample(name, "gauge", help, name, strconv.FormatFloat(value, 'g', -1, 64), labels)
}

// IntGauge writes a gauge that counts something.
func (w *Writer) IntGauge(name, help string, value int, labels ...string) {
	w.Gauge(name, help, float64(value), labels...)
}

// BoolGauge writes a gauge that is 1 if value is true, and otherwise 0.
func (w *Writer) BoolGauge(name, help string, value bool, labels ...string) {
	n := 0
	if value {
		n = 1
	}
	w.IntGauge(name, help, n, labels...)
}

// FloatCounter writes a floating-point counter.
func (w *Writer) FloatCounter(name, help string, value float64, labels ...string) {
	w.writeSample(name, "counter", help, name, strconv.FormatFloat(value, 'g', -1, 64), labels)
}

// Seconds writes a counter of elapsed time in seconds.
func (w *Writer) Seconds(name, help string, value time.Duration, labels ...string) {
	w.FloatCounter(name, help, value.Seconds(), labels...)
}

// Summary writes the quantiles, the count and the sum of h, in milliseconds as Kafka's dashboards
// expect.
func (w *Writer) Summary(name, help string, h *Histogram, labels ...string) {
	w.SparseSummary(name, help, h, h.Count(), labels...)
}

// SparseSummary writes a summary of count durations, of which h holds only the nonzero ones. It
// lets callers skip Observe for a delay that is usually zero.
func (w *Writer) SparseSummary(name, help string, h *Histogram, count int64, labels ...string) {
	recent := h.recent(count, w.Now) // the counts of the last one to two minutes
	for _, q := range [...]float64{0.5, 0.95, 0.99, 0.999} {
		v := strconv.FormatFloat(float64(recent.quantile(q))/float64(time.Millisecond), 'g', -1, 64)
		w.writeSample(name, "summary", help, name, v,
			append(labels[:len(labels):len(labels)], "quantile", strconv.FormatFloat(q, 'g', -1, 64)))
	}
	w.writeSample(name, "summary", help, name+"_sum",
		strconv.FormatFloat(h.sumIn(time.Millisecond), 'g', -1, 64), labels)
	w.writeSample(name, "summary", help, name+"_count", strconv.FormatInt(max(count, h.Count()), 10), labels)
}

// Histogram writes h as a Prometheus histogram in seconds, which, unlike a summary, can be aggregated
// over brokers and time. There is one bucket for each power of two from 64 µs to 67 s.
func (w *Writer) Histogram(name, help string, h *Histogram, labels ...string) {
	const firstExp, lastExp = 6, 26
	var count uint64
	next := 0
	// bucket writes the cumulative count of h.buckets[:end], with the upper bound le.
	bucket := func(end int, le string) {
		for ; next < end; next++ {
			count += h.buckets[next].Load()
		}
		w.writeSample(name, "histogram", help, name+"_bucket", strconv.FormatUint(count, 10),
			append(labels[:len(labels):len(labels)], "le", le))
	}
	// A power of two is the lowest value of its bucket in h. The last microsecond up to le
	// therefore counts towards the next bound, which is a smaller error than including that whole
	// bucket.
	for exp := firstExp; exp <= lastExp; exp++ {
		bucket(bucketOf(1<<exp), strconv.FormatFloat(float64(int(1)<<exp)/1e6, 'g', -1, 64))
	}
	bucket(bucketCount, "+Inf")
	w.writeSample(name, "histogram", help, name+"_sum",
		strconv.FormatFloat(h.sumIn(time.Second), 'g', -1, 64), labels)
	w.writeSample(name, "histogram", help, name+"_count", strconv.FormatUint(count, 10), labels)
}

func (w *Writer) writeSample(family, kind, help, name, value string, labels []string) {
	if w.err != nil {
		return
	}
	if family != w.last {
		w.last = family
		_, w.err = fmt.Fprintf(w.w, "# HELP %s %s\n# TYPE %s %s\n", family, helpEscaper.Replace(help), family, kind)
		if w.err != nil {
			return
		}
	}
	b := append(w.text[:0], name...)
	for i := 0; i+1 < len(labels); i += 2 {
		if i == 0 {
			b = append(b, '{')
		} else {
			b = append(b, ',')
		}
		b = append(b, labels[i]...)
		b = append(b, `="`...)
		b = append(b, labelEscaper.Replace(labels[i+1])...)
		b = append(b, '"')
	}
	if len(labels) > 1 {
		b = append(b, '}')
	}
	b = append(b, ' ')
	b = append(b, value...)
	w.text = append(b, '\n')
	_, w.err = w.w.Write(w.text)
}

var (
	labelEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)
	helpEscaper  = strings.NewReplacer(`\`, `\\`, "\n", `\n`)
)
