package demo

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

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

const (
	applicationID = "pageviews-counter"
	countsTopic   = "pageviews-counts"
)

// CountViews writes the view count of each page to countsTopic. Its state store is in memory and is
// restored from the changelog after a crash.
func CountViews(ctx context.Context, address string) error {
	b := streams.NewBuilder()
	views := streams.Source(b, Topic, serde.String, serde.String)
	views.GroupByKey().Count(streams.Materialized("views")).ToStream().To(countsTopic)
	topology, err := b.Build()
	if err != nil {
		return err
	}
	app, err := streams.New(topology, streams.Config{ApplicationID: applicationID, Brokers: []string{address}, InstanceID: "demo"})
	if err != nil {
		return err
	}
	return app.Run(ctx)
}

// counterProcess is the child process that runs CountViews.
type counterProcess struct {
	command  *exec.Cmd
	stdin    io.Closer
	stderr   bytes.Buffer  // read only after exited is closed
	exited   chan struct{} // closed when the process exits
	stopping atomic.Bool   // the exit is expected
}

// startCounter runs `moldau demo count` as a child process.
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
	go func() { // exits with the process
		_ = c.command.Wait() // watch reports an unexpected exit
		close(c.exited)
	}()
	return c, nil
}

// kill sends SIGKILL and waits for the process to exit.
func (c *counterProcess) kill() {
	c.stopping.Store(true)
	_ = c.command.Process.Kill() // the process may have exited already
	<-c.exited
}

// stop lets the counter commit and leave its group, and kills it after five seconds.
func (c *counterProcess) stop() {
	c.stopping.Store(true)
	_ = c.stdin.Close() // the process may have exited already
	select {
	case <-c.exited:
	case <-time.After(5 * time.Second):
		c.kill()
	}
}

// watch waits for the process to exit and calls fail if the exit was unexpected.
func (c *counterProcess) watch(fail func(error)) {
	<-c.exited
	if !c.stopping.Load() {
		fail(fmt.Errorf("the counter process exited unexpectedly: %v\n%s", c.command.ProcessState, bytes.TrimSpace(c.stderr.Bytes())))
	}
}

// countsReader consumes the committed counts from countsTopic.
type countsReader struct {
	client *kgo.Client
	views  map[string]int
	total  int
}

func newCountsReader(address string) (*countsReader, error) {
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.ConsumeTopics(countsTopic), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchMaxWait(100*time.Millisecond))
	return &countsReader{client: client, views: make(map[string]int)}, err
}

// poll waits for more counts and applies them.
func (t *countsReader) poll(ctx context.Context) error {
	fetches := t.client.PollFetches(ctx)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if errs := fetches.Errors(); len(errs) > 0 {
		return fmt.Errorf("read %s: %w", countsTopic, errs[0].Err)
	}
	fetches.EachRecord(func(r *kgo.Record) {
		n := int(binary.BigEndian.Uint64(r.Value))
		t.total += n - t.views[string(r.Key)]
		t.views[string(r.Key)] = n
	})
	return nil
}

// countLive produces and counts the log concurrently while showing the scoreboard. Halfway through,
// it kills and restarts the counter.
func (d *demo) countLive(ctx context.Context, address string) (map[string]int, error) {
	if err := d.recreateTopics(ctx, address); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	start := func() (err error) {
		if d.counter, err = startCounter(address); err == nil {
			go d.counter.watch(cancel) // exits with the process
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
	go func() { // exits when all records are acknowledged or ctx is done
		err := d.produceLog(ctx, address, killed)
		if err != nil {
			cancel(err)
		}
		produced <- err
	}()
	board := newScoreboard(d)
	for beforeKill := true; counts.total < d.Lines; board.show(counts, false) {
		if beforeKill && counts.total >= d.Lines/2 {
			beforeKill = false
			d.counter.kill()
			if err := start(); err != nil {
				return nil, err
			}
			close(killed)
			board.logf("the counter was killed (kill -9) after %d views and restarted", counts.total)
		}
		if err := counts.poll(ctx); err != nil {
			return nil, err
		}
	}
	if err := <-produced; err != nil { // the last records can be counted before they are acknowledged
		return nil, err
	}
	board.show(counts, true)
	return counts.views, nil
}
