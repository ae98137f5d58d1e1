// Package clients measures the memory that the metrics of many clients take in a broker (KIP-714).
package clients

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"github.com/moldau/moldau/bench/subject"
	"github.com/moldau/moldau/internal/loadgen"
)

const usage = `clients measures how much memory a broker needs for the metrics that clients push.

Each client has its own connection and pushes as much as a Java consumer does. /metrics is scraped
once per interval. The result is the peak resident memory above that with idle connections.

Usage:
  bench clients [flags]

Examples:
  go run ./bench clients
  go run ./bench clients -clients 5000 -o json
`

// addedMiBMax is the target for the memory that the clients' metrics add to the broker.
const addedMiBMax = 50

type options struct {
	*subject.Flags  // the flags of all benchmarks, such as -reps, -quick and -moldau (the binary)
	clients, pushes int
	interval        time.Duration
}

// Run runs the benchmark. It returns 0 on success, 1 on failure and 2 on a usage error.
func Run(args []string, stdout, stderr io.Writer) int {
	o := &options{Flags: subject.NewFlags("clients", usage, subject.OnlyMoldau,
		"short run: one repetition with an interval of 2 s")}
	o.IntVar(&o.clients, "clients", 1000, "number of clients")
	o.IntVar(&o.pushes, "pushes", 6, "number of pushes of each client")
	o.DurationVar(&o.interval, "interval", 10*time.Second, "time between the pushes of a client")
	isValid := func() bool { return o.clients >= 1 && o.pushes >= 1 && o.interval >= time.Second }
	const constraints = "-clients and -pushes must be at least 1, -interval at least 1s"
	if code, ok := o.ParseArgs(args, stdout, stderr, constraints, isValid); !ok {
		return code
	}
	if o.Quick {
		o.Reps = 1
		o.interval = min(o.interval, 2*time.Second)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	result, err := measure(ctx, o, stderr)
	return o.PrintResult(result, err, stdout, stderr)
}

func measure(ctx context.Context, o *options, progress io.Writer) (*subject.Metrics, error) {
	dir, err := os.MkdirTemp(o.Dir, "moldau-clients-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if o.Moldau == "" {
		if o.Moldau, err = subject.Build(filepath.Join(dir, "moldau"), ".", "./cmd/moldau"); err != nil {
			return nil, err
		}
	}
	var added, cpu []float64
	for rep := range o.Reps {
		fmt.Fprintf(progress, "repetition %d of %d\n", rep+1, o.Reps)
		cost, err := measureOnce(ctx, o, filepath.Join(dir, fmt.Sprint(rep)))
		if err != nil {
			return nil, err
		}
		added = append(added, float64(cost.bytes)/(1<<20))
		cpu = append(cpu, cost.cpu.Seconds()*1e3/float64(o.clients*o.pushes))
	}
	result := &subject.Metrics{}
	result.Add("series", float64(o.clients*seriesPerClient), "")
	result.AtMost(addedMiBMax, fmt.Sprintf("memory added by %d clients", o.clients), subject.Median(added), "MiB")
	result.Add("broker CPU per push, including the scrapes", subject.Median(cpu), "ms")
	return result, nil
}

type cost struct {
	bytes int64
	cpu   time.Duration
}

func measureOnce(ctx context.Context, o *options, dir string) (cost, error) {
	broker, err := subject.StartMoldau(o.Moldau, dir, "moldau.log.level=warn")
	if err != nil {
		return cost{}, err
	}
	defer broker.Stop()
	if err := broker.AwaitReady(ctx); err != nil {
		return cost{}, err
	}
	cluster := loadgen.Cluster{Address: broker.Address}
	if err := subscribe(ctx, cluster, o.interval); err != nil {
		return cost{}, err
	}
	conns := make([]*loadgen.Conn, o.clients)
	for i := range conns {
		if conns[i], err = cluster.Connect(ctx, broker.Address); err != nil {
			return cost{}, err
		}
		defer conns[i].Close()
	}
	idle, err := readCost(broker, broker.Memory)
	if err != nil {
		return cost{}, err
	}
	if err := pushAndScrape(ctx, o, broker, conns); err != nil {
		return cost{}, err
	}
	busy, err := readCost(broker, broker.MemoryPeak)
	return cost{bytes: busy.bytes - idle.bytes, cpu: busy.cpu - idle.cpu}, err
}

func readCost(broker *subject.Moldau, memory func() (int64, error)) (c cost, err error) {
	if c.bytes, err = memory(); err != nil {
		return c, err
	}
	c.cpu, err = broker.CPUTime()
	return c, err
}

func subscribe(ctx context.Context, cluster loadgen.Cluster, interval time.Duration) error {
	conn, err := cluster.Connect(ctx, cluster.Address)
	if err != nil {
		return err
	}
	defer conn.Close()
	resp, err := conn.Do(&kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeClientMetrics,
		ResourceName: "all",
		Configs: []kmsg.AlterConfigsRequestResourceConfig{
			{Name: "metrics", Value: new("*")},
			{Name: "interval.ms", Value: new(fmt.Sprint(interval.Milliseconds()))},
		},
	}}})
	if err != nil {
		return err
	}
	if code := resp.(*kmsg.AlterConfigsResponse).Resources[0].ErrorCode; code != 0 {
		return fmt.Errorf("create the subscription: error code %d", code)
	}
	return nil
}

// pushAndScrape spreads the clients over the interval. It fails if the broker does not hold all
// their series.
func pushAndScrape(ctx context.Context, o *options, broker *subject.Moldau, conns []*loadgen.Conn) error {
	compressor, err := kgo.DefaultCompressor(kgo.ZstdCompression())
	if err != nil {
		return err
	}
	payloads := make([][]byte, len(conns))
	for i := range payloads {
		if payloads[i], err = encodePayload(i, compressor); err != nil {
			return err
		}
	}
	clients, ctx := errgroup.WithContext(ctx)
	for i, conn := range conns {
		delay := o.interval * time.Duration(i) / time.Duration(len(conns))
		clients.Go(func() error { return runClient(ctx, conn, payloads[i], delay, o.pushes) })
	}
	const seriesMetric = "moldau_client_metrics_series"
	clients.Go(func() error {
		for range o.pushes {
			if err := sleep(ctx, o.interval); err != nil {
				return err
			}
			if _, err := broker.Metric(seriesMetric); err != nil {
				return err
			}
		}
		return nil
	})
	if err := clients.Wait(); err != nil {
		return err
	}
	held, err := broker.Metric(seriesMetric)
	if want := len(conns) * seriesPerClient; err == nil && int(held) != want {
		return fmt.Errorf("the broker holds %.0f of %d series", held, want)
	}
	return err
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
