// Package schemas measures the schema registry against Apicurio Registry, produce over HTTP against the
// Kafka protocol, the cost of schema ID validation, and what these features add to the start of a broker.
package schemas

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

const usage = `schemas measures the schema registry and HTTP access, in these parts:

  registry    lookups by ID and memory, against Apicurio Registry (needs Java and Maven)
  produce     batches over HTTP, against the same batches over the Kafka protocol
  validation  produce with and without schema ID validation
  start       startup time and idle memory, against the build in -baseline

Usage:
  bench schemas [flags]

Examples:
  go run ./bench schemas -baseline /tmp/moldau-without-registry
  go run ./bench schemas -quick -parts produce,validation
`

// The targets. The first two are relative to Apicurio, the third to the Kafka protocol, and the
// last two limit what the features add to the baseline.
const (
	lookupRatioMin    = 5
	memoryRatioMax    = 0.1
	produceRatioMin   = 0.3
	validationCostMax = 10 // percent
	startMillisMax    = 5
	idleMebibytesMax  = 3
)

type session struct {
	*subject.Flags   // the flags of all benchmarks, such as -reps, -quick and -moldau (the binary)
	parts, baseline  string
	schemas, starts  int
	duration, warmup time.Duration

	dir      string
	progress io.Writer
	metrics  subject.Metrics
}

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	const quickHelp = "short run: one repetition of 1 second, and 200 schemas"
	s := &session{
		Flags:    subject.NewFlags("schemas", usage, subject.OnlyMoldau, quickHelp),
		progress: stderr,
	}
	s.StringVar(&s.parts, "parts", "registry,produce,validation,start", "the parts to run")
	s.StringVar(&s.baseline, "baseline", "", "a binary without these features; by default the same one with them off")
	s.IntVar(&s.schemas, "schemas", 10_000, "schemas in each registry")
	s.IntVar(&s.starts, "starts", 21, "starts of each binary")
	s.DurationVar(&s.duration, "duration", 3*time.Second, "length of a measurement")
	s.DurationVar(&s.warmup, "warmup", time.Minute, "how long Apicurio serves lookups before they are measured")
	parts := map[string]func(context.Context) error{
		"registry":   s.compareRegistries,
		"produce":    s.compareProduce,
		"validation": s.measureValidation,
		"start":      s.measureStart,
	}
	isValid := func() bool {
		isUnknown := func(part string) bool { return parts[part] == nil }
		hasUnknownPart := slices.ContainsFunc(strings.Split(s.parts, ","), isUnknown)
		return !hasUnknownPart && s.schemas > 0 && s.starts > 0 && s.duration > 0
	}
	const constraints = "parts must be known, and counts and durations positive"
	if code, ok := s.ParseArgs(args, stdout, stderr, constraints, isValid); !ok {
		return code
	}
	if s.Quick {
		s.Reps = 1
		s.schemas = 200
		s.starts = 3
		s.duration = time.Second
		s.warmup = time.Second
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := s.run(ctx, parts)
	return s.PrintResult(&s.metrics, err, stdout, stderr)
}

func (s *session) run(ctx context.Context, parts map[string]func(context.Context) error) (err error) {
	if s.dir, err = os.MkdirTemp(s.Dir, "moldau-schemas-"); err != nil {
		return err
	}
	defer os.RemoveAll(s.dir)
	if s.Moldau == "" {
		fmt.Fprintln(s.progress, "building Moldau")
		if s.Moldau, err = subject.Build(filepath.Join(s.dir, "moldau"), ".", "./cmd/moldau"); err != nil {
			return err
		}
	}
	for part := range strings.SplitSeq(s.parts, ",") {
		fmt.Fprintln(s.progress, "measuring", part)
		if err := parts[part](ctx); err != nil {
			return fmt.Errorf("%s: %w", part, err)
		}
	}
	return nil
}

// node is a broker with its own log directory.
type node struct {
	*subject.Moldau
	registry, rest string // host:port
	dir            string
}

// startNode returns when the broker is ready. The caller must close it.
func (s *session) startNode(ctx context.Context, binary string, servesAPIs bool) (*node, error) {
	ports, err := subject.FreePorts(2)
	if err != nil {
		return nil, err
	}
	n := &node{registry: "127.0.0.1:" + ports[0], rest: "127.0.0.1:" + ports[1], dir: filepath.Join(s.dir, "data")}
	settings := []string{"moldau.log.level=error"}
	if servesAPIs {
		settings = append(settings, "moldau.schema.registry.listener="+n.registry, "moldau.rest.listener="+n.rest)
	}
	if n.Moldau, err = subject.StartMoldau(binary, n.dir, settings...); err != nil {
		return nil, err
	}
	if err := n.AwaitReady(ctx); err != nil {
		n.close()
		return nil, err
	}
	return n, nil
}

func (n *node) close() {
	n.Kill()
	_ = os.RemoveAll(n.dir) // the end of the run tries again
}

func mebibytes(bytes int64) float64 { return float64(bytes) / (1 << 20) }

// measureStart alternates between the binaries, so that both see the same disturbances.
func (s *session) measureStart(ctx context.Context) error {
	variants := []struct {
		name, binary string
		servesAPIs   bool
	}{
		{name: "baseline", binary: s.baseline},
		{name: "off", binary: s.Moldau},
		{name: "on and unused", binary: s.Moldau, servesAPIs: true},
	}
	if s.baseline == "" {
		variants = variants[1:]
	}
	var times, memory subject.Runs
	for range s.starts {
		for _, v := range variants {
			n, err := s.startNode(ctx, v.binary, v.servesAPIs)
			if err != nil {
				return err
			}
			times.Add(v.name, time.Since(n.Started).Seconds()*1000)
			bytes, err := n.Memory()
			n.close()
			if err != nil {
				return err
			}
			memory.Add(v.name, mebibytes(bytes))
		}
	}
	base := variants[0].name
	s.metrics.Add("time until ready, "+base, times.Median[base], "ms")
	s.metrics.Add("idle memory, "+base, memory.Median[base], "MiB")
	for _, v := range variants[1:] {
		s.metrics.AtMost(startMillisMax, "added time, "+v.name, times.Median[v.name]-times.Median[base], "ms")
		s.metrics.AtMost(idleMebibytesMax, "added memory, "+v.name, memory.Median[v.name]-memory.Median[base], "MiB")
	}
	return nil
}
