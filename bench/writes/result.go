package writes

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"

	"github.com/moldau/moldau/bench/subject"
)

type result struct {
	Setup  string    `json:"setup"`
	Series []*series `json:"series"`
}

// Failed implements subject.Result. The command has no targets.
func (r *result) Failed() bool { return false }

// WriteTable implements subject.Result. Each series has already written its own table.
func (r *result) WriteTable(out io.Writer) error {
	_, err := fmt.Fprintln(out, r.Setup)
	return err
}

// series holds all rounds of one workload.
type series struct {
	Workload    string          `json:"workload"`
	Rounds      int             `json:"rounds"`
	Seconds     float64         `json:"seconds"`
	StolenShare float64         `json:"stolen_share"` // of the machine's CPU time during the runs
	Warmups     subject.Warmups `json:"warmups,omitempty"`
	Measures    []*measure      `json:"measures"`

	title    string
	subjects []string
	pairs    []string // the keys of the ratios
}

// measure is one column of a table.
type measure struct {
	Name string `json:"name"`
	subject.Runs
	Ratios map[string]ratio `json:"ratios"` // by pair, such as "moldau/baseline"
}

// figure is the value of one measure in one run.
type figure struct {
	name  string
	value float64
}

// add records a run. All runs of a workload have the same figures.
func (s *series) add(label string, figures []figure) {
	for i, f := range figures {
		if i == len(s.Measures) {
			s.Measures = append(s.Measures, &measure{Name: f.name, Ratios: map[string]ratio{}})
		}
		s.Measures[i].Add(label, f.value)
	}
}

// compare calculates the ratios of Moldau's builds to the baseline and to Kafka.
func (s *series) compare() {
	for _, reference := range []string{baseline, kafka} {
		if !slices.Contains(s.subjects, reference) {
			continue
		}
		for _, label := range s.subjects {
			repeatsBaseline := label == control && reference == kafka
			if label == reference || label == kafka || repeatsBaseline {
				continue
			}
			pair := label + "/" + reference
			s.pairs = append(s.pairs, pair)
			for _, m := range s.Measures {
				m.Ratios[pair] = pairedRatio(m.Samples[label], m.Samples[reference])
			}
		}
	}
}

func (s *series) writeTable(out io.Writer) error {
	fmt.Fprintf(out, "%s: %s; %d rounds in %.0f s; the host stole %.1f%% of the CPU time\n",
		s.Workload, s.title, s.Rounds, s.Seconds, 100*s.StolenShare)
	for _, warmup := range s.Warmups {
		fmt.Fprintln(out, warmup)
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	writeRow := func(name string, cell func(*measure) string) {
		fmt.Fprint(w, name)
		for _, m := range s.Measures {
			fmt.Fprint(w, "\t", cell(m))
		}
		fmt.Fprintln(w)
	}
	writeRow("", func(m *measure) string { return m.Name })
	for _, label := range s.subjects {
		writeRow(label, func(m *measure) string { return subject.FormatNumber(m.Median[label]) })
	}
	for _, pair := range s.pairs {
		writeRow(pair, func(m *measure) string { return m.Ratios[pair].String() })
	}
	fmt.Fprintln(w)
	return w.Flush()
}
