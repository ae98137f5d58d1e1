// Package apply measures how long `moldau apply` takes to find that a large file is unchanged.
package apply

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/bench/subject"
)

const usage = `apply measures 'moldau apply' with a file of -topics topics, each with three configs.

It applies the file once, and then alternates between applying it again and listing the topics with
their configs. The listing is a new client's Metadata and DescribeConfigs request. It prints nothing
and starts no process, while the time of 'moldau apply' is that of the whole command.

Usage:
  bench apply [flags]

Examples:
  go run ./bench apply
  go run ./bench apply -quick
`

// roundsPerRep is the number of measurements of each kind in one repetition, because they are short.
const roundsPerRep = 5

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	flags := subject.NewFlags("apply", usage, subject.OnlyMoldau, "short run: one repetition")
	topics := flags.Int("topics", 3000, "number of topics")
	code, ok := flags.ParseArgs(args, stdout, stderr, "-topics must be at least 1", func() bool { return *topics >= 1 })
	if !ok {
		return code
	}
	if flags.Quick {
		flags.Reps = 1
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	metrics, err := measure(ctx, flags, *topics)
	return flags.PrintResult(metrics, err, stdout, stderr)
}

func measure(ctx context.Context, flags *subject.Flags, topics int) (*subject.Metrics, error) {
	dir, err := os.MkdirTemp(flags.Dir, "moldau-apply-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if flags.Moldau == "" {
		if flags.Moldau, err = subject.Build(filepath.Join(dir, "moldau"), ".", "./cmd/moldau"); err != nil {
			return nil, err
		}
	}
	broker, err := subject.StartMoldau(flags.Moldau, filepath.Join(dir, "data"))
	if err != nil {
		return nil, err
	}
	defer broker.Kill()
	r := runner{binary: flags.Moldau, address: broker.Address, file: filepath.Join(dir, "topics.yaml"), topics: topics}
	if err := errors.Join(r.writeFile(), broker.AwaitReady(ctx)); err != nil {
		return nil, err
	}
	creation, err := r.apply(ctx, "applied")
	if err != nil {
		return nil, err
	}
	var runs subject.Runs
	for range flags.Reps * roundsPerRep {
		listing, listErr := r.list(ctx)
		unchanged, applyErr := r.apply(ctx, "no changes")
		if err := errors.Join(listErr, applyErr); err != nil {
			return nil, err
		}
		runs.Add("list", 1000*listing.Seconds())
		runs.Add("apply", 1000*unchanged.Seconds())
	}
	metrics := new(subject.Metrics)
	metrics.Add("create the topics", creation.Seconds(), "s")
	metrics.Add("list them with their configs", runs.Median["list"], "ms")
	metrics.Add("apply the unchanged file", runs.Median["apply"], "ms")
	const ratioMax = 2 // the target
	metrics.AtMost(ratioMax, "applying relative to listing", runs.Ratio("apply", "list"), "x")
	return metrics, nil
}

type runner struct {
	binary, address, file string
	topics                int
}

func (r runner) writeFile() error {
	const entry = `  - name: topic-%d
    partitions: 1
    replicationFactor: 1
    configs:
      cleanup.policy: delete
      retention.ms: 30d
      segment.bytes: 256MiB
`
	content := []byte("topics:\n")
	for i := range r.topics {
		content = fmt.Appendf(content, entry, i)
	}
	return os.WriteFile(r.file, content, 0o600)
}

// apply runs the command, whose output must contain want.
func (r runner) apply(ctx context.Context, want string) (time.Duration, error) {
	start := time.Now()
	out, err := exec.CommandContext(ctx, r.binary, "apply", "-f", r.file, "-b", r.address).CombinedOutput()
	if err == nil && !bytes.Contains(out, []byte(want)) {
		err = fmt.Errorf("the output lacks %q", want)
	}
	if err != nil {
		return 0, fmt.Errorf("moldau apply: %w: %.500s", err, out)
	}
	return time.Since(start), nil
}

func (r runner) list(ctx context.Context) (time.Duration, error) {
	start := time.Now()
	client, err := kgo.NewClient(kgo.SeedBrokers(r.address))
	if err != nil {
		return 0, err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	topics, err := admin.ListTopics(ctx)
	if err != nil {
		return 0, err
	}
	configs, err := admin.DescribeTopicConfigs(ctx, topics.Names()...)
	if err == nil && len(configs) != r.topics {
		err = fmt.Errorf("the broker has described %d of %d topics", len(configs), r.topics)
	}
	return time.Since(start), err
}
