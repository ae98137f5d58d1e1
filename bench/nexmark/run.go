// Package nexmark measures the queries of examples/nexmark, and Flink SQL beside them.
package nexmark

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/examples/nexmark"
)

const usage = `nexmark runs the 22 queries of examples/nexmark with default settings, and checks their output
against DuckDB. Flink SQL runs q0, q4, q5, q11, q15 and q19 beside them, on the same Moldau broker.

The input is a backlog of JSON events of about 290 bytes, in four partitions. Each query gets a new
process. Flink's first runs it twice to warm up. Both write their output exactly once.

With -rate, the events are produced while a Moldau job runs, and Flink is left out. The CPU is measured
for -seconds, after a warm-up. The queries that join auctions with bids need a rate of at least 334.

` + differences + `
It needs Linux and python3, with which it installs DuckDB. Flink needs a JDK and mvn.

Usage:
  bench nexmark [flags]

Examples:
  go run ./bench nexmark -quick -only moldau
  go run ./bench nexmark -queries q4,q5,q11,q15
  go run ./bench nexmark -queries q4,q5,q11,q15 -only moldau -baseline HEAD~10 -reps 3
  go run ./bench nexmark -queries q5,q15 -rate 10000
  go run ./bench nexmark -queries q18 -disk -events 20000000
`

const differences = `What differs: Flink commits every 30 s, and shuffles in memory, without a log. Moldau commits every
second, and writes its shuffles and its state to topics. Flink's CPU excludes planning and the JIT
compiler, and its memory depends on -heap. Moldau's CPU is that of the whole process. In q4, Flink
keeps all bids, as Nexmark's SQL demands, and Moldau only those of its join window.
`

const (
	moldauName   = "moldau"
	flinkName    = "flink"
	baselineName = "baseline" // an older revision of the library, on the same broker
)

type bench struct {
	flags    *subject.Flags
	events   int // that are measured
	rate     int // events per second; 0 for a backlog
	queries  []nexmark.Query
	onDisk   bool
	profiles string
	baseline string // a Git revision, or empty
	progress io.Writer

	dir    string
	broker *subject.Moldau
	runs   int // so far; each has its own application ID and output topic
}

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	flags := subject.NewFlags("nexmark", usage, moldauName+","+flinkName, "short run: 50,000 events")
	flags.SetDefault("reps", "1")
	flags.SetDefault("heap", "2g")
	b := &bench{flags: flags, queries: nexmark.Queries(), progress: stderr}
	flags.IntVar(&b.events, "events", 1_000_000, "number of input events")
	flags.IntVar(&b.rate, "rate", 0, "produce this many events per second to a running job, instead of a backlog")
	seconds := flags.Int("seconds", 10, "duration of the measurement with -rate")
	flags.Func("queries", "comma-separated `names`, such as q4,q5 (default all)", b.selectQueries)
	flags.BoolVar(&b.onDisk, "disk", false, "keep Moldau's state on disk instead of in memory")
	flags.StringVar(&b.profiles, "profiles", "", "existing `directory` for a CPU profile of each Moldau query")
	flags.StringVar(&b.baseline, "baseline", "", "Git `revision` of an older streams library to compare with")
	isValid := func() bool {
		isRateValid := b.rate == 0 || (b.rate >= 10 && *seconds > 0 && flags.Only != flinkName)
		isSystemKnown := slices.Contains([]string{"moldau", "flink", "moldau,flink"}, flags.Only)
		return b.events >= 10_000 && isSystemKnown && isRateValid
	}
	const rules = "-events at least 10000, -only moldau or flink, -rate at least 10 and not for Flink, -seconds above 0"
	code, ok := flags.ParseArgs(args, stdout, stderr, rules, isValid)
	if !ok {
		return code
	}
	if flags.Quick {
		b.events = 50_000
	}
	if b.rate > 0 {
		b.events = b.rate * *seconds
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	r, err := b.run(ctx)
	return flags.PrintResult(r, err, stdout, stderr)
}

func (b *bench) selectQueries(names string) error {
	b.queries = nil
	for name := range strings.SplitSeq(names, ",") {
		q, ok := nexmark.Find(name)
		if !ok {
			return fmt.Errorf("%q is none of q0 to q9 and q11 to q22", name)
		}
		b.queries = append(b.queries, q)
	}
	return nil
}

func (b *bench) path(name string) string { return filepath.Join(b.dir, name) }

// libraries returns the revisions of the streams library that run.
func (b *bench) libraries() (names []string) {
	if strings.Contains(b.flags.Only, moldauName) {
		names = append(names, moldauName)
	}
	if b.baseline != "" {
		names = append(names, baselineName)
	}
	return names
}

func (b *bench) appPath(library string) string { return b.path(library + "-app") }

func (b *bench) runsOnFlink(q nexmark.Query) bool {
	return b.rate == 0 && strings.Contains(b.flags.Only, flinkName) && hasFlinkQuery(q)
}

func (b *bench) run(ctx context.Context) (_ *result, err error) {
	parent, err := filepath.Abs(b.flags.Dir)
	if err != nil {
		return nil, err
	}
	if b.dir, err = os.MkdirTemp(parent, "moldau-nexmark-"); err != nil {
		return nil, err
	}
	defer os.RemoveAll(b.dir)
	defer b.stopBroker()
	steps := []func(context.Context) error{b.install, b.restartBroker, b.writeSideInput}
	if b.rate == 0 {
		steps = append(steps, b.writeBacklog)
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return nil, err
		}
	}
	r := &result{Events: b.events, Rate: b.rate}
	for _, q := range b.queries {
		medians, err := b.measureMedians(ctx, q, b.libraryContenders()...)
		if err != nil {
			return nil, err
		}
		r.Runs = append(r.Runs, medians...)
		if b.runsOnFlink(q) {
			m, err := b.measureFlink(ctx, q)
			if err != nil {
				return nil, fmt.Errorf("%s on Flink: %w", q.Name, err)
			}
			r.Runs = append(r.Runs, m)
		}
	}
	r.compare()
	return r, nil
}

func (b *bench) install(ctx context.Context) (err error) {
	fmt.Fprintln(b.progress, "building and installing the programs")
	if b.flags.Moldau == "" {
		if b.flags.Moldau, err = subject.Build(b.path("moldau"), ".", "./cmd/moldau"); err != nil {
			return err
		}
	}
	const app = "./bench/nexmark/app"
	if _, err := subject.Build(b.appPath(moldauName), ".", app); err != nil {
		return err
	}
	if b.baseline != "" {
		if err := subject.BuildRevision(ctx, b.appPath(baselineName), b.baseline, app); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(b.queries, b.runsOnFlink) {
		if err := b.installFlink(ctx); err != nil {
			return err
		}
	}
	return b.installDuckDB(ctx)
}

// runTool runs a program in the benchmark's directory, and returns its output.
func (b *bench) runTool(ctx context.Context, program string, args ...string) (string, error) {
	command := exec.CommandContext(ctx, program, args...)
	command.Dir = b.dir
	out, err := command.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", filepath.Base(program), err, out)
	}
	return string(out), nil
}
