package streams

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// liveApp is an instance that runs on its own goroutines, in a synctest bubble, with the default
// commit interval. It is also the instance's cluster, and rejects transactions that have timed out.
type liveApp struct {
	*memory.Cluster
	instance *taskrunner.Instance
	stop     func() error // cancels Run and returns its result

	mu       sync.Mutex
	logged   string
	timeout  time.Duration
	openedAt time.Time // of the open transaction
	commits  []time.Time
}

func (ta *testApp) runLive() *liveApp {
	ta.kill()
	a, config := &liveApp{Cluster: ta.cluster}, ta.config
	config.Workers = 1
	config.SessionTimeout = 10 * time.Second
	config.CommitInterval = 100 * time.Millisecond
	config.Logger = logtest.To(func(msg string, err error) {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.logged += fmt.Sprintln(msg, err)
	})
	a.instance = taskrunner.New(a, ta.plan, config)
	ctx, cancel := context.WithCancel(ta.t.Context())
	result := make(chan error, 1)
	go func() { result <- a.instance.Run(ctx) }()
	a.stop = func() error {
		cancel()
		return <-result
	}
	return a
}

func (a *liveApp) log() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.logged
}

// longestCommitGap returns the longest time between two commits.
func (a *liveApp) longestCommitGap() (longest time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i := 1; i < len(a.commits); i++ {
		longest = max(longest, a.commits[i].Sub(a.commits[i-1]))
	}
	return longest
}

func (a *liveApp) Fetch(ctx context.Context, from []cluster.Position, wait time.Duration) ([]cluster.Fetched, error) {
	time.Sleep(min(wait, 20*time.Millisecond)) // the memory cluster does not long-poll
	return a.Cluster.Fetch(ctx, from, wait)
}

func (a *liveApp) InitProducer(ctx context.Context, id string, timeout time.Duration) (cluster.Identity, error) {
	a.mu.Lock()
	a.timeout, a.openedAt = timeout, time.Time{}
	a.mu.Unlock()
	return a.Cluster.InitProducer(ctx, id, timeout)
}

func (a *liveApp) Produce(ctx context.Context, id string, batches []cluster.Batch) ([]cluster.Appended, error) {
	a.mu.Lock()
	if a.openedAt.IsZero() {
		a.openedAt = time.Now()
	}
	a.mu.Unlock()
	return a.Cluster.Produce(ctx, id, batches)
}

func (a *liveApp) EndTransaction(ctx context.Context, t cluster.Transaction, commit bool) (cluster.Identity, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if commit && !a.openedAt.IsZero() && time.Since(a.openedAt) > a.timeout {
		return cluster.Identity{}, cluster.ErrorFor(errcode.InvalidProducerEpoch, "commit")
	}
	a.openedAt = (time.Time{})
	if commit {
		a.commits = append(a.commits, time.Now())
	}
	return a.Cluster.EndTransaction(ctx, t, commit)
}

// slowFrom returns an identity function that takes d for the values from first on.
func slowFrom(first int, d time.Duration, calls *atomic.Int64) func(string) string {
	return func(v string) string {
		if n, _ := strconv.Atoi(v); n >= first {
			calls.Add(1)
			time.Sleep(d)
		}
		return v
	}
}

func TestCommitsStayOnTimeWhenFunctionTurnsSlow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		b := NewBuilder()
		MapValues(stringSource(b, "in"), slowFrom(1100, 100*time.Millisecond, &calls)).To("out")
		s := newTestApp(t, b, 4, "in", "out")
		for p := range int32(4) {
			s.numbered("in", p, 1500, 1)
		}
		a := s.runLive()
		time.Sleep(30 * time.Second)
		begun := time.Now()
		if err := a.stop(); err != nil || time.Since(begun) > time.Second {
			t.Errorf("Run returned %v after %v", err, time.Since(begun))
		}
		gap, n := a.longestCommitGap(), len(s.read("out"))
		if gap > 300*time.Millisecond || calls.Load() < 250 || n != 4*1100+int(calls.Load()) {
			t.Errorf("%d slow calls and %d results, with commits up to %v apart", calls.Load(), n, gap)
		}
	})
}

// TestSlowFunctionDownstreamOfTable has 40 seconds of calls that would all run in one commit.
func TestSlowFunctionDownstreamOfTable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		b := NewBuilder()
		MapValues(stringSource(b, "in").ToTable(Materialized("rows")).ToStream(),
			slowFrom(0, 100*time.Millisecond, &calls)).To("out")
		s := newTestApp(t, b, 1, "in", "out")
		s.numbered("in", 0, 400, 400)
		a := s.runLive()
		time.Sleep(time.Minute)
		err := a.stop()
		if err != nil || !slices.Equal(s.values("out"), sequence(400)) ||
			a.longestCommitGap() > 2*time.Second || !strings.Contains(a.log(), "too slow") {
			t.Errorf("Run returned %v with %d results and commits up to %v apart; log:\n%s",
				err, len(s.read("out")), a.longestCommitGap(), a.log())
		}
	})
}

func TestCallLongerThanTransactionTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		b := NewBuilder()
		slow := MapValues(stringSource(b, "in"), slowFrom(99, 5*time.Second, &calls))
		// full batches open the transaction
		MapValues(slow, func(string) string { return strings.Repeat("x", 4096) }).To("out")
		s := newTestApp(t, b, 1, "in", "out")
		s.numbered("in", 0, 100, 1)
		s.config.TransactionTimeout = 3 * time.Second
		a := s.runLive()
		time.Sleep(time.Minute)
		err := a.stop()
		if err != nil || len(s.read("out")) != 100 || calls.Load() != 2 ||
			!strings.Contains(a.log(), "the transaction timed out after 5") {
			t.Errorf("Run returned %v with %d results after %d slow calls; log:\n%s",
				err, len(s.read("out")), calls.Load(), a.log())
		}
	})
}

func TestStuckFunction(t *testing.T) {
	t.Parallel()
	for _, ending := range []string{"returns", "obeys its context", "never returns"} {
		for _, async := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				release := make(chan struct{})
				defer close(release)
				f := func(ctx context.Context, _, v string) (string, error) {
					if ending != "obeys its context" {
						ctx = context.Background()
					}
					if v == "2" {
						select {
						case <-release:
						case <-ctx.Done():
						}
					}
					return v, ctx.Err()
				}
				b := NewBuilder()
				if async {
					AsyncMapValues(stringSource(b, "in"), 4, f).To("out")
				} else {
					TryMapValues(stringSource(b, "in"), f).To("out")
				}
				s := newTestApp(t, b, 2, "in", "out")
				s.config.OnFailure = adaptFailureHandler(func(f Failure) FailureAction {
					t.Errorf("OnFailure was called: %v", f)
					return Continue()
				})
				s.numbered("in", 1, 5, 5)
				a := s.runLive()
				time.Sleep(15 * time.Second)
				stuck := fmt.Sprint(a.instance.Status().Stuck)
				if stuck != "[0_1]" || !strings.Contains(a.log(), "task is stuck task=0_1 at=offset 2 of in-1") {
					t.Errorf("stuck tasks: %s; log:\n%s", stuck, a.log())
				}
				if ending == "returns" {
					release <- struct{}{}
					time.Sleep(5 * time.Second)
					if len(a.instance.Status().Stuck) > 0 || len(s.read("out")) != 5 {
						t.Errorf("the task has not recovered; log:\n%s", a.log())
					}
				}
				begun := time.Now()
				err := a.stop()
				abandoned := err != nil && strings.Contains(err.Error(), "offset 2 of in-1")
				if abandoned != (ending == "never returns") || (!abandoned && err != nil) ||
					time.Since(begun) > 12*time.Second {
					t.Errorf("a function that %s: Run returned %v after %v", ending, err, time.Since(begun))
				}
			})
		}
	}
}

// failingProcessor forwards each record and then returns the result of check.
type failingProcessor struct{ check func(string) error }

func (p failingProcessor) Process(c *ProcessorContext[string, string], r Record[string, string]) error {
	c.Forward(r)
	return p.check(r.Value)
}

// retrySites lists the places where a failure can be retried. Each returns a stream that calls
// check for the values of topic "in".
var retrySites = map[string]func(b *Builder, counted func(Stream[string, string]) Stream[string, string], check func(string) error) Stream[string, string]{
	"TryMapValues": func(
		b *Builder,
		counted func(Stream[string, string]) Stream[string, string],
		check func(string) error,
	) Stream[string, string] {
		return TryMapValues(counted(stringSource(b, "in")), func(_ context.Context, _, v string) (string, error) {
			return v, check(v)
		})
	},
	"AsyncMapValues": func(
		b *Builder,
		counted func(Stream[string, string]) Stream[string, string],
		check func(string) error,
	) Stream[string, string] {
		return AsyncMapValues(counted(stringSource(b, "in")), 4, func(_ context.Context, _, v string) (string, error) {
			return v, check(v)
		})
	},
	"processor": func(
		b *Builder,
		counted func(Stream[string, string]) Stream[string, string],
		check func(string) error,
	) Stream[string, string] {
		return ProcessValues(counted(stringSource(b, "in")), func() Processor[string, string, string, string] {
			return failingProcessor{check}
		})
	},
	"source serde": func(
		b *Builder,
		counted func(Stream[string, string]) Stream[string, string],
		check func(string) error,
	) Stream[string, string] {
		return counted(Source(b, "in", serde.String, serde.Of(serde.String.Append, func(b []byte) (string, error) {
			return string(b), check(string(b))
		})))
	},
	"sink serde": func(
		b *Builder,
		counted func(Stream[string, string]) Stream[string, string],
		check func(string) error,
	) Stream[string, string] {
		return counted(stringSource(b, "in")).WithKeySerde(serde.String).WithValueSerde(checkingSerde(check))
	},
	"store serde": func(
		b *Builder,
		counted func(Stream[string, string]) Stream[string, string],
		check func(string) error,
	) Stream[string, string] {
		in := counted(stringSource(b, "in"))
		in.WithKeySerde(serde.String).WithValueSerde(checkingSerde(check)).ToTable(Materialized("rows"))
		return in
	},
}

func checkingSerde(check func(string) error) serde.Serde[string] {
	return serde.Of(func(dst []byte, v string) ([]byte, error) { return append(dst, v...), check(v) },
		serde.String.Decode)
}

// TestRetry lets one record fail during a short or a long outage. Every record must be counted once,
// and the other task must go on during the long outage.
func TestRetry(t *testing.T) {
	t.Parallel()
	for name, site := range retrySites {
		for _, outage := range []time.Duration{time.Second, time.Minute} {
			for _, cause := range []error{errors.New("unavailable"), serde.ErrTemporary} {
				synctest.Test(t, func(t *testing.T) {
					b, until := NewBuilder(), time.Now().Add(outage)
					var calls atomic.Int64
					site(b, func(in Stream[string, string]) Stream[string, string] {
						in.GroupByKey().Reduce(func(a, b string) string { return a + b }).ToStream().To("joined")
						return in
					}, func(v string) error {
						if v != "3" || !time.Now().Before(until) {
							return nil
						}
						calls.Add(1)
						return cause
					}).To("out")
					s, attempts := newTestApp(t, b, 2, "in", "out", "joined"), atomic.Int64{}
					s.config.OnFailure = adaptFailureHandler(func(f Failure) FailureAction {
						n := attempts.Add(1)
						if int64(f.Attempt) != n || f.Offset != 3 || !errors.Is(f.Err, cause) ||
							errors.Is(cause, serde.ErrTemporary) {
							t.Errorf("%s: call %d of OnFailure is for attempt %d: %v", name, n, f.Attempt, f)
						}
						return Retry()
					})
					s.numbered("in", 0, 6, 6)
					a := s.runLive()
					time.Sleep(outage / 2)
					s.send("in", 1, parseRecord("other=x@1"))
					time.Sleep(outage / 3)
					if outage == time.Minute && !slices.Contains(s.values("out"), "x") {
						t.Errorf("%s: the other task is blocked", name)
					}
					time.Sleep(30 * time.Second)
					got := fmt.Sprint(a.stop(), slices.Sorted(slices.Values(s.values("out"))),
						latestValues(s.read("joined")))
					if got != "<nil> [0 1 2 3 4 5 x] map[k0:0 k1:1 k2:2 k3:3 k4:4 k5:5 other:x]" ||
						calls.Load() < 2 || calls.Load() > 50 {
						t.Errorf("%s, %v of %v: %s after %d failed calls; log:\n%s",
							name, outage, cause, got, calls.Load(), a.log())
					}
				})
			}
		}
	}
}

func TestRetriesAndTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := NewBuilder()
		upstream := 0
		calls := 0
		stringSource(b,
			"in").Peek(func(string, string) { upstream++ }).TryForEach(func(ctx context.Context, _, _ string) error {
			calls++
			<-ctx.Done()
			return ctx.Err()
		}, Retries(2), Timeout(time.Second))
		s := newTestApp(t, b, 1, "in")
		s.numbered("in", 0, 1, 1)
		err := s.app.RunUntilIdle(s.now)
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "offset 0 of in-0") ||
			upstream != 1 || calls != 3 {
			t.Errorf("%d upstream calls, %d attempts, error %v", upstream, calls, err)
		}
	})
}

// TestFunctionReturnsCanceled checks that a cancellation of the user's own is not mistaken for a
// clean shutdown.
func TestFunctionReturnsCanceled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := NewBuilder()
		stringSource(b, "in").TryForEach(func(context.Context, string, string) error { return context.Canceled })
		s := newTestApp(t, b, 1, "in")
		s.numbered("in", 0, 1, 1)
		a := s.runLive()
		time.Sleep(time.Second)
		if !errors.Is(a.stop(), context.Canceled) {
			t.Error("Run did not return the failure")
		}
	})
}
