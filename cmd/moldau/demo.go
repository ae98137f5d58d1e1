package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/node/broker"
	"github.com/moldau/moldau/internal/proto/config"
)

const (
	demoTopic      = "pageviews"
	demoPartitions = 4
	demoSeed       = 1
	demoTop        = 10 // number of pages in the table
)

// demo is the state of one `moldau demo` run.
type demo struct {
	*cli
	lines int
	dir   string
	once  bool

	busyPorts []string // default ports that were in use; set before the broker is ready
	produced  atomic.Int64
	counter   *counterProcess // the most recently started counter process
}

func newDemo(c *cli) *cobra.Command {
	d := &demo{cli: c}
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run a broker and an exactly-once page view counter",
		Long: `Start a broker, produce a web access log to it, and count the views per page with a
stream processing application in a separate process. Halfway through, that process
is killed with SIGKILL and restarted. The final counts are compared with a direct
count of the same log. The broker and the counter then keep running, so that you
can connect your own clients.`,
		Example: `  moldau demo
  moldau demo --lines 1000000 --dir ./demo-data`,
		Args: argsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if d.lines < 1 {
				return usagef("--lines must be at least 1")
			}
			return d.run(cmd.Context())
		},
	}
	cmd.Flags().IntVar(&d.lines, "lines", 300_000, "number of access log lines to generate")
	cmd.Flags().StringVar(&d.dir, "dir", "", "data directory (default: a temporary directory that is removed on exit)")
	cmd.Flags().BoolVar(&d.once, "once", false, "exit after counting instead of continuing to serve")
	cmd.AddCommand(newDemoCount(c))
	return cmd
}

func (d *demo) run(ctx context.Context) error {
	dir := d.dir
	if dir == "" {
		tmp, err := os.MkdirTemp("", "moldau-demo-")
		if err != nil {
			return err
		}
		defer func() { _ = os.RemoveAll(tmp) }() // best effort
		dir = tmp
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	serving, stop := context.WithCancel(context.WithoutCancel(ctx)) // the broker must outlive the counter
	defer stop()
	started := make(chan broker.Info, 1)
	ended := make(chan error, 1)
	go func() { // exits when serving is cancelled; awaited below
		err := d.serveDemo(serving, dir, func(b *broker.Broker) { started <- b.Info() })
		cancel(err)
		ended <- err
	}()
	select {
	case info := <-started:
		err := d.countAndVerify(ctx, info)
		if err == nil && !d.once {
			<-ctx.Done()
		}
		if d.counter != nil {
			d.counter.stop()
		}
		stop()
		return errors.Join(err, <-ended)
	case err := <-ended:
		return err
	}
}

// serveDemo runs the broker on the default ports, falling back to free ports if they are in use.
func (d *demo) serveDemo(ctx context.Context, dir string, ready func(*broker.Broker)) error {
	kafkaPort, httpPort := "9092", "9644"
	for {
		settings, err := config.Merge(nil, nil, []string{
			"log.dirs=" + dir, "listeners=PLAINTEXT://127.0.0.1:" + kafkaPort, "moldau.http.listener=127.0.0.1:" + httpPort,
			"group.initial.rebalance.delay.ms=0", // the counter is the only group member
		})
		if err != nil {
			return err
		}
		err = d.serve(ctx, settings, ready)
		port := &kafkaPort
		if err != nil && isHTTPListenerError(err) {
			port = &httpPort
		}
		if !isAddressInUse(err) || *port == "0" {
			return err
		}
		d.busyPorts = append(d.busyPorts, *port)
		*port = "0"
	}
}

// formatPortFallbacks reports which port the broker uses in place of each busy port.
func formatPortFallbacks(busyPorts []string, info broker.Info) string {
	var b strings.Builder
	for _, port := range busyPorts {
		address := info.Bootstrap
		if port == "9644" {
			address = info.HTTP
		}
		fmt.Fprintf(&b, "port %s is in use; using %s\n", port, address[strings.LastIndexByte(address, ':')+1:])
	}
	return b.String()
}

// countAndVerify produces and counts the log, verifies the counts, and prints how to connect.
func (d *demo) countAndVerify(ctx context.Context, info broker.Info) error {
	fmt.Fprint(d.stdout, formatPortFallbacks(d.busyPorts, info))
	fmt.Fprintf(d.stdout, "broker ready in %s at %s, data in %s\n", info.StartupTime.Round(100*time.Microsecond), info.Bootstrap, strings.Join(info.LogDirs, ","))
	fmt.Fprintf(d.stdout, "metrics at http://%s/metrics\n", info.HTTP)
	fmt.Fprintf(d.stdout, "writing a web access log (%s) to topic %s, and counting its views by page in another process\n\n", plural(int64(d.lines), "line"), demoTopic)
	d.bootstrap = []string{info.Bootstrap}
	begin := d.now()
	counts, err := d.countLive(ctx, info.Bootstrap)
	if err != nil {
		if ctx.Err() != nil {
			return nil // interrupted
		}
		return err
	}
	took := d.now().Sub(begin)
	want, err := countDirectly(d.lines)
	if err != nil {
		return err
	}
	if !maps.Equal(counts, want) {
		return fmt.Errorf("the counts differ: %d pages counted through the broker, %d counted directly", len(counts), len(want))
	}
	fmt.Fprintf(d.stdout, "\n%d views of %d pages in %s (%.0f per second), each counted exactly once: the results "+
		"match a direct count of the same log\n",
		d.lines, len(want), took.Round(time.Millisecond), float64(d.lines)/took.Seconds())
	if !d.once {
		fmt.Fprint(d.stdout, connectHelp(d.program, info.Bootstrap))
	}
	return nil
}

// connectHelp returns examples of reading the demo topics with common clients.
func connectHelp(program, bootstrap string) string {
	return fmt.Sprintf(`
The broker and the counter are still running; press Ctrl-C to stop. Watch the counts, or read the log with any Kafka client:

  counts   %[3]s consume %[4]s -b %[1]s --from -5 -f '%%k %%v{int}\n'
  moldau   %[3]s consume %[2]s -b %[1]s --from start --max 5
  kcat     kcat -C -b %[1]s -t %[2]s -o beginning -c 5
  Python   from kafka import KafkaConsumer                      # pip install kafka-python
           for m in KafkaConsumer("%[2]s", bootstrap_servers="%[1]s", auto_offset_reset="earliest"): print(m.key, m.value)
  Java     kafka-console-consumer.sh --bootstrap-server %[1]s --topic %[2]s --partition 0 --offset earliest --max-messages 5
  Go       cl, _ := kgo.NewClient(kgo.SeedBrokers("%[1]s"), kgo.ConsumeTopics("%[2]s"))   // github.com/twmb/franz-go/pkg/kgo
           cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) { fmt.Println(string(r.Key)) })
`, bootstrap, demoTopic, program, demoCounts)
}
