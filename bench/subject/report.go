package subject

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
)

// Runs are the samples of a metric, by subject.
type Runs struct {
	Samples map[string][]float64 `json:"samples"`
	Median  map[string]float64   `json:"median"`
}

// Add takes in one more.
func (r *Runs) Add(subject string, v float64) {
	if r.Samples == nil {
		r.Samples, r.Median = make(map[string][]float64), make(map[string]float64)
	}
	r.Samples[subject] = append(r.Samples[subject], v)
	r.Median[subject] = Median(r.Samples[subject])
}

// Ratio is the median of one subject in proportion to that of another, or 0 where one of them has none.
func (r *Runs) Ratio(of, to string) float64 {
	if r.Median[to] == 0 {
		return 0
	}
	return r.Median[of] / r.Median[to]
}

// Median is that of at least one sample.
func Median(samples []float64) float64 {
	s := slices.Sorted(slices.Values(samples))
	n := len(s)
	return (s[(n-1)/2] + s[n/2]) / 2
}

// FormatNumber has three digits that count, or all before the point. 0 is what was not measured.
func FormatNumber(v float64) string {
	switch {
	case v == 0:
		return "-"
	case v >= 100:
		return fmt.Sprintf("%.0f", v)
	}
	return fmt.Sprintf("%.3g", v)
}

// WriteJSON writes what was measured for programs to read.
func WriteJSON(w io.Writer, result any) error {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	return e.Encode(result)
}
