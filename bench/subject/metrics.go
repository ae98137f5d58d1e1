package subject

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
)

// Metrics is the result of a benchmark that measures only Moldau.
type Metrics []Metric

// Metric is one measured value, with its target if it has one.
type Metric struct {
	Name    string  `json:"what"`
	Value   float64 `json:"value"`
	Unit    string  `json:"unit"`
	Target  float64 `json:"bar,omitempty"`
	AtLeast bool    `json:"at_least,omitempty"` // Target is a minimum instead of a maximum
	Pass    *bool   `json:"pass,omitempty"`
}

// Add records a metric without a target.
func (f *Metrics) Add(name string, v float64, unit string) {
	*f = append(*f, Metric{Name: name, Value: v, Unit: unit})
}

// AtMost records a metric that must not exceed target.
func (f *Metrics) AtMost(target float64, name string, v float64, unit string) {
	pass := v <= target
	*f = append(*f, Metric{Name: name, Value: v, Unit: unit, Target: target, Pass: &pass})
}

// AtLeast records a metric that must reach target.
func (f *Metrics) AtLeast(target float64, name string, v float64, unit string) {
	pass := v >= target
	*f = append(*f, Metric{Name: name, Value: v, Unit: unit, Target: target, AtLeast: true, Pass: &pass})
}

// Failed implements Result.
func (f *Metrics) Failed() bool {
	return slices.ContainsFunc(*f, func(x Metric) bool { return x.Pass != nil && !*x.Pass })
}

// WriteTable implements Result.
func (f *Metrics) WriteTable(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "metric\tmeasured\ttarget")
	for _, x := range *f {
		fmt.Fprintf(w, "%s\t%s %s\t%s\n", x.Name, FormatNumber(x.Value), x.Unit, x.verdict())
	}
	return w.Flush()
}

func (x *Metric) verdict() string {
	if x.Pass == nil {
		return ""
	}
	word, side := "FAIL", "≤"
	if *x.Pass {
		word = "PASS"
	}
	if x.AtLeast {
		side = "≥"
	}
	return fmt.Sprintf("%s %s %g %s", word, side, x.Target, x.Unit)
}
