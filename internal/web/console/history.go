package console

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
)

const (
	sampleInterval = 5 * time.Second
	samplesMax     = int(time.Hour / sampleInterval)
	seriesMax      = 1000 // for each session
)

// metric is a quantity that the console samples.
type metric int

const (
	produced metric = iota // records per second, by topic
	consumed               // records per second that groups have committed, by topic
	written                // bytes per second that the leaders' logs have grown, by topic
	lag                    // records, by group

	// The others are by broker, and have no total.
	received    // bytes of requests per second
	sent        // bytes of responses per second
	connections // open
	produceTime // 99th percentile, in milliseconds
	fetchTime   // 99th percentile of consumer fetches, less the wait for records, in milliseconds
)

func (m metric) isByBroker() bool { return m >= received }

// seriesKey identifies a series. An empty name stands for the total over the cluster.
type seriesKey struct {
	metric metric
	name   string
}

func totalOf(m metric) seriesKey { return seriesKey{metric: m} }

// history holds a session's samples of the last hour. An unknown value is NaN.
type history struct {
	ready chan struct{} // closed after the first attempt to sample
	mu    struct {
		sync.Mutex
		attempts int                     // to take a sample, including those that failed
		latest   admin.Activity          // offsets and sizes of all partitions and groups; immutable
		traffic  map[int32]admin.Traffic // by broker; immutable
		values   map[seriesKey]float64   // of the latest sample; immutable; zeros may be omitted
		times    []time.Time
		// series has a value for each of times. A series starts when it is first nonzero or viewed.
		series     map[seriesKey][]float32
		viewedAt   map[seriesKey]time.Time
		overflowed bool // a nonzero series has been left out
	}
}

func newHistory() *history {
	h := &history{ready: make(chan struct{})}
	h.mu.viewedAt = map[seriesKey]time.Time{}
	h.mu.series = map[seriesKey][]float32{
		totalOf(produced): nil,
		totalOf(consumed): nil,
		totalOf(written):  nil,
		totalOf(lag):      nil,
	}
	return h
}

// sample records one sample and returns the time until the next. The first ones follow quickly, so
// that the charts appear. In a large cluster, sampling takes at most a tenth of the time.
func (h *history) sample(ctx context.Context, cl *admin.Client, withSizes bool) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	start := time.Now()
	activity, _ := cl.ReadActivity(ctx, withSizes) // a failure leaves a gap, and the pages report its cause
	maps.DeleteFunc(activity.Groups, func(group string, _ admin.Progress) bool { return isBookkeeping(group) })
	// traffic holds the request counters of each broker.
	traffic := sampleTraffic(ctx, cl, activity)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.recordLocked(start, activity, traffic)
	h.mu.attempts++
	if h.mu.attempts == 1 {
		close(h.ready)
	}
	const quickSamples = 4
	if h.mu.attempts < quickSamples {
		return time.Second
	}
	if len(activity.SilentLeaders()) > 0 { // the time has gone into waiting, and not into work
		return sampleInterval
	}
	// The same loop rechecks the user's credentials, which is due every recheckInterval.
	return min(max(sampleInterval, 10*time.Since(start)), recheckInterval)
}

func (h *history) recordLocked(at time.Time, a admin.Activity, traffic map[int32]admin.Traffic) {
	seconds := math.NaN()
	if n := len(h.mu.times); n > 0 {
		seconds = at.Sub(h.mu.times[n-1]).Seconds()
	}
	values := measure(h.mu.latest, a, seconds)
	maps.Copy(values, measureTraffic(h.mu.traffic, traffic))
	h.mu.traffic = traffic
	for key := range values {
		// A value without a series gets one, if there is room.
		if _, ok := h.mu.series[key]; !ok && len(h.mu.series) < seriesMax {
			h.mu.series[key] = h.backfillLocked(key.metric)
		} else if !ok {
			h.mu.overflowed = true
		}
	}
	expired := max(len(h.mu.times)+1-samplesMax, 0)
	for key, series := range h.mu.series {
		value, isMeasured := values[key]
		// A total of NaN means that the metric could not be measured. Otherwise a missing value is
		// zero, except for a broker, where it is unknown.
		if math.IsNaN(values[totalOf(key.metric)]) || (key.metric.isByBroker() && !isMeasured) {
			value = math.NaN()
		}
		h.mu.series[key] = append(slices.Delete(series, 0, expired), float32(value))
	}
	h.mu.times = append(slices.Delete(h.mu.times, 0, expired), at)
	h.mu.latest, h.mu.values = a, values
}

// backfillLocked returns the past of a new series: zero where that is certain.
func (h *history) backfillLocked(m metric) []float32 {
	series := make([]float32, len(h.mu.times))
	totals := h.mu.series[totalOf(m)]
	for i := range series {
		// The past is unknown for a broker, after any series was left out, and where the total is
		// unknown.
		if m.isByBroker() || h.mu.overflowed || math.IsNaN(float64(totals[i])) {
			series[i] = float32(math.NaN())
		}
	}
	return series
}

// measure returns the nonzero values of a sample, from two activities that are seconds apart.
func measure(before, after admin.Activity, seconds float64) map[seriesKey]float64 {
	values := map[seriesKey]float64{}
	add := func(m metric, name string, value float64) {
		if value > 0 { // a reset offset or a shrunken log must not give a negative rate
			values[totalOf(m)] += value
		}
		if value > 0 && name != "" { // a group may have the empty name, which is the key of the total
			values[seriesKey{m, name}] += value
		}
	}
	addRate := func(m metric, topic string, partition int32, before, after admin.Offsets) {
		from := before.Lookup(topic, partition)
		to := after.Lookup(topic, partition)
		if from != nil && to != nil {
			add(m, topic, float64(*to-*from)/seconds)
		}
	}
	for topic, t := range after.Topics {
		if t.IsInternal {
			continue
		}
		for number, p := range t.Partitions {
			addRate(produced, topic, number, before.End, after.End)
			addRate(written, topic, number, before.Sizes[p.Leader], after.Sizes[p.Leader])
		}
	}
	for group, progress := range after.Groups {
		for topic, partitions := range progress.Next {
			for number := range partitions {
				addRate(consumed, topic, number, before.Groups[group].Next, progress.Next)
			}
		}
		if behind := after.GroupLag(group); !behind.IsUnknown() {
			add(lag, group, float64(behind.Records))
		} else if group != "" { // the empty name is the key of the total
			values[seriesKey{lag, group}] = math.NaN()
		}
	}
	hasAllGroups := func(a admin.Activity) bool { return a.Groups != nil && !a.LacksGroups }
	for m, known := range map[metric]bool{
		produced: before.Topics != nil && after.Topics != nil,
		consumed: hasAllGroups(before) && hasAllGroups(after),
		written:  len(before.Sizes) > 0 && len(after.Sizes) > 0,
		lag:      hasAllGroups(after),
	} {
		if !known {
			values[totalOf(m)] = math.NaN()
		}
	}
	return values
}

// snapshot is the latest sample.
type snapshot struct {
	admin.Activity
	values map[seriesKey]float64
}

// latest waits briefly for the first sample. The result is empty if there is none yet.
func (h *history) latest(ctx context.Context) snapshot {
	select {
	case <-h.ready:
	case <-ctx.Done():
	case <-time.After(1500 * time.Millisecond):
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return snapshot{h.mu.latest, h.mu.values}
}

// value returns the value for a topic or a group, or nil if it is unknown. m must not be by broker.
func (s snapshot) value(m metric, name string) *float64 {
	v := s.values[seriesKey{m, name}]
	if s.values == nil || math.IsNaN(v) || math.IsNaN(s.values[totalOf(m)]) {
		return nil
	}
	return &v
}

// isLowerBound reports whether the lag of a group, or with an empty name the total, is one.
func (s snapshot) isLowerBound(group string) bool {
	isOf := func(group string) bool { return s.GroupLag(group).IsLowerBound }
	if group != "" {
		return isOf(group)
	}
	return slices.ContainsFunc(slices.Collect(maps.Keys(s.Groups)), isOf)
}

// listResult is the function of that name for rows with figures of the sample. It says why some are missing.
func (s snapshot) listResult(rows any, err error) (any, error) {
	if silent := s.SilentLeaders(); err == nil && len(silent) > 0 {
		const format = "some figures are missing, because broker %d has not reported its offsets"
		return incompleteList{rows: rows, warning: fmt.Sprintf(format, silent[0])}, nil
	}
	return listResult(rows, err)
}

// view returns copies of the times and of one series for each metric. If there is no room for a new
// series, it replaces the one that was viewed longest ago.
func (h *history) view(name string, metrics []metric) (times []time.Time, series [][]float32) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, m := range metrics {
		key := seriesKey{m, name}
		if _, ok := h.mu.series[key]; !ok {
			h.mu.series[key] = h.backfillLocked(m)
		}
		h.mu.viewedAt[key] = time.Now()
		series = append(series, slices.Clone(h.mu.series[key]))
	}
	for len(h.mu.series) > seriesMax {
		var oldest seriesKey
		for key := range h.mu.series {
			isOldestSoFar := oldest.name == "" || h.mu.viewedAt[key].Before(h.mu.viewedAt[oldest])
			// The totals, whose name is empty, are never evicted.
			if key.name != "" && isOldestSoFar {
				oldest = key
			}
		}
		delete(h.mu.series, oldest)
		delete(h.mu.viewedAt, oldest)
		h.mu.overflowed = true
	}
	return slices.Clone(h.mu.times), series
}
