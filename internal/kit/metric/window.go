package metric

import (
	"math"
	"time"
)

// windowStep is the least time between the two snapshots of a window.
const windowStep = time.Minute

// snapshot holds the counts of a Histogram.
type snapshot struct {
	buckets [bucketCount]uint64
	zeros   int64 // the number of zero durations for which the caller skipped Observe
}

// window holds two earlier snapshots of a Histogram. A scrape subtracts the older one from the
// current counts to get the recent ones, so Observe needs no clock. A window is immutable.
type window struct {
	older, newer *snapshot
	newerAt      time.Time // when newer was taken
}

// snapshot returns the current counts.
func (h *Histogram) snapshot() *snapshot {
	s := new(snapshot)
	for i := range h.buckets {
		s.buckets[i] = h.buckets[i].Load()
	}
	return s
}

// recent returns the counts since the window's older snapshot. If the newer snapshot is at least
// windowStep old, it first becomes the older one. If count exceeds the number of observed
// durations, the others are taken to be 0.
func (h *Histogram) recent(count int64, now time.Time) *snapshot {
	// Load the window first. Otherwise a concurrent scrape could store snapshots that are newer
	// than current, and the subtraction below would underflow.
	w := h.window.Load()
	zeros := max(count-h.Count(), 0)
	current := h.snapshot()
	current.zeros = zeros
	switch {
	case w == nil:
		w = &window{older: new(snapshot), newer: current, newerAt: now}
		h.window.Store(w)
	case now.Sub(w.newerAt).Abs() >= windowStep:
		w = &window{older: w.newer, newer: current, newerAt: now}
		h.window.Store(w)
	}
	since := &snapshot{zeros: max(current.zeros-w.older.zeros, 0)}
	for i := range since.buckets {
		since.buckets[i] = current.buckets[i] - w.older.buckets[i]
	}
	return since
}

// quantile returns an upper bound on the q-quantile, or 0 if s is empty.
func (s *snapshot) quantile(q float64) time.Duration {
	seen := uint64(s.zeros)
	total := seen
	for _, n := range s.buckets {
		total += n
	}
	want := uint64(math.Ceil(q * float64(total)))
	if seen > 0 && want <= seen {
		return 0
	}
	for i, n := range s.buckets {
		seen += n
		if seen > 0 && seen >= want {
			return time.Duration(upperBound(i)) * time.Microsecond
		}
	}
	return 0
}
