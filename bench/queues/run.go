// Package queues benchmarks a work queue: one producer, and many consumers that acknowledge each
// record. It compares Moldau's share groups with Apache Kafka's on three nodes, and with RabbitMQ
// on one node that syncs before it confirms. The brokers run one after another. The clients are
// in test/support/peers/queues.
package queues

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

const usage = `queues measures a work queue on Moldau, Apache Kafka and RabbitMQ.
It installs RabbitMQ with micromamba and Kafka with mvn.

Usage:
  bench queues [flags]

Examples:
  go run ./bench queues
  go run ./bench queues -quick -only moldau
  go run ./bench queues -only moldau,rabbitmq -nodes 1 -o json >queues.json
`

const (
	moldau   = "moldau"
	kafka    = "kafka"
	rabbitmq = "rabbitmq"
)

type options struct {
	*subject.Flags        // the flags of all benchmarks, such as -reps, -quick and -only (the brokers)
	consumers, partitions int
	memberLimit           int // 0 for a plain share group
	nodes                 int // 0 for both comparisons
	backlog               int
	duration, warmup      time.Duration
}

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	all := []string{moldau, kafka, rabbitmq}
	o := &options{Flags: subject.NewFlags("queues", usage, strings.Join(all, ","),
		"short run: one repetition of 3 seconds, and a backlog of 20,000 records")}
	o.IntVar(&o.consumers, "consumers", 20, "number of consumers")
	o.IntVar(&o.partitions, "partitions", 6, "partitions of the topic on Moldau and Kafka")
	o.IntVar(&o.memberLimit, "member-limit", 2000,
		"moldau.queue.member.max.records; 0 measures a plain share group on Moldau too")
	o.IntVar(&o.nodes, "nodes", 0, "3 or 1 runs only the comparison with that many nodes")
	o.IntVar(&o.backlog, "backlog", 1_000_000, "unconsumed records with which memory is measured")
	o.DurationVar(&o.duration, "duration", 10*time.Second, "length of one repetition")
	o.DurationVar(&o.warmup, "warmup", subject.DefaultWarmupLimit, subject.WarmupUsage)
	isValid := func() bool {
		isUnknown := func(name string) bool { return !slices.Contains(all, name) }
		arePositive := o.consumers > 0 && o.partitions > 0 && o.backlog > 0 && o.duration > 0
		return arePositive && slices.Contains([]int{0, 1, 3}, o.nodes) && !slices.ContainsFunc(o.subjects(), isUnknown)
	}
	const constraints = "-nodes must be 1 or 3, other numbers positive, -only among moldau, kafka and rabbitmq"
	if code, ok := o.ParseArgs(args, stdout, stderr, constraints, isValid); !ok {
		return code
	}
	if o.Quick {
		o.Reps = 1
		o.duration = min(o.duration, 3*time.Second)
		o.warmup = min(o.warmup, 3*time.Second)
		o.backlog = min(o.backlog, 20_000)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	r, err := measure(ctx, o, stderr)
	return o.PrintResult(r, err, stdout, stderr)
}

func (o *options) subjects() []string { return strings.Split(o.Only, ",") }

func (o *options) excludes(name string) bool { return !slices.Contains(o.subjects(), name) }

// session is one run of the benchmark.
type session struct {
	*options
	dir          string
	peersProgram string // test/support/peers/queues, which runs the clients and installs the other brokers
	progress     io.Writer
	result       *result
}

func measure(ctx context.Context, o *options, progress io.Writer) (*result, error) {
	dir, err := os.MkdirTemp(o.Dir, "moldau-queues-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	s := &session{options: o, dir: dir, progress: progress, result: &result{Reps: o.Reps}}
	s.peersProgram, err = subject.Build(filepath.Join(dir, "queues"), "test" /* module */, "./support/peers/queues")
	if err != nil {
		return nil, err
	}
	for _, c := range []*comparison{newClusterComparison(), newSingleNodeComparison()} {
		if o.nodes != 0 && o.nodes != c.Nodes {
			continue
		}
		c.Subjects = slices.DeleteFunc(c.Subjects, o.excludes)
		for _, name := range c.Subjects {
			if err := s.measureSubject(ctx, c, name); err != nil {
				return nil, fmt.Errorf("%s on %d nodes: %w", name, c.Nodes, err)
			}
		}
		if len(c.Subjects) > 0 {
			s.result.Comparisons = append(s.result.Comparisons, c)
		}
	}
	return s.result, nil
}

// measureSubject starts a broker, adds its samples to c, and stops it.
func (s *session) measureSubject(ctx context.Context, c *comparison, name string) error {
	fmt.Fprintf(s.progress, "starting %s on %d nodes\n", name, c.Nodes)
	dir, err := os.MkdirTemp(s.dir, name)
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	b, err := s.startBroker(ctx, name, c.Nodes, dir)
	if err != nil {
		return err
	}
	defer b.stop()
	if c.Memory != nil { // the comparison measures memory, before the other workload can affect it
		if err := s.measureBacklog(ctx, b, c); err != nil {
			return fmt.Errorf("backlog: %w", err)
		}
	}
	if err := b.createQueue(ctx, "flow", s.partitions, flowRetention()); err != nil {
		return err
	}
	return s.measureFlow(ctx, b, c)
}

// settleTime lets a broker write a backlog out and collect its garbage before its memory is read.
const settleTime = 10 * time.Second

func (s *session) measureBacklog(ctx context.Context, b *broker, c *comparison) error {
	fmt.Fprintf(s.progress, "%s: producing a backlog of %d records\n", b.name, s.backlog)
	if err := b.createQueue(ctx, "backlog", s.partitions, nil /* config */); err != nil {
		return err
	}
	if out, err := s.clientCommand(ctx, b, "backlog", "-fill", fmt.Sprint(s.backlog)).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	time.Sleep(min(settleTime, s.duration))
	resident, err := b.processes[0].Memory()
	c.Memory.Add(b.name, float64(resident)/(1<<20))
	return err
}

// flowRetention bounds the disk space of a topic, and keeps far more than the clients' backlog.
func flowRetention() map[string]string {
	return map[string]string{"retention.bytes": "134217728", "segment.bytes": "134217728"} // 128 MiB
}

// measureFlow measures throughput and CPU time while the consumers of "flow" keep up with the producer.
func (s *session) measureFlow(ctx context.Context, b *broker, c *comparison) error {
	l, err := s.startLoad(ctx, b, "flow")
	if err != nil {
		return err
	}
	defer l.stop()
	if err := s.warmUp(b, l); err != nil {
		return err
	}
	for rep := range s.Reps {
		r, err := l.measure(s.duration)
		if err != nil {
			return err
		}
		fmt.Fprintf(s.progress, "%s, repetition %d of %d: %.0f records per second\n", b.name, rep+1, s.Reps, r.rate())
		c.Throughput.Add(b.name, r.rate())
		c.BrokerCPU.Add(b.name, r.microsPerRecord(r.brokerCPU))
		c.ClientCPU.Add(b.name, r.microsPerRecord(r.clientCPU))
	}
	return nil
}

// otherWarmup is the warm-up of the brokers other than Kafka. It also covers the two heartbeats
// after which all members of a share group have their partitions.
const otherWarmup = 30 * time.Second

func (s *session) warmUp(b *broker, l *load) error {
	if b.name != kafka {
		_, err := l.measure(min(s.warmup, otherWarmup))
		return err
	}
	return s.result.Warmups.Run(&subject.Subject{Name: kafka}, subject.WarmupSpec{
		Workload: "the queue",
		Unit:     "CPU per record (µs)",
		Limit:    s.warmup,
		Progress: s.progress,
		Round: func(d time.Duration) (float64, error) {
			r, err := l.measure(d)
			return r.microsPerRecord(r.brokerCPU), err
		},
	})
}
