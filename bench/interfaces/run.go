// Package interfaces measures the CPU time of Moldau's commands and HTTP routes, each beside the tool
// that a user would otherwise take.
//
// The workloads are a table of shell scripts, so each is measured as a user would type it. Every
// combination of a shape of record and a size gets a new broker.
package interfaces

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/moldau/moldau/bench/subject"
)

const usage = `interfaces measures the CPU time of commands and HTTP routes, each beside its peer.

Usage:
  bench interfaces [flags]

Examples:
  go run ./bench interfaces -quick
  go run ./bench interfaces -only pipe,produce-csv -shapes order -records 1000000

Workloads:
`

// sizeRatio is the ratio of the two sizes at which each workload runs.
const sizeRatio = 10

type benchmark struct {
	*subject.Flags
	shapes, python string
	records        int
	warmup         time.Duration

	dir      string
	progress io.Writer
	peers    peers
	result   result
}

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	b, code := parse(args, stdout, stderr)
	if b == nil {
		return code
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := b.run(ctx)
	code = b.PrintResult(&b.result, err, stdout, stderr)
	if slices.ContainsFunc(b.result.Rows, func(r *row) bool { return r.Error != "" }) {
		return 1
	}
	return code
}

// parse returns nil and an exit code if there is nothing to run.
func parse(args []string, stdout, stderr io.Writer) (*benchmark, int) {
	help := usage
	for _, w := range workloads {
		help += fmt.Sprintf("  %-20s %s\n", w.name, w.title)
	}
	const quick = "short run: at most 20,000 records, Kafka not warmed up"
	b := &benchmark{Flags: subject.NewFlags("interfaces", help, subject.OnlyMoldau, quick), progress: stderr}
	b.SetDefault("reps", "1")
	b.StringVar(&b.Only, "only", "", "comma-separated name prefixes of the workloads to run")
	b.StringVar(&b.shapes, "shapes", "", "comma-separated shapes of record: order, wide (default: both)")
	b.StringVar(&b.python, "python", "python3", "Python with the modules that bench/README.md lists")
	b.IntVar(&b.records, "records", 100_000, "orders in the large size; the small one has a tenth")
	b.DurationVar(&b.warmup, "warmup", 45*time.Second, subject.WarmupUsage)
	const limits = "-records must be at least 1000, -only and -shapes must match something"
	code, ok := b.ParseArgs(args, stdout, stderr, limits, func() bool {
		hasWorkload := slices.ContainsFunc(workloads, func(w workload) bool { return isChosen(w.name, b.Only) })
		hasShape := slices.ContainsFunc(shapes, func(s shape) bool { return isChosen(s.name, b.shapes) })
		return b.records >= 1000 && hasWorkload && hasShape
	})
	if !ok {
		return nil, code
	}
	if b.Quick {
		b.records = min(b.records, 20_000)
		b.warmup = 0
	}
	b.result.Reps = b.Reps
	return b, 0
}

func isChosen(name, prefixes string) bool {
	return slices.ContainsFunc(strings.Split(prefixes, ","), func(p string) bool { return strings.HasPrefix(name, p) })
}

func (b *benchmark) run(ctx context.Context) (err error) {
	if b.dir, err = os.MkdirTemp(b.Dir, "moldau-bench-"); err != nil {
		return err
	}
	defer os.RemoveAll(b.dir)
	defer b.peers.stop()
	if err := b.install(); err != nil {
		return err
	}
	isFirstShape := true
	for _, s := range shapes {
		if !isChosen(s.name, b.shapes) {
			continue
		}
		chosen := slices.DeleteFunc(slices.Clone(workloads), func(w workload) bool {
			return !isChosen(w.name, b.Only) || (w.ignoresShape && !isFirstShape)
		})
		isFirstShape = false
		for _, records := range []int{b.records / sizeRatio, b.records} {
			if err := b.runOn(ctx, s, records/s.weight, chosen); err != nil {
				return err
			}
		}
	}
	return nil
}

// install puts moldau and peers.py into the directory with which the PATH of the scripts begins.
func (b *benchmark) install() (err error) {
	if b.dir, err = filepath.Abs(b.dir); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(b.dir, "peers.py"), pythonPeers, 0o644); err != nil {
		return err
	}
	if strings.Contains(b.python, "/") { // the scripts run in another directory
		if b.python, err = filepath.Abs(b.python); err != nil {
			return err
		}
	}
	installed := filepath.Join(b.dir, "moldau")
	if b.Moldau == "" {
		b.Moldau, err = subject.Build(installed, ".", "./cmd/moldau")
		return err
	}
	if b.Moldau, err = filepath.Abs(b.Moldau); err != nil {
		return err
	}
	return os.Symlink(b.Moldau, installed)
}

// runOn measures workloads on one input. A workload that fails does not stop the others.
func (b *benchmark) runOn(ctx context.Context, s shape, records int, chosen []workload) error {
	if len(chosen) == 0 {
		return nil
	}
	f, err := b.newFixture(ctx, s, records)
	if err != nil {
		return err
	}
	defer f.close()
	for _, w := range chosen {
		r := b.result.add(w, s.name, max(records/max(w.divisor, 1), 1))
		if err := f.measure(ctx, w, r); ctx.Err() != nil {
			return ctx.Err()
		} else if err != nil {
			r.Error = err.Error()
		}
		fmt.Fprintln(b.progress, strings.ReplaceAll(r.format(), "\t", "  "))
	}
	return nil
}
