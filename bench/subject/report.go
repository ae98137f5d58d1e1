package subject

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
)

// Runs holds the samples and median of one metric, by subject: the name of the broker under test.
type Runs struct {
	Samples map[string][]float64 `json:"samples"`
	Median  map[string]float64   `json:"median"`
}

// Add records a sample and updates the median.
func (r *Runs) Add(subject string, v float64) {
	if r.Samples == nil {
		r.Samples = make(map[string][]float64)
		r.Median = make(map[string]float64)
	}
	r.Samples[subject] = append(r.Samples[subject], v)
	r.Median[subject] = Median(r.Samples[subject])
}

// Ratio returns the median of one subject divided by that of another, or 0 if either has no
// samples.
func (r *Runs) Ratio(numerator, denominator string) float64 {
	if r.Median[denominator] == 0 {
		return 0
	}
	return r.Median[numerator] / r.Median[denominator]
}

// Median returns the median of samples, which must not be empty.
func Median(samples []float64) float64 {
	s := slices.Sorted(slices.Values(samples))
	n := len(s)
	return (s[(n-1)/2] + s[n/2]) / 2
}

// FormatNumber formats v with three significant digits, or as an integer from 100 up. Zero means
// not measured and is formatted as "-".
func FormatNumber(v float64) string {
	switch {
	case v == 0:
		return "-"
	case v >= 100:
		return fmt.Sprintf("%.0f", v)
	}
	return fmt.Sprintf("%.3g", v)
}

// WriteJSON writes result as indented JSON.
func WriteJSON(w io.Writer, result any) error {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	return e.Encode(result)
}
