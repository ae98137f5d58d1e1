package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

const (
	demoApplication = "pageviews-counter"
	demoCounts      = "pageviews-counts"
)

// newDemoCount is the program that counts for the demo, as a user would write it. It is a process of its own, so that it can be killed.
func newDemoCount(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:     "count ADDRESS",
		Short:   "Count the page views of the demo until the standard input ends",
		Example: "  moldau demo count 127.0.0.1:9092",
		Args:    argsBetween(1, 1),
		Hidden:  true,
		RunE: func(cmd *cobra.Command, args []string) error {
			// An interrupt from the keyboard reaches this process too; the demo says when it is to end, so that the broker is still there.
			ctx, cancel := context.WithCancel(context.WithoutCancel(cmd.Context()))
			defer cancel()
			go func() { // ends with the demo, whatever that dies of
				_, _ = io.Copy(io.Discard, c.stdin)
				cancel()
			}()
			return countViews(ctx, args[0])
		},
	}
}

// countViews keeps the number of views of each page in demoCounts. What it remembers is in memory, and after a kill read again from the
// broker.
func countViews(ctx context.Context, address string) error {
	b := streams.NewBuilder()
	views := streams.Source(b, demoTopic, serde.String, serde.String)
	views.GroupByKey().Count(streams.Materialized("views")).ToStream().To(demoCounts)
	topology, err := b.Build()
	if err != nil {
		return err
	}
	app, err := streams.New(topology, streams.Config{ApplicationID: demoApplication, Brokers: []string{address}, InstanceID: "demo"})
	if err != nil {
		return err
	}
	return app.Run(ctx)
}

// counterProcess is the process that counts.
type counterProcess struct {
	command  *exec.Cmd
	stdin    io.Closer
	stderr   bytes.Buffer  // to be read once it has ended
	exited   chan struct{} // closed
	stopping atomic.Bool   // it is to end
}

// startCounter starts this program once more, as a counter.
func startCounter(address string) (*counterProcess, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	c := &counterProcess{command: exec.Command(self, "demo", "count", address), exited: make(chan struct{})}
	c.command.Stderr = &c.stderr
	if c.stdin, err = c.command.StdinPipe(); err != nil {
		return nil, err
	}
	if err := c.command.Start(); err != nil {
		return nil, fmt.Errorf("start the counter: %w", err)
	}
	go func() { // ends with the process
		_ = c.command.Wait() // how it went is in said
		close(c.exited)
	}()
	return c, nil
}

// kill is kill -9: the process has no say.
func (c *counterProcess) kill() {
	c.stopping.Store(true)
	_ = c.command.Process.Kill() // one that has gone has ended
	<-c.exited
}

// stop lets the counter commit and leave its group.
func (c *counterProcess) stop() {
	c.stopping.Store(true)
	_ = c.stdin.Close() // one that has gone reads nothing
	select {
	case <-c.exited:
	case <-time.After(5 * time.Second):
		c.kill()
	}
}

// watch tells fail if the counter ends and nobody wanted it to.
func (c *counterProcess) watch(fail func(error)) {
	<-c.exited
	if !c.stopping.Load() {
		fail(fmt.Errorf("the process that counts has ended: %v\n%s", c.command.ProcessState, bytes.TrimSpace(c.stderr.Bytes())))
	}
}

// countsReader is what the counter has committed, as any reader of demoCounts sees it.
type countsReader struct {
	client *kgo.Client
	views  map[string]int
	total  int
}

func newCountsReader(address string) (*countsReader, error) {
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.ConsumeTopics(demoCounts), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchMaxWait(100*time.Millisecond))
	return &countsReader{client: client, views: make(map[string]int)}, err
}

// poll waits for more counts.
func (t *countsReader) poll(ctx context.Context) error {
	fetches := t.client.PollFetches(ctx)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if errs := fetches.Errors(); len(errs) > 0 {
		return fmt.Errorf("read %s: %w", demoCounts, errs[0].Err)
	}
	fetches.EachRecord(func(r *kgo.Record) {
		n := int(binary.BigEndian.Uint64(r.Value))
		t.total += n - t.views[string(r.Key)]
		t.views[string(r.Key)] = n
	})
	return nil
}

// countLive has the log produced and counted at the same time, and prints the table while that goes on. Half way it kills the counter and
// starts it again.
func (d *demo) countLive(ctx context.Context, address string) (map[string]int, error) {
	if err := d.recreateTopics(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	start := func() (err error) {
		if d.counter, err = startCounter(address); err == nil {
			go d.counter.watch(cancel) // ends with the process
		}
		return err
	}
	if err := start(); err != nil {
		return nil, err
	}
	counts, err := newCountsReader(address)
	if err != nil {
		return nil, err
	}
	defer counts.client.Close()
	killed, produced := make(chan struct{}), make(chan error, 1)
	go func() { // ends when everything is acknowledged, or with ctx
		err := d.produceLog(ctx, address, killed)
		if err != nil {
			cancel(err)
		}
		produced <- err
	}()
	board := newScoreboard(d)
	for beforeKill := true; counts.total < d.lines; board.show(counts, false) {
		if beforeKill && counts.total >= d.lines/2 {
			beforeKill = false
			d.counter.kill()
			if err := start(); err != nil {
				return nil, err
			}
			close(killed)
			board.logf("after %d views the counter was killed (kill -9), and started again", counts.total)
		}
		if err := counts.poll(ctx); err != nil {
			return nil, err
		}
	}
	if err := <-produced; err != nil { // the last records may be counted before their acknowledgement is here
		return nil, err
	}
	board.show(counts, true)
	return counts.views, nil
}
