// Package demo implements `moldau demo`: it starts a broker, produces a generated web access log
// and counts the views per page with a streams application.
//
// The application runs in a child process, `moldau demo count`, which the demo kills halfway
// through and restarts. The committed counts must still equal a direct count of the same log, which
// demonstrates exactly-once processing. This is the only part of the binary that imports examples.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/moldau/moldau/internal/node/broker"
	"github.com/moldau/moldau/internal/proto/config"
)

// Topic is the topic that holds the access log.
const Topic = "pageviews"

const (
	partitionCount = 4
	logSeed        = 1
	topPages       = 10 // number of pages in the table
)

// Options configures a demo run.
type Options struct {
	Lines   int    // number of access log lines to generate
	Dir     string // data directory; empty for a temporary one
	Once    bool   // return after counting instead of continuing to serve
	Program string // how to invoke moldau, for suggested commands
	Stdout  io.Writer

	// Serve runs a broker until ctx is done and calls ready once it accepts connections.
	Serve func(ctx context.Context, settings *config.Settings, ready func(*broker.Broker)) error
	// Ready is called before the first record is produced.
	Ready func(broker.Info)
}

// demo is the state of one run.
type demo struct {
	Options

	busyPorts []string // default ports that were in use; set before the broker is ready
	produced  atomic.Int64
	counter   *counterProcess // the most recently started counter process
}

// Run runs the demo. Unless o.Once is set, it then keeps serving until ctx is done.
func Run(ctx context.Context, o Options) error {
	d := &demo{Options: o}
	dir := d.Dir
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
		if err == nil && !d.Once {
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
		err = d.Serve(ctx, settings, ready)
		port := &kafkaPort
		if err != nil && strings.Contains(err.Error(), "moldau.http.listener") {
			port = &httpPort
		}
		if !errors.Is(err, syscall.EADDRINUSE) || *port == "0" {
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
	fmt.Fprint(d.Stdout, formatPortFallbacks(d.busyPorts, info))
	d.Ready(info)
	begin := time.Now()
	counts, err := d.countLive(ctx, info.Bootstrap)
	if err != nil {
		if ctx.Err() != nil {
			return nil // interrupted
		}
		return err
	}
	took := time.Since(begin)
	want, err := countDirectly(d.Lines)
	if err != nil {
		return err
	}
	if !maps.Equal(counts, want) {
		return fmt.Errorf("the counts differ: %d pages counted through the broker, %d counted directly", len(counts), len(want))
	}
	fmt.Fprintf(d.Stdout, "\n%d views of %d pages in %s (%.0f per second), each counted exactly once: the results "+
		"match a direct count of the same log\n",
		d.Lines, len(want), took.Round(time.Millisecond), float64(d.Lines)/took.Seconds())
	if !d.Once {
		fmt.Fprint(d.Stdout, ConnectHelp(d.Program, info.Bootstrap))
	}
	return nil
}

// ConnectHelp returns examples of reading the demo topics with common clients.
func ConnectHelp(program, bootstrap string) string {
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
`, bootstrap, Topic, program, countsTopic)
}
