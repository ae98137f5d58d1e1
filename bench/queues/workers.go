package queues

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/moldau/moldau/bench/subject"
)

const workersUsage = `workers measures a queue from "moldau queue create" on three nodes: the CPU that 100 idle HTTP
workers cost, and the throughput of instant jobs. The targets are for a baseline built from 00063a01.

Usage:
  bench workers [flags]

Example:
  go run ./bench workers -baseline /tmp/moldau-old
`

const (
	baseline    = "baseline"
	idleWorkers = 100
)

// RunWorkers runs the benchmark of a queue with default settings. It returns an exit code like Run.
func RunWorkers(args []string, stdout, stderr io.Writer) int {
	o := &options{Flags: subject.NewFlags("workers", workersUsage, moldau, "short run: one repetition")}
	o.IntVar(&o.consumers, "workers", 6, "number of workers with instant jobs")
	o.IntVar(&o.partitions, "partitions", 6, "partitions of the topic")
	o.DurationVar(&o.duration, "duration", 10*time.Second, "length of one repetition, and of the warm-up")
	other := o.String(baseline, "", "path of another build of moldau to compare with")
	isValid := func() bool { return o.consumers > 0 && o.partitions > 0 && o.duration > 0 }
	if code, ok := o.ParseArgs(args, stdout, stderr, "numbers must be positive", isValid); !ok {
		return code
	}
	if o.Quick {
		o.Reps = 1
	}
	o.warmup = o.duration
	c := &comparison{
		Title:      "three nodes, default settings",
		Nodes:      3,
		Throughput: &row{Metric: throughputMetric, AtLeast: 3},
		BrokerCPU:  &row{Metric: brokerCPUMetric},
		ClientCPU:  &row{Metric: clientCPUMetric},
		IdleCPU:    &row{Metric: "broker CPU with idle HTTP workers [cores]", AtMost: 0.3},
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	s := &session{options: o, progress: stderr, result: &result{Reps: o.Reps, Comparisons: []*comparison{c}}}
	return o.PrintResult(s.result, s.compareBuilds(ctx, *other, c), stdout, stderr)
}

func (s *session) compareBuilds(ctx context.Context, other string, c *comparison) (err error) {
	if s.dir, err = os.MkdirTemp(s.Dir, "moldau-workers-"); err != nil {
		return err
	}
	defer os.RemoveAll(s.dir)
	if err := s.buildPrograms(); err != nil {
		return err
	}
	if err := s.measureBuild(ctx, moldau, s.Moldau, c); err != nil || other == "" {
		return err
	}
	return s.measureBuild(ctx, baseline, other, c)
}

func (s *session) measureBuild(ctx context.Context, name, program string, c *comparison) error {
	dir, err := os.MkdirTemp(s.dir, name)
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	ports, err := subject.FreePorts(c.Nodes)
	if err != nil {
		return err
	}
	o := subject.Options{Moldau: program, Settings: promptRetention()}
	for i, port := range ports {
		o.NodeSettings[i] = []string{"moldau.rest.listener=127.0.0.1:" + port}
	}
	b, err := startCluster(ctx, moldau, o, dir)
	if err != nil {
		return err
	}
	defer b.stop()
	b.name = name
	c.Subjects = append(c.Subjects, name)
	create := exec.CommandContext(ctx, program, "queue", "create", "flow", "-p", fmt.Sprint(s.partitions), "-b",
		b.address)
	for key, value := range flowRetention() {
		create.Args = append(create.Args, "-c", key+"="+value)
	}
	if out, err := create.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	fmt.Fprintf(s.progress, "%s: idle HTTP workers\n", name)
	cores, err := s.measureIdleWorkers(ctx, b, ports)
	if err != nil {
		return err
	}
	c.IdleCPU.Add(name, cores)
	return s.measureFlow(ctx, b, c)
}

func (s *session) measureIdleWorkers(ctx context.Context, b *broker, ports []string) (cores float64, _ error) {
	ctx, stop := context.WithCancel(ctx)
	var workers errgroup.Group
	for i := range idleWorkers {
		workers.Go(func() error { return receiveForever(ctx, ports[i%len(ports)]) })
	}
	time.Sleep(s.warmup)
	before, beforeErr := b.cpuTime()
	time.Sleep(s.duration)
	after, afterErr := b.cpuTime()
	stop()
	return (after - before).Seconds() / s.duration.Seconds(), errors.Join(workers.Wait(), beforeErr, afterErr)
}

// receiveForever repeats a long poll, and returns nil when ctx ends.
func receiveForever(ctx context.Context, port string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://127.0.0.1:"+port+"/queues/flow/receive", nil)
	for err == nil {
		err = expectOK(req)
	}
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

func expectOK(req *http.Request) error {
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", resp.Status, body)
	}
	return err
}
