package streams

import (
	"context"
	"iter"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// largeValues returns five values, each large enough to need its own batch.
func largeValues(string) iter.Seq[string] {
	return slices.Values(slices.Repeat([]string{strings.Repeat("x", 600<<10)}, 5))
}

// TestRejectedBatch checks that when a broker rejects the first of several batches, the others are
// discarded too. The next transaction must not contain them or be rejected because of them.
func TestRejectedBatch(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	FlatMapValues(stringSource(b, "in"), largeValues).To("out")
	s := newTestApp(t, b, 1, "in", "out")
	s.send("in", 0, parseRecord("a=x@1"))
	rollbacks, rejected := 0, false
	s.config.Logger = logtest.To(func(_ string, err error) {
		if err != nil {
			rollbacks++
		}
	})
	s.restart()
	s.cluster.Fail = func(request string, _ bool) error {
		if request != "Produce" || rejected {
			return nil
		}
		rejected = true
		return cluster.ErrorFor(errcode.TransactionAbortable, "append")
	}
	s.processAll()
	if out := s.read("out"); len(out) != 5 || rollbacks != 1 {
		t.Errorf("got %d output records after %d rollbacks, want 5 after 1", len(out), rollbacks)
	}
}

// TestFailureAbortsTransaction checks that an application that stops with an error aborts its
// transaction, so that consumers need not wait for the transaction timeout.
func TestFailureAbortsTransaction(t *testing.T) {
	t.Parallel()
	written := make(chan struct{}, 10)
	b := NewBuilder()
	var sendNext func() // so that the order of the tasks does not matter
	FlatMapValues(stringSource(b, "in").Peek(func(string, string) { sendNext() }), largeValues).To("out")
	stringSource(b, "then").Peek(func(string, string) {
		<-written
		panic("enough")
	})
	s := newTestApp(t, b, 1, "in", "then", "out")
	s.send("in", 0, parseRecord("a=x@1"))
	sendNext = sync.OnceFunc(func() { s.send("then", 0, parseRecord("a=x@1")) })
	s.cluster.Fail = func(request string, done bool) error {
		if request == "Produce" && done {
			written <- struct{}{}
		}
		return nil
	}
	if err := s.app.RunUntilIdle(s.now); err == nil {
		t.Fatal("application did not fail")
	}
	out, err := s.cluster.Bounds(t.Context(), []moldau.TopicPartition{{Topic: "out"}})
	if err != nil || out[0].HighWatermark == 0 || out[0].LastStable != out[0].HighWatermark {
		t.Errorf("output has high watermark %d and last stable offset %d (%v), want them equal and positive",
			out[0].HighWatermark, out[0].LastStable, err)
	}
}

// timeoutLimitCluster rejects transaction timeouts above 15 minutes and records the requested one.
type timeoutLimitCluster struct {
	*memory.Cluster
	requested time.Duration
}

func (c *timeoutLimitCluster) InitProducer(
	ctx context.Context, id string, timeout time.Duration,
) (cluster.Identity, error) {
	c.requested = timeout
	if timeout > 15*time.Minute {
		return cluster.Identity{}, cluster.ErrorFor(errcode.InvalidTransactionTimeout, "get a producer id")
	}
	return c.Cluster.InitProducer(ctx, id, timeout)
}

// TestTransactionTimeoutExceedsCommitInterval checks that the transaction timeout is slightly
// longer than the commit interval. If the brokers reject it, the error must name the setting to
// change.
func TestTransactionTimeoutExceedsCommitInterval(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	stringSource(b, "in").To("out")
	s := newTestApp(t, b, 1, "in", "out")
	c := &timeoutLimitCluster{Cluster: s.cluster}
	for _, interval := range []time.Duration{100 * time.Millisecond, time.Minute, time.Hour} {
		s.config.CommitInterval = interval
		s.app = taskrunner.New(c, s.plan, s.config)
		if err := s.app.StartManual(t.Context()); err != nil {
			t.Fatal(err)
		}
		err := s.app.RunUntilIdle(s.now)
		if interval < time.Hour &&
			(err != nil || c.requested < interval+5*time.Second || c.requested > interval+time.Minute) {
			t.Errorf("with a commit every %v transactions time out after %v (%v)", interval, c.requested, err)
		}
		if interval == time.Hour && (err == nil || !strings.Contains(err.Error(), "CommitInterval")) {
			t.Errorf("commit interval %v exceeds the brokers' limit: got error %v", interval, err)
		}
	}
}

// TestSlowFunctions checks that slow user functions do not delay commits, however large the
// backlog.
func TestSlowFunctions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := NewBuilder()
		stringSource(b, "in").Peek(func(string, string) { <-time.After(time.Second) }).To("out")
		s := newTestApp(t, b, 1, "in", "out")
		s.config.CommitInterval = 0
		s.restart()
		for range 20 {
			s.send("in", 0, parseRecord("a=x@1"))
		}
		commits := 0
		s.cluster.Fail = func(request string, done bool) error {
			if request == "EndTxn" && done {
				commits++
			}
			return nil
		}
		s.processAll()
		if commits < 10 {
			t.Errorf("20 records of one second each took only %d commits", commits)
		}
	})
}

// TestSmallBatches checks that batches shrink to fit a topic's size limit. A single oversized
// record stops the application with an error that names the config to change.
func TestSmallBatches(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	stringSource(b, "in").To("out")
	s := newTestApp(t, b, 1, "in", "out")
	s.restartWith(rejectingCluster{s.cluster})
	for range 5 {
		s.send("in", 0, record.Record{Key: []byte("k"), Value: make([]byte, 6<<10)})
	}
	s.processAll()
	if out := s.read("out"); len(out) != 5 {
		t.Errorf("got %d output records, want 5", len(out))
	}
	s.send("in", 0, record.Record{Key: []byte("k"), Value: make([]byte, 20<<10)})
	if err := s.app.RunUntilIdle(s.now); err == nil || !strings.Contains(err.Error(), "max.message.bytes") {
		t.Errorf("a record that is too large: %v", err)
	}
}
