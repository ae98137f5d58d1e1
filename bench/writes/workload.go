package writes

import (
	"context"
	"time"

	"github.com/moldau/moldau/internal/client/loadgen"
)

// workload is one row of the table in workloads.
type workload struct {
	name, title string
	unit        unit
	isLong      bool // it runs only if -workloads names it
	open        opener
}

// opener returns a workload's load for one subject, and sets up what all its runs share.
type opener func(context.Context, *benchmark, *contender) (*load, error)

// load is a workload on one subject. Only run is required.
type load struct {
	partitions []int             // of each topic that a run gets
	config     map[string]string // of those topics
	// prepare precedes each run, and the disks are synced after it.
	prepare func(context.Context, trial) error
	// leadIn directly precedes each run, but is not measured.
	leadIn func(context.Context, trial) error
	run    func(context.Context, trial) (outcome, error)
	close  func(context.Context) error
}

// trial describes one run.
type trial struct {
	topics   []string
	duration time.Duration
	isWarmup bool
}

// outcome is what the clients of a run have seen.
type outcome struct {
	records, bytes float64 // that count for the rate
	elapsed        time.Duration
	hasLatency     bool
	p50, p99       time.Duration
	bytesProduced  int64 // by all clients, or 0 if that is unknown
}

// outcomeOf takes the rate from one report, and the latencies from the same or another.
func outcomeOf(rate, latency *loadgen.Report) outcome {
	return outcome{
		records:       float64(rate.Records),
		bytes:         float64(rate.Bytes),
		elapsed:       rate.Elapsed,
		hasLatency:    true,
		p50:           latency.Latency.Quantile(0.5),
		p99:           latency.Latency.Quantile(0.99),
		bytesProduced: rate.Bytes,
	}
}

// unit says in what a workload's rate and CPU are given.
type unit struct {
	rateName, costName string
	rate, cost         func(sample) float64
}

func inRecords() unit {
	return unit{
		rateName: "records/s",
		costName: "CPU µs/record",
		rate:     func(s sample) float64 { return s.records / s.elapsed.Seconds() },
		cost:     func(s sample) float64 { return s.cpu.Seconds() * 1e6 / max(s.records, 1) },
	}
}

func inBytes() unit {
	return unit{
		rateName: "MB/s",
		costName: "CPU s/GB",
		rate:     func(s sample) float64 { return s.bytes / 1e6 / s.elapsed.Seconds() },
		cost:     func(s sample) float64 { return s.cpu.Seconds() * 1e9 / max(s.bytes, 1) },
	}
}

// figures returns the columns of a run. Its bytes are written once on each node.
func (w *workload) figures(s sample, nodes int) []figure {
	all := []figure{{w.unit.rateName, w.unit.rate(s)}}
	if s.hasLatency {
		all = append(all, figure{"p50 ms", s.p50.Seconds() * 1e3}, figure{"p99 ms", s.p99.Seconds() * 1e3})
	}
	all = append(all, figure{w.unit.costName, w.unit.cost(s)})
	bytesPerNode := float64(s.bytesWritten) / float64(nodes)
	if s.bytesProduced == 0 {
		return append(all, figure{"written B/record", bytesPerNode / max(s.records, 1)})
	}
	return append(all, figure{"written/produced", bytesPerNode / float64(s.bytesProduced)})
}
