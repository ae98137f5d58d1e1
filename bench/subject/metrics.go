package subject

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
)

// Metrics is the result of a benchmark: a list of measured values.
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
func (m *Metrics) Add(name string, v float64, unit string) {
	*m = append(*m, Metric{Name: name, Value: v, Unit: unit})
}

// AtMost records a metric that must not exceed target.
func (m *Metrics) AtMost(target float64, name string, v float64, unit string) {
	pass := v <= target
	*m = append(*m, Metric{Name: name, Value: v, Unit: unit, Target: target, Pass: &pass})
}

// AtLeast records a metric that must reach target.
func (m *Metrics) AtLeast(target float64, name string, v float64, unit string) {
	pass := v >= target
	*m = append(*m, Metric{
		Name:    name,
		Value:   v,
		Unit:    unit,
		Target:  target,
		AtLeast: true,
		Pass:    &pass,
	})
}

// Failed implements Result.
func (m *Metrics) Failed() bool {
	return slices.ContainsFunc(*m, func(x Metric) bool { return x.Pass != nil && !*x.Pass })
}

// WriteTable implements Result.
func (m *Metrics) WriteTable(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "metric\tmeasured\ttarget")
	for _, x := range *m {
		fmt.Fprintf(w, "%s\t%s %s\t%s\n", x.Name, FormatNumber(x.Value), x.Unit, x.verdict())
	}
	return w.Flush()
}

func (m *Metric) verdict() string {
	if m.Pass == nil {
		return ""
	}
	word, side := "FAIL", "≤"
	if *m.Pass {
		word = "PASS"
	}
	if m.AtLeast {
		side = "≥"
	}
	return fmt.Sprintf("%s %s %g %s", word, side, m.Target, m.Unit)
}
