package queues

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"text/tabwriter"

	"github.com/moldau/moldau/bench/subject"
)

const jobsUsage = `jobs measures how long workers with default settings take for 2,000 jobs of 10 to 500 ms, a tenth of
which always fail. It compares a queue from "moldau queue create" with RabbitMQ and a prefetch of 10.
One repetition takes two minutes for each, and little CPU.

Usage:
  bench jobs [flags]

Example:
  go run ./bench jobs -reps 1
`

// RunJobs runs the benchmark of slow and failing jobs. It returns an exit code like Run.
func RunJobs(args []string, stdout, stderr io.Writer) int {
	o := &options{Flags: subject.NewFlags("jobs", jobsUsage, "moldau,rabbitmq", "short run: 200 jobs, once")}
	o.IntVar(&o.consumers, "workers", 6, "number of workers")
	o.IntVar(&o.partitions, "partitions", 6, "partitions of the topic on Moldau")
	isValid := func() bool {
		isUnknown := func(name string) bool { return name != moldau && name != rabbitmq }
		return o.consumers > 0 && o.partitions > 0 && !slices.ContainsFunc(o.subjects(), isUnknown)
	}
	const constraints = "numbers positive, -only among moldau and rabbitmq"
	if code, ok := o.ParseArgs(args, stdout, stderr, constraints, isValid); !ok {
		return code
	}
	r := &jobsResult{
		Jobs:     2000,
		Time:     &row{Metric: "until the last good job is done [s]", AtMost: 1.1},
		Repeated: map[string]int{},
	}
	if o.Quick {
		o.Reps = 1
		r.Jobs = 200
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	s := &session{options: o, progress: stderr}
	return o.PrintResult(r, s.compareJobs(ctx, r), stdout, stderr)
}

func (s *session) compareJobs(ctx context.Context, r *jobsResult) (err error) {
	if s.dir, err = os.MkdirTemp(s.Dir, "moldau-jobs-"); err != nil {
		return err
	}
	defer os.RemoveAll(s.dir)
	if err := s.buildPrograms(); err != nil {
		return err
	}
	for _, name := range s.subjects() {
		for rep := range s.Reps {
			fmt.Fprintf(s.progress, "%s, repetition %d of %d\n", name, rep+1, s.Reps)
			if err := s.measureJobs(ctx, name, r); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return nil
}

func (s *session) buildPrograms() (err error) {
	s.peersProgram, err = subject.Build(filepath.Join(s.dir, "queues"), "test" /* module */, "./support/peers/queues")
	if err == nil && s.Moldau == "" {
		s.Moldau, err = subject.Build(filepath.Join(s.dir, moldau), "." /* module */, "./cmd/moldau")
	}
	return err
}

// measureJobs adds a run on a new broker to r.
func (s *session) measureJobs(ctx context.Context, name string, r *jobsResult) error {
	dir, err := os.MkdirTemp(s.dir, name)
	if err != nil {
		return err
	}
	b, err := s.startBroker(ctx, name, 1 /* nodes */, dir)
	if err != nil {
		return err
	}
	defer b.stop()
	if name == moldau {
		args := []string{"-b", b.address, "queue", "create", "jobs", "-p", strconv.Itoa(s.partitions)}
		if out, err := exec.CommandContext(ctx, s.Moldau, args...).CombinedOutput(); err != nil {
			return fmt.Errorf("queue create: %w: %s", err, out)
		}
	}
	workers := s.clientCommand(ctx, b, "jobs", "-jobs", strconv.Itoa(r.Jobs), "-consumers", strconv.Itoa(s.consumers))
	workers.Stderr = s.progress
	out, err := workers.Output()
	if err != nil {
		return err
	}
	var seconds float64
	var repeated int
	if _, err := fmt.Sscan(string(out), &seconds, &repeated); err != nil {
		return fmt.Errorf("the workers printed %q: %w", out, err)
	}
	r.Time.Add(name, seconds)
	r.Repeated[name] += repeated
	return nil
}

type jobsResult struct {
	Jobs     int            `json:"jobs"`
	Time     *row           `json:"time"`
	Repeated map[string]int `json:"repeated_runs"` // of good jobs, by broker
}

func (r *jobsResult) hasBothBrokers() bool { return len(r.Repeated) == 2 }

// WriteTable prints a line for each broker, and their ratio.
func (r *jobsResult) WriteTable(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "%d jobs\t%s\trepeated runs of good jobs\n", r.Jobs, r.Time.Metric)
	for _, name := range []string{moldau, rabbitmq} {
		if repeated, ok := r.Repeated[name]; ok {
			fmt.Fprintf(w, "%s\t%s\t%d\n", name, subject.FormatNumber(r.Time.Median[name]), repeated)
		}
	}
	if r.hasBothBrokers() {
		fmt.Fprintf(w, "ratio\t%s\n", r.Time.verdict(rabbitmq))
	}
	return w.Flush()
}

// Failed reports whether a target was missed.
func (r *jobsResult) Failed() bool {
	return r.Repeated[moldau] > 0 || (r.hasBothBrokers() && r.Time.missesTarget(rabbitmq))
}
