package subject

import (
	"fmt"
	"io"
	"math"
	"time"
)

// Kafka's CPU cost per unit of work falls for tens of seconds while the JVM compiles the hot code.
// The cost is stable when the median of the last warmupWindow rounds is within warmupTolerance of
// the median of the warmupWindow rounds before them.
const (
	warmupRound     = 5 * time.Second
	warmupWindow    = 3
	warmupTolerance = 0.05

	// DefaultWarmupLimit is the default of the -warmup flags.
	DefaultWarmupLimit = 3 * time.Minute
	// WarmupUsage describes the -warmup flags.
	WarmupUsage = "the longest that Kafka is warmed up for each workload, until its CPU cost is stable; " +
		"0 skips the warm-up"
)

// Warmup records Kafka's warm-up for one workload.
type Warmup struct {
	Workload string    `json:"workload"`
	Unit     string    `json:"unit"`  // of Costs, such as "CPU per GB (s)"
	Costs    []float64 `json:"costs"` // of each round
	Seconds  float64   `json:"seconds"`
	Stable   bool      `json:"stable"`
}

// Warmups are the warm-ups of one benchmark run.
type Warmups []Warmup

// WarmupSpec describes how to warm a subject up for a workload.
type WarmupSpec struct {
	Workload, Unit string
	Limit          time.Duration // no round starts after it; 0 skips the warm-up
	Progress       io.Writer
	// Round runs the workload for about d and returns the broker's CPU cost in Unit.
	Round func(d time.Duration) (cost float64, err error)
}

// Run warms s up. Kafka runs rounds until its cost is stable or the limit is reached, and the
// outcome is appended to ws. The other subjects have no JIT compiler and run one round.
func (ws *Warmups) Run(s *Subject, spec WarmupSpec) error {
	w := Warmup{Workload: spec.Workload, Unit: spec.Unit}
	start := time.Now()
	for more := spec.Limit > 0; more; more = !w.Stable && time.Since(start) < spec.Limit {
		cost, err := spec.Round(min(warmupRound, spec.Limit))
		if err != nil {
			return fmt.Errorf("warm up: %w", err)
		}
		w.Costs = append(w.Costs, cost)
		w.Seconds = time.Since(start).Seconds()
		w.Stable = IsStable(w.Costs)
		fmt.Fprintf(spec.Progress, "warming up %s for %s, round %d, %.0f s: %s %s\n",
			s.Name, w.Workload, len(w.Costs), w.Seconds, w.Unit, FormatNumber(cost))
		if s.Name != "kafka" {
			break
		}
	}
	if s.Name == "kafka" {
		*ws = append(*ws, w)
		fmt.Fprintln(spec.Progress, w)
	}
	return nil
}

// IsStable reports whether the costs of the latest rounds of a warm-up have stopped changing.
func IsStable(costs []float64) bool {
	n := len(costs)
	if n < 2*warmupWindow {
		return false
	}
	earlier := Median(costs[n-2*warmupWindow : n-warmupWindow])
	recent := Median(costs[n-warmupWindow:])
	return earlier > 0 && math.Abs(recent-earlier) <= warmupTolerance*earlier
}

func (w Warmup) String() string {
	if len(w.Costs) == 0 {
		return fmt.Sprintf("Kafka's warm-up for %s: SKIPPED", w.Workload)
	}
	verdict := "NOT STABLE"
	if w.Stable {
		verdict = "stable"
	}
	return fmt.Sprintf("Kafka's warm-up for %s: %s after round %d (%.0f s); %s went from %s to %s",
		w.Workload, verdict, len(w.Costs), w.Seconds, w.Unit, FormatNumber(w.Costs[0]),
		FormatNumber(w.Costs[len(w.Costs)-1]))
}

// Write prints one line for each warm-up, followed by an empty line if there are any.
func (ws Warmups) Write(out io.Writer) {
	for _, w := range ws {
		fmt.Fprintln(out, w)
	}
	if len(ws) > 0 {
		fmt.Fprintln(out)
	}
}
