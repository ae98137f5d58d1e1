// Package writes compares the write paths of builds of Moldau, and of Apache Kafka, closely enough to tell a
// difference of a tenth on a noisy machine.
//
// Every subject's cluster runs all the time. In each round of a workload, the subjects take turns in short runs, so
// that a slow phase of the machine affects them alike. Ratios are formed within rounds. A second cluster of the
// baseline, the control, shows what a ratio looks like if nothing has changed.
package writes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/moldau/moldau/bench/subject"
)

const usage = `writes alternates short runs of builds of Moldau and of Apache Kafka, all with their default settings.
It prints their medians, and their ratios with 95% intervals.

Usage:
  bench writes [flags]

Examples:
  go run ./bench writes -baseline /usr/local/bin/moldau -workloads one,keyed
  go run ./bench writes -baseline old/moldau -program step1=bin/step1 -nodes 3 -rounds 20
  sudo go run ./bench writes -kafka -disk volume -workloads retention -rounds 6
  go run ./bench writes -workloads keyed -rounds 1 -profile /tmp/profiles

Workloads:
`

// The labels of the subjects that have a flag of their own.
const (
	moldau   = "moldau"
	baseline = "baseline"
	control  = "control"
	kafka    = "kafka"
)

// program is a subject before its start.
type program struct{ label, path string }

// benchmark is one run of the command.
type benchmark struct {
	*subject.Flags
	baseline, workloads, profiles string
	disk                          string
	programs                      []program // of -program
	hasControl, hasKafka, hasTLS  bool
	nodes                         int
	duration, warmup              time.Duration

	dir           string // holds the programs, and the data of all clusters
	volumeProgram string // empty until it is built
	progress      io.Writer
	contenders    []*contender
	result        result
}

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	b := &benchmark{progress: stderr}
	b.defineFlags()
	const constraints = "-nodes must be 1 or 3, -duration must be positive, -workloads and -disk must be known"
	if code, ok := b.ParseArgs(args, stdout, stderr, constraints, b.hasValidFlags); !ok {
		return code
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if b.WantsJSON() {
		return b.PrintResult(&b.result, b.measure(ctx, stderr), stdout, stderr)
	}
	return b.PrintResult(&b.result, b.measure(ctx, stdout), stdout, stderr)
}

func (b *benchmark) defineFlags() {
	help := usage
	var usual []string
	for _, w := range workloads() {
		help += fmt.Sprintf("  %-10s %s\n", w.name, w.title)
		if !w.isLong {
			usual = append(usual, w.name)
		}
	}
	b.Flags = subject.NewRoundFlags("writes", help)
	b.SetDefault("keep-gib", "3")
	b.StringVar(&b.baseline, baseline, "", "path of the Moldau binary to compare with")
	b.BoolVar(&b.hasControl, control, true, "also run the baseline as a second cluster")
	b.Func("program", "a further Moldau binary, as `LABEL=PATH`; may be repeated", b.addProgram)
	b.BoolVar(&b.hasKafka, kafka, false, "also compare with Apache Kafka, which does not sync")
	b.DurationVar(&b.warmup, "warmup", subject.DefaultWarmupLimit, subject.WarmupUsage)
	b.StringVar(&b.workloads, "workloads", strings.Join(usual, ","), "comma-separated workloads to run")
	b.DurationVar(&b.duration, "duration", time.Second, "length of a run; some workloads take a multiple")
	b.IntVar(&b.nodes, "nodes", 1, "nodes of each cluster, and replicas of each partition: 1 or 3")
	b.StringVar(&b.disk, "disk", localDisk,
		"local, or an emulated cloud volume for each node: volume or volume-nocache (these need root)")
	b.BoolVar(&b.hasTLS, "tls", false, "encrypt the connections of clients and followers")
	b.StringVar(&b.profiles, "profile", "",
		"`directory` for CPU profiles of the first subject's nodes, from an extra run of each workload")
}

var labelPattern = regexp.MustCompile(`^\w[\w.+-]*$`) // a label names a directory

func (b *benchmark) addProgram(text string) error {
	label, path, _ := strings.Cut(text, "=")
	if !labelPattern.MatchString(label) || path == "" {
		return errors.New("use LABEL=PATH, with a label of letters and digits")
	}
	isRepeated := slices.ContainsFunc(b.programs, func(p program) bool { return p.label == label })
	if isRepeated || slices.Contains([]string{moldau, baseline, control, kafka}, label) {
		return fmt.Errorf("the label %s is taken", label)
	}
	b.programs = append(b.programs, program{label: label, path: path})
	return nil
}

func (b *benchmark) hasValidFlags() bool {
	for name := range strings.SplitSeq(b.workloads, ",") {
		if findWorkload(name) == nil {
			return false
		}
	}
	isKnownDisk := slices.Contains([]string{localDisk, cachedVolume, uncachedVolume}, b.disk)
	return isKnownDisk && (b.nodes == 1 || b.nodes == 3) && b.duration > 0
}

// measure starts the clusters, runs the workloads and stops the clusters again. It writes each workload's table as
// soon as that is complete.
func (b *benchmark) measure(ctx context.Context, tables io.Writer) (err error) {
	if b.dir, err = os.MkdirTemp(b.Dir, "moldau-bench-"); err != nil {
		return err
	}
	defer os.RemoveAll(b.dir)
	programs, err := b.buildPrograms()
	if err != nil {
		return err
	}
	for _, p := range programs {
		c := &contender{program: p}
		defer func() { err = errors.Join(err, c.stop()) }()
		if err := b.start(ctx, c); err != nil {
			return fmt.Errorf("start %s: %w", p.label, err)
		}
		b.contenders = append(b.contenders, c)
	}
	b.result.Setup = fmt.Sprintf("-nodes %d -disk %s -tls=%t -duration %v, on %s", b.nodes, b.disk, b.hasTLS,
		b.duration, subject.DescribeDisk(b.contenders[0].dataDirs[0]))
	for name := range strings.SplitSeq(b.workloads, ",") {
		s, err := b.runSeries(ctx, findWorkload(name))
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		b.result.Series = append(b.result.Series, s)
		if err := s.writeTable(tables); err != nil {
			return err
		}
	}
	return nil
}

// buildPrograms returns all subjects, in the order of the tables.
func (b *benchmark) buildPrograms() (all []program, err error) {
	if b.Moldau == "" {
		if b.Moldau, err = subject.Build(filepath.Join(b.dir, "bin", moldau), ".", "./cmd/moldau"); err != nil {
			return nil, err
		}
	}
	all = append([]program{{label: moldau, path: b.Moldau}}, b.programs...)
	if b.baseline != "" {
		all = append(all, program{label: baseline, path: b.baseline})
	}
	if b.baseline != "" && b.hasControl {
		all = append(all, program{label: control, path: b.baseline})
	}
	if !b.hasKafka {
		return all, nil
	}
	path, err := subject.BuildKafka(filepath.Join(b.dir, "bin"))
	return append(all, program{label: kafka, path: path}), err
}
