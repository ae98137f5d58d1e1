// Command acls measures the throughput that ACLs cost. It runs a broker without an authorizer and a
// broker with many ACLs, and measures them alternately. The client is not a super user.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/internal/loadgen"
)

const usage = `acls compares the throughput of a broker with many ACLs to that of a broker without an authorizer.

Usage:
  acls [flags]

Examples:
  go run ./bench/acls
  go run ./bench/acls -quick
  go run ./bench/acls -acls 100000 -o json
`

// targetPercent is the share of the throughput that must remain.
const targetPercent = 95

type options struct {
	*subject.Flags
	acls, pairs int
	duration    time.Duration
}

func main() { os.Exit(run(os.Args[1:], os.Stdout, os.Stderr)) }

// run returns the exit code: 0 on success, 1 on failure and 2 on a usage error.
func run(args []string, stdout, stderr io.Writer) int {
	o := &options{Flags: subject.NewFlags("acls", usage, "", "short run: one pair of runs for each workload")}
	o.IntVar(&o.acls, "acls", 10_000, "number of ACLs")
	o.IntVar(&o.pairs, "pairs", 9, "pairs of runs in each repetition")
	o.DurationVar(&o.duration, "duration", 500*time.Millisecond,
		"length of a run; many short runs cancel out more noise than a few long ones")
	if code, ok := o.ParseArgs(args, stdout, stderr, "-acls must be at least 100, other numbers must be positive",
		func() bool { return o.acls >= 100 && o.pairs >= 1 && o.duration > 0 }); !ok {
		return code
	}
	if o.Quick {
		o.Reps, o.pairs = 1, 1
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	r, err := measure(ctx, o, stderr)
	return o.PrintResult(r, err, stdout, stderr)
}

// workload produces batches of records, and reads them back if fetch is set.
type workload struct {
	name                         string
	clients, records, valueBytes int
	fetch                        bool
}

// The first workload has the most authorizations per byte.
var workloads = []workload{
	{"50 clients, one 100-byte record per request", 50, 1, 100, false},
	{"produce, 64 KiB batches", 1, 64, 1024, false},
	{"fetch, 1 MiB responses", 1, 64, 1024, true},
}

func measure(ctx context.Context, o *options, progress io.Writer) (*subject.Metrics, error) {
	dir, err := os.MkdirTemp(o.Dir, "moldau-acls-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if o.Moldau == "" {
		if o.Moldau, err = subject.Build(filepath.Join(dir, "moldau"), ".", "./cmd/moldau"); err != nil {
			return nil, err
		}
	}
	var brokers [2]loadgen.Cluster // without and with ACLs
	for i, settings := range [][]string{nil, authorizerSettings} {
		s, err := subject.Start(ctx, "moldau", subject.Options{Moldau: o.Moldau, Settings: settings},
			filepath.Join(dir, fmt.Sprint(i)))
		if err != nil {
			return nil, err
		}
		defer s.Stop()
		brokers[i] = s.Cluster
	}
	if err := createACLs(ctx, brokers[1].Address, o.acls); err != nil {
		return nil, fmt.Errorf("create the ACLs: %w", err)
	}
	var m subject.Metrics
	for _, w := range workloads {
		fmt.Fprintln(progress, w.name)
		var rates [2][]float64
		var percents []float64
		for pair := range o.Reps * o.pairs {
			for _, i := range [2]int{pair % 2, 1 - pair%2} {
				rate, err := w.measure(ctx, brokers[i], o.duration)
				if err != nil {
					return nil, fmt.Errorf("%s: %w", w.name, err)
				}
				rates[i] = append(rates[i], rate)
			}
			percents = append(percents, 100*rates[1][pair]/rates[0][pair])
		}
		m.Add(w.name+": no authorizer", subject.Median(rates[0]), "records/s")
		m.Add(fmt.Sprintf("%s: %d ACLs", w.name, o.acls), subject.Median(rates[1]), "records/s")
		m.AtLeast(targetPercent, w.name+": median ratio of the pairs", subject.Median(percents), "%")
	}
	return &m, nil
}

// produceBytesMax keeps a run within the page cache, so that the disk does not add noise.
const produceBytesMax = 256 << 20

// measure runs the workload on a new topic, and returns the records per second.
func (w workload) measure(ctx context.Context, c loadgen.Cluster, d time.Duration) (rate float64, err error) {
	batch, err := loadgen.NewBatch(w.records, w.valueBytes, 0, "none", []byte("0123456789"))
	if err != nil {
		return 0, err
	}
	if err := c.CreateTopic(ctx, topic, 1, map[string]string{"file.delete.delay.ms": "0"}); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, c.DeleteTopic(ctx, topic)) }()
	report, err := c.Produce(ctx, loadgen.ProduceSpec{
		Topic:    topic,
		Batch:    batch,
		Clients:  w.clients,
		Acks:     -1,
		Duration: d,
		Requests: int64(produceBytesMax / w.records / w.valueBytes),
	})
	if err == nil && w.fetch {
		report, err = c.Consume(ctx, loadgen.ConsumeSpec{Topic: topic, Duration: d})
	}
	if err != nil {
		return 0, err
	}
	return report.RecordsPerSecond(), nil
}
