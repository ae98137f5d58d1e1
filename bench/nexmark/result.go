package nexmark

import (
	"fmt"
	"io"
	"math"
	"text/tabwriter"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/examples/nexmark"
)

// measurement is one run of a query. The CPU times and InternalMB are per million events.
type measurement struct {
	Query           string  `json:"query"`
	System          string  `json:"system"`
	JobCPU          float64 `json:"job_cpu_seconds"`
	BrokerCPU       float64 `json:"broker_cpu_seconds"`
	InternalMB      float64 `json:"internal_topics_mb"`
	JobMiB          float64 `json:"job_peak_mib"`
	JobAnonymousMiB float64 `json:"job_anonymous_mib"`
	BrokerMiB       float64 `json:"broker_peak_mib"`
	StateMB         float64 `json:"state_on_disk_mb"`
	EventsPerSecond float64 `json:"events_per_second"`
	Rows            int     `json:"verified_rows"`
}

func (m measurement) totalCPU() float64 { return m.JobCPU + m.BrokerCPU }
func (m measurement) totalMiB() float64 { return m.JobMiB + m.BrokerMiB }

type result struct {
	Events int             `json:"events"`
	Rate   int             `json:"live_events_per_second,omitempty"`
	Runs   []measurement   `json:"runs"`
	Ratios subject.Metrics `json:"ratios"`
}

// compare fills in Ratios. They are for job and broker together.
func (r *result) compare() {
	const mean = "geometric mean of q4, q5, q11 and q15"
	if cpu := r.compareCPU(baselineName); cpu > 0 {
		r.Ratios.Add("CPU, moldau / baseline, "+mean, cpu, "x")
	}
	if cpu := r.compareCPU(flinkName); cpu > 0 {
		memory := meanOfTargetQueries(r.ratios(flinkName, measurement.totalMiB))
		r.Ratios.AtMost(0.8, "CPU, moldau / flink, "+mean, cpu, "x")
		r.Ratios.AtMost(0.15, "memory, moldau / flink, "+mean, memory, "x")
	}
}

// compareCPU adds each query's ratio to another system, and returns their meanOfTargetQueries.
func (r *result) compareCPU(other string) float64 {
	cpu := r.ratios(other, measurement.totalCPU)
	for _, q := range nexmark.Queries() {
		if ratio, ok := cpu[q.Name]; ok {
			r.Ratios.Add("CPU, moldau / "+other+", "+q.Name, ratio, "x")
		}
	}
	return meanOfTargetQueries(cpu)
}

// ratios divides Moldau's figure by that of another system, for each query that both have run.
func (r *result) ratios(other string, figure func(measurement) float64) map[string]float64 {
	byQuery := make(map[string]float64)
	for _, ours := range r.Runs {
		for _, theirs := range r.Runs {
			if ours.Query == theirs.Query && ours.System == moldauName && theirs.System == other {
				byQuery[ours.Query] = figure(ours) / figure(theirs)
			}
		}
	}
	return byQuery
}

// meanOfTargetQueries returns 0 if one of them is missing.
func meanOfTargetQueries(ratios map[string]float64) float64 {
	return math.Pow(ratios["q4"]*ratios["q5"]*ratios["q11"]*ratios["q15"], 1.0/4)
}

func (r *result) Failed() bool { return r.Ratios.Failed() }

func (r *result) WriteTable(out io.Writer) error {
	input := fmt.Sprintf("%d events", r.Events)
	if r.Rate > 0 {
		input += fmt.Sprintf(", live at %d a second", r.Rate)
	}
	fmt.Fprintf(out, "%s. CPU and internal topics are per million events, and memory is the peak.\n\n", input)
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "query\tsystem\tjob CPU s\tbroker CPU s\tinternal MB\tjob MiB\tanonymous MiB\t"+
		"broker MiB\tdisk state MB\tevents/s\tright rows")
	for _, m := range r.Runs {
		fmt.Fprintf(w, "%s\t%s\t", m.Query, m.System)
		figures := []float64{m.JobCPU, m.BrokerCPU, m.InternalMB, m.JobMiB, m.JobAnonymousMiB, m.BrokerMiB, m.StateMB}
		for _, v := range figures {
			fmt.Fprint(w, subject.FormatNumber(v), "\t")
		}
		fmt.Fprintf(w, "%.0f\t%d\n", m.EventsPerSecond, m.Rows)
	}
	if err := w.Flush(); err != nil || len(r.Ratios) == 0 {
		return err
	}
	if len(r.ratios(flinkName, measurement.totalCPU)) > 0 {
		fmt.Fprint(out, "\n", differences)
	}
	fmt.Fprintln(out)
	return r.Ratios.WriteTable(out)
}
