package subject

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
)

// Metrics are what a command has measured of Moldau alone.
type Metrics []Metric

// Metric is one of them, with the bar that it is held against, if there is one.
type Metric struct {
	Name    string  `json:"what"`
	Value   float64 `json:"value"`
	Unit    string  `json:"unit"`
	Target  float64 `json:"bar,omitempty"`
	AtLeast bool    `json:"at_least,omitempty"` // the bar; else it is to be that at most
	Pass    *bool   `json:"pass,omitempty"`
}

// Add notes a figure without a bar.
func (f *Metrics) Add(name string, v float64, unit string) {
	*f = append(*f, Metric{Name: name, Value: v, Unit: unit})
}

// AtMost notes one that is to be bar or less.
func (f *Metrics) AtMost(target float64, name string, v float64, unit string) {
	pass := v <= target
	*f = append(*f, Metric{Name: name, Value: v, Unit: unit, Target: target, Pass: &pass})
}

// AtLeast notes one that is to be bar or more.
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
	fmt.Fprintln(w, "what\tmeasured\tbar")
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
