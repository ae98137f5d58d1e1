package streams

import (
	"cmp"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/moldau/moldau/bench/subject"
)

// metric names a value measured in a run.
type metric string

const (
	rate   metric = "records/s"
	cpu    metric = "CPU s for a million records"
	broker metric = "broker CPU s for a million records"
	peak   metric = "peak memory, MiB"

	medianLatency metric = "median latency, ms"
	tailLatency   metric = "99th percentile, ms"
	settlingCPU   metric = "CPU while becoming idle, % of a core"
	idleCPU       metric = "idle CPU, % of a core"
	resumeTime    metric = "s until results resume"
)

// absoluteMetrics lists the metrics whose targets are never relative to Kafka Streams.
var absoluteMetrics = []metric{idleCPU, resumeTime}

// metrics lists all metrics in output order.
var metrics = []metric{rate, cpu, broker, peak, medianLatency, tailLatency, settlingCPU, idleCPU, resumeTime}

// measurement holds the metrics of one run.
type measurement map[metric]float64

// setCost sets the throughput and CPU metrics for processing records between two snapshots. A
// snapshot has the CPU time of the application and of the brokers.
func (m measurement) setCost(from, to resources, records int) {
	m[rate] = float64(records) / to.at.Sub(from.at).Seconds()
	m[cpu] = (to.cpu - from.cpu).Seconds() * 1e6 / float64(records)
	m[broker] = (to.broker - from.broker).Seconds() * 1e6 / float64(records)
}

func (m measurement) String() string {
	var all []string
	for _, x := range metrics {
		if v, ok := m[x]; ok {
			all = append(all, subject.FormatNumber(v)+" "+string(x))
		}
	}
	return strings.Join(all, ", ")
}

// target is a goal for Moldau: a ratio to Kafka Streams, or an absolute value for absoluteMetrics.
type target struct {
	metric  metric
	value   float64
	atLeast bool // else at most
}

// row is one metric of one workload.
type row struct {
	Workload     string            `json:"workload"`
	Title        string            `json:"title"`
	Metric       metric            `json:"metric"`
	subject.Runs                   // the samples and their median, by library
	Setting      map[string]string `json:"setting"` // configuration used, by library
	Ratio        float64           `json:"ratio,omitempty"`
	Target       string            `json:"bar,omitempty"`
	Pass         *bool             `json:"pass,omitempty"`
	// BaselineRatio is the throughput relative to the revision of -baseline; 0 for other metrics.
	BaselineRatio float64 `json:"baseline_ratio,omitempty"`
}

// result holds all measurements.
type result struct {
	CPUs     int    `json:"cpus"`
	Platform string `json:"platform"`
	Heap     string `json:"java_heap"`
	Reps     int    `json:"repetitions"`
	Rows     []*row `json:"rows"`
	// Errors describes the workloads that failed.
	Errors []string `json:"errors,omitempty"`
}

func newResult(o *options) *result {
	return &result{CPUs: runtime.NumCPU(), Platform: runtime.GOOS + "/" + runtime.GOARCH, Heap: o.Heap, Reps: o.Reps}
}

// addRun adds a run's metrics to the rows of its workload. library is Moldau's, Kafka Streams, or
// the baseline, an older revision of Moldau's. s is its thread count and cache size.
func (r *result) addRun(w workload, library string, s appConfig, m measurement) {
	for _, name := range metrics {
		v, ok := m[name]
		if !ok {
			continue
		}
		x := r.row(w.name, w.title, name)
		x.Add(library, v)
		x.Setting[library] = s.String()
		if name == rate {
			x.BaselineRatio = x.Runs.Ratio(libMoldau, libBaseline)
		}
		if i := slices.IndexFunc(w.targets, func(b target) bool { return b.metric == name }); i >= 0 {
			x.checkTarget(w.targets[i], slices.Contains(absoluteMetrics, name))
		}
	}
}

// row returns the row for a workload and metric, creating it if needed.
func (r *result) row(workload, title string, m metric) *row {
	if i := slices.IndexFunc(r.Rows, func(x *row) bool { return x.Workload == workload && x.Metric == m }); i >= 0 {
		return r.Rows[i]
	}
	x := &row{Workload: workload, Title: title, Metric: m, Setting: map[string]string{}}
	r.Rows = append(r.Rows, x)
	return x
}

// checkTarget compares the medians with the target.
func (r *row) checkTarget(goal target, absolute bool) {
	v, unit := r.Median[libMoldau], ""
	if _, isMeasured := r.Median[libMoldau]; !isMeasured {
		return
	}
	if !absolute {
		kafka := r.Median[libKafka]
		if v == 0 || kafka == 0 {
			return
		}
		r.Ratio = v / kafka
		v, unit = r.Ratio, " times"
	}
	pass, sign := v <= goal.value, "≤"
	if goal.atLeast {
		pass, sign = v >= goal.value, "≥"
	}
	r.Pass = &pass
	r.Target = fmt.Sprintf("%s %s%s", sign, subject.FormatNumber(goal.value), unit)
}

// Failed reports whether a target was missed. Run also fails if there are Errors, which it has
// printed already.
func (r *result) Failed() bool {
	return slices.ContainsFunc(r.Rows, func(x *row) bool { return (x.Pass != nil && !*x.Pass) || x.isBelowBaseline() })
}

// isBelowBaseline reports whether the throughput has fallen below the share baselineTarget of the
// older revision's.
func (r *row) isBelowBaseline() bool { return r.BaselineRatio > 0 && r.BaselineRatio < baselineTarget }

// WriteTable prints the medians and the targets.
func (r *result) WriteTable(out io.Writer) error {
	fmt.Fprintf(out, "%d CPUs, %s, Java's heap %s, medians of %d\n\n",
		r.CPUs, r.Platform, cmp.Or(r.Heap, "by default"), r.Reps)
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "workload\tmetric\tmoldau\tkafka streams\tratio\ttarget\n")
	last := ""
	for _, x := range r.Rows {
		name := x.Workload
		if name == last {
			name = ""
		}
		last = x.Workload
		verdict := ""
		if x.Pass != nil {
			verdict = "FAIL " + x.Target
			if *x.Pass {
				verdict = "PASS " + x.Target
			}
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", name, x.Metric, subject.FormatNumber(x.Median[libMoldau]),
			subject.FormatNumber(x.Median[libKafka]), subject.FormatNumber(x.Ratio), verdict)
	}
	r.writeBaseline(w)
	if err := w.Flush(); err != nil {
		return err
	}
	return r.writeTitles(out)
}

// writeBaseline prints the comparison with an older revision, if there is one.
func (r *result) writeBaseline(w io.Writer) {
	header := "\nworkload\tmetric\tmoldau\tbaseline\tratio\ttarget\n"
	for _, x := range r.Rows {
		if x.Median[libBaseline] == 0 {
			continue
		}
		verdict := ""
		if x.isBelowBaseline() {
			verdict = fmt.Sprintf("FAIL ≥ %v times", baselineTarget)
		} else if x.BaselineRatio > 0 {
			verdict = fmt.Sprintf("PASS ≥ %v times", baselineTarget)
		}
		fmt.Fprintf(w, "%s%s\t%s\t%s\t%s\t%s\t%s\n",
			header, x.Workload, x.Metric, subject.FormatNumber(x.Median[libMoldau]),
			subject.FormatNumber(x.Median[libBaseline]),
			subject.FormatNumber(x.Runs.Ratio(libMoldau, libBaseline)), verdict)
		header = ""
	}
}

func (r *result) writeTitles(out io.Writer) error {
	fmt.Fprintln(out)
	last := ""
	for _, x := range r.Rows {
		if x.Workload == last {
			continue
		}
		last = x.Workload
		how := ""
		if x.Setting[libKafka] != "" {
			how = "; Kafka Streams with " + x.Setting[libKafka]
		}
		if _, err := fmt.Fprintf(out, "%-16s %s%s\n", x.Workload, x.Title, how); err != nil {
			return err
		}
	}
	return nil
}
