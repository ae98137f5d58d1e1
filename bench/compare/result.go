package compare

import (
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/moldau/moldau/bench/subject"
)

// target requires Moldau's metric to be at most (for a rate, at least) factor times that of the
// subject named by against. A subject is a broker under test: "moldau", "kafka", or "floor", a
// minimal server that does only the unavoidable work.
type target struct {
	workload, metric, against string
	factor                    float64
}

// atLeast reports whether higher values of the metric are better.
func (t target) atLeast() bool { return t.metric == "rate" }

// memory is the pseudo-workload for peak memory, which is measured over the whole run.
const memory = "memory"

var targets = []target{
	{workload: "produce", metric: "CPU per GB", against: "kafka", factor: 0.35},
	{workload: "produce", metric: "CPU per GB", against: "floor", factor: 1.5},
	{workload: "produce", metric: "rate", against: "kafka", factor: 1.5},
	// To six partitions instead of one.
	{workload: "produce-6", metric: "CPU per GB", against: "kafka", factor: 0.35},
	{workload: "produce-6", metric: "CPU per GB", against: "floor", factor: 1.5},
	{workload: "produce-6", metric: "rate", against: "kafka", factor: 1.5},
	{workload: "produce-lz4", metric: "CPU per GB", against: "kafka", factor: 0.6},
	{workload: "produce-zstd", metric: "CPU per GB", against: "kafka", factor: 0.9},
	{workload: "fetch", metric: "CPU per GB", against: "kafka", factor: 1.1},
	{workload: "fetch", metric: "CPU per GB", against: "floor", factor: 1.3},
	{workload: "tls-produce", metric: "CPU per GB", against: "kafka", factor: 0.5},
	{workload: "tls-fetch", metric: "CPU per GB", against: "kafka", factor: 0.5},
	// 5,000 open connections.
	{workload: "tls-5000", metric: "resident memory", against: "kafka", factor: 0.3},
	{workload: memory, metric: "peak", against: "kafka", factor: 0.1},
}

// row is one metric of one workload for all subjects.
type row struct {
	Workload     string    `json:"workload"`
	Title        string    `json:"title"`
	Metric       string    `json:"metric"`
	Unit         string    `json:"unit"`
	subject.Runs           // the samples and their median, by subject
	Targets      []verdict `json:"targets,omitempty"`
}

// verdict records whether Moldau meets one target.
type verdict struct {
	Against string  `json:"against"`
	Ratio   float64 `json:"ratio"`
	Target  float64 `json:"target"`
	AtLeast bool    `json:"at_least"`
	Pass    bool    `json:"pass"`
}

// result holds all measurements.
type result struct {
	CPUs     int      `json:"cpus"`
	Platform string   `json:"platform"`
	Disk     string   `json:"disk"`
	Heap     string   `json:"kafka_heap"`
	Reps     int      `json:"repetitions"`
	Subjects []string `json:"subjects"`
	Rows     []*row   `json:"rows"`

	CongestionControl string          `json:"congestion_control"`
	Warmups           subject.Warmups `json:"kafka_warmups"`
}

func newResult(o *options, subjects []*subject.Subject) *result {
	r := &result{
		CPUs:     runtime.NumCPU(),
		Platform: runtime.GOOS + "/" + runtime.GOARCH,
		Disk:     subject.DescribeDisk(o.Dir),
		Heap:     o.Heap,
		Reps:     o.Reps,
	}
	for _, s := range subjects {
		r.Subjects = append(r.Subjects, s.Name)
	}
	return r
}

func (r *result) add(w workload, s *subject.Subject, m *measurement) {
	for _, x := range w.metrics {
		r.addSample(w.name, w.title, x.name, x.unit, s.Name, x.compute(m))
	}
}

func (r *result) addMemory(s *subject.Subject) error {
	const title = "resident memory: its peak over all workloads, and its anonymous part at the end"
	peak, peakErr := s.MemoryPeak()
	anonymous, err := s.AnonymousMemory()
	r.addSample(memory, title, "peak", "MiB", s.Name, float64(peak)/(1<<20))
	r.addSample(memory, title, "anonymous", "MiB", s.Name, float64(anonymous)/(1<<20))
	return errors.Join(peakErr, err)
}

func (r *result) addSample(workload, title, metric, unit, subjectName string, v float64) {
	i := slices.IndexFunc(r.Rows, func(x *row) bool { return x.Workload == workload && x.Metric == metric })
	if i < 0 {
		i = len(r.Rows)
		r.Rows = append(r.Rows, &row{Workload: workload, Title: title, Metric: metric, Unit: unit})
	}
	x := r.Rows[i]
	x.Add(subjectName, v)
	x.checkTargets()
}

// checkTargets compares the medians with the targets.
func (r *row) checkTargets() {
	r.Targets = nil
	ours, ok := r.Median["moldau"]
	if !ok {
		return
	}
	for _, t := range targets {
		other, ok := r.Median[t.against]
		isForRow := t.workload == r.Workload && t.metric == r.Metric
		if !isForRow || !ok || other == 0 {
			continue
		}
		v := verdict{Against: t.against, Ratio: ours / other, Target: t.factor, AtLeast: t.atLeast()}
		v.Pass = v.Ratio <= v.Target
		if v.AtLeast {
			v.Pass = v.Ratio >= v.Target
		}
		r.Targets = append(r.Targets, v)
	}
}

// Failed reports whether a target was missed.
func (r *result) Failed() bool {
	return slices.ContainsFunc(r.Rows, func(x *row) bool {
		return slices.ContainsFunc(x.Targets, func(v verdict) bool { return !v.Pass })
	})
}

// WriteTable prints the medians, Moldau's ratios to the other subjects, and the targets.
func (r *result) WriteTable(out io.Writer) error {
	fmt.Fprintf(out, "%d CPUs, %s, Kafka's heap %s, medians of %d\n", r.CPUs, r.Platform, r.Heap, r.Reps)
	fmt.Fprintln(out, r.Disk)
	fmt.Fprintln(out, "TCP's congestion control is", r.CongestionControl)
	fmt.Fprint(out, "GB and MB are 10^9 and 10^6 bytes of record batches before compression\n\n")
	r.Warmups.Write(out)
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "workload\tmetric\t%s\tto kafka\tto floor\tto baseline\ttargets\n", strings.Join(r.Subjects, "\t"))
	last := ""
	for _, x := range r.Rows {
		name := x.Workload
		if name == last {
			name = ""
		}
		last = x.Workload
		fmt.Fprintf(w, "%s\t%s (%s)", name, x.Metric, x.Unit)
		for _, s := range r.Subjects {
			fmt.Fprintf(w, "\t%s", subject.FormatNumber(x.Median[s]))
		}
		for _, other := range []string{"kafka", "floor", "baseline"} {
			fmt.Fprintf(w, "\t%s", subject.FormatNumber(x.Ratio("moldau", other)))
		}
		fmt.Fprint(w, "\t")
		for _, v := range x.Targets {
			word, sign := "FAIL", "≤"
			if v.Pass {
				word = "PASS"
			}
			if v.AtLeast {
				sign = "≥"
			}
			fmt.Fprintf(w, "%s %s %g %s  ", word, sign, v.Target, v.Against)
		}
		fmt.Fprintln(w)
	}
	if err := w.Flush(); err != nil {
		return err
	}
	fmt.Fprintln(out)
	seen := map[string]bool{}
	for _, x := range r.Rows {
		if !seen[x.Workload] {
			seen[x.Workload] = true
			if _, err := fmt.Fprintf(out, "%-18s %s\n", x.Workload, x.Title); err != nil {
				return err
			}
		}
	}
	return nil
}
