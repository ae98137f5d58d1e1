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
	demoTop        = 10 // pages that the table shows
)

// demo is one run of the demonstration.
type demo struct {
	*cli
	lines int
	dir   string
	once  bool

	busyPorts []string // usual ports that somebody else has; set before the broker is ready
	produced  atomic.Int64
	counter   *counterProcess // the process that counts, or the last one that did
}

// newDemo shows a broker and the library for streams at work.
func newDemo(c *cli) *cobra.Command {
	d := &demo{cli: c}
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run a broker and count page views through it, exactly once",
		Long: `Start a broker, write a web access log to it through the real protocol, and count the
views of each page while they arrive, in another process, with the library for streams.
Half way that process is killed (kill -9) and started again. In the end its counts are
compared with a plain count over the same log. Broker and counter then go on, for clients
of your own.`,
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
	cmd.Flags().IntVar(&d.lines, "lines", 300_000, "lines of the access log")
	cmd.Flags().StringVar(&d.dir, "dir", "", "where to keep the data; a temporary directory, removed at the end, where it is not given")
	cmd.Flags().BoolVar(&d.once, "once", false, "stop after the count instead of serving on")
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
		defer func() { _ = os.RemoveAll(tmp) }() // a temporary directory
		dir = tmp
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	serving, stop := context.WithCancel(context.WithoutCancel(ctx)) // the counter leaves before the broker does
	defer stop()
	started := make(chan broker.Info, 1)
	ended := make(chan error, 1)
	go func() { // ends with serving; run waits for it below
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

// serveDemo runs the broker on its usual ports, or on free ones where those are taken.
func (d *demo) serveDemo(ctx context.Context, dir string, ready func(*broker.Broker)) error {
	kafkaPort, httpPort := "9092", "9644"
	for {
		settings, err := config.Merge(nil, nil, []string{
			"log.dirs=" + dir, "listeners=PLAINTEXT://127.0.0.1:" + kafkaPort, "moldau.http.listener=127.0.0.1:" + httpPort,
			"group.initial.rebalance.delay.ms=0", // one counter comes, and nobody is to be waited for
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

// formatPortFallbacks tells which ports the broker has for those that are taken.
func formatPortFallbacks(busyPorts []string, info broker.Info) string {
	var b strings.Builder
	for _, port := range busyPorts {
		address := info.Bootstrap
		if port == "9644" {
			address = info.HTTP
		}
		fmt.Fprintf(&b, "%s is taken; using %s\n", port, address[strings.LastIndexByte(address, ':')+1:])
	}
	return b.String()
}

// countAndVerify fills the topic, counts along, compares, and tells how to connect.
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
		return fmt.Errorf("the counts differ: %d pages through the broker, %d in the plain count", len(counts), len(want))
	}
	fmt.Fprintf(d.stdout, "\n%d views of %d pages in %s (%.0f a second), and each counted once: the counts equal a plain count over the same log\n",
		d.lines, len(want), took.Round(time.Millisecond), float64(d.lines)/took.Seconds())
	if !d.once {
		fmt.Fprint(d.stdout, connectHelp(d.program, info.Bootstrap))
	}
	return nil
}

// connectHelp shows how to read the topic with clients that people have.
func connectHelp(program, bootstrap string) string {
	return fmt.Sprintf(`
Broker and counter go on; stop them with Ctrl-C. Watch the counts, or read the log with any Kafka client:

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
