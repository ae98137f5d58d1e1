package streams

import (
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
)

// driver is the workload that runs the Go benchmarks of package streamtest, which drives a topology
// without brokers, like Kafka's TopologyTestDriver.
type driver struct{}

// measure returns the records per second of the stateless and of the windowed benchmark.
func (driver) measure(ctx context.Context, t *trial) (measurement, error) {
	c := exec.CommandContext(ctx, "go", "test", "-run=^$", "-bench=^Benchmark(Stateless|Windows)$",
		"./streams/streamtest")
	c.Dir = t.roots[t.library] // the source tree of the revision under test
	out, err := c.CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("%w\n%s", err, out)
	}
	m := measurement{}
	for line := range strings.Lines(string(out)) {
		f := strings.Fields(line)
		for i, unit := range f {
			if unit != "records/s" {
				continue
			}
			v, err := strconv.ParseFloat(f[i-1], 64)
			if err != nil {
				return nil, err
			}
			if strings.HasPrefix(f[0], "BenchmarkWindows") {
				m[windowed] = v
			} else {
				m[stateless] = v
			}
		}
	}
	return m, nil
}
