// Package schemas measures the schema registry against Apicurio Registry, and produce over HTTP against
// the Kafka protocol.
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

  registry  lookups by ID and memory, against Apicurio Registry (needs Java and Maven)
  produce   batches over HTTP, against the same batches over the Kafka protocol

Usage:
  bench schemas [flags]

Examples:
  go run ./bench schemas -reps 1
  go run ./bench schemas -quick -parts produce
`

// The targets. The first two are relative to Apicurio, and the third to the Kafka protocol.
const (
	lookupRatioMin  = 5
	memoryRatioMax  = 0.1
	produceRatioMin = 0.3
)

type session struct {
	*subject.Flags   // the flags of all benchmarks, such as -reps, -quick and -moldau (the binary)
	parts            string
	schemas          int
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
	s.StringVar(&s.parts, "parts", "registry,produce", "the parts to run")
	s.IntVar(&s.schemas, "schemas", 10_000, "schemas in each registry")
	s.DurationVar(&s.duration, "duration", 3*time.Second, "length of a measurement")
	s.DurationVar(&s.warmup, "warmup", time.Minute, "how long Apicurio serves lookups before they are measured")
	parts := map[string]func(context.Context) error{
		"registry": s.compareRegistries,
		"produce":  s.compareProduce,
	}
	isValid := func() bool {
		isUnknown := func(part string) bool { return parts[part] == nil }
		hasUnknownPart := slices.ContainsFunc(strings.Split(s.parts, ","), isUnknown)
		return !hasUnknownPart && s.schemas > 0 && s.duration > 0
	}
	const constraints = "parts must be known, and counts and durations positive"
	if code, ok := s.ParseArgs(args, stdout, stderr, constraints, isValid); !ok {
		return code
	}
	if s.Quick {
		s.Reps = 1
		s.schemas = 200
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
func (s *session) startNode(ctx context.Context) (*node, error) {
	ports, err := subject.FreePorts(2)
	if err != nil {
		return nil, err
	}
	n := &node{registry: "127.0.0.1:" + ports[0], rest: "127.0.0.1:" + ports[1], dir: filepath.Join(s.dir, "data")}
	settings := []string{
		"moldau.log.level=error",
		"moldau.schema.registry.listener=" + n.registry,
		"moldau.rest.listener=" + n.rest,
	}
	if n.Moldau, err = subject.StartMoldau(s.Moldau, n.dir, settings...); err != nil {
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
