package streams

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/state"
)

// deposedLeader is a view of a cluster in which reads of one partition can reach a former leader,
// which serves the log that it had when it was isolated.
type deposedLeader struct {
	cluster.Cluster
	log         cluster.Bounds
	inUse       atomic.Bool // the client takes the former leader for the current one
	nextLookup  atomic.Bool // the value of inUse after the next metadata request
	beforeFetch func()      // may be nil
}

// deposeLeader elects a new leader for partition 0 of a topic, without losing records.
func (ta *testApp) deposeLeader(topic string) *deposedLeader {
	ta.t.Helper()
	p := moldau.TopicPartition{Topic: topic}
	bounds, err := ta.cluster.Bounds(ta.t.Context(), []moldau.TopicPartition{p})
	if err == nil {
		err = ta.cluster.Truncate(p, bounds[0].HighWatermark)
	}
	if err != nil {
		ta.t.Fatal(err)
	}
	return &deposedLeader{Cluster: ta.client, log: bounds[0]}
}

func (l *deposedLeader) Partitions(ctx context.Context, topics []string) (map[string]int32, error) {
	if slices.Contains(topics, l.log.Topic) {
		l.inUse.Store(l.nextLookup.Load())
	}
	return l.Cluster.Partitions(ctx, topics)
}

func (l *deposedLeader) Bounds(ctx context.Context, partitions []moldau.TopicPartition) ([]cluster.Bounds, error) {
	all, err := l.Cluster.Bounds(ctx, partitions)
	for i := range all {
		if all[i].TopicPartition == l.log.TopicPartition && l.inUse.Load() {
			all[i] = l.log
		}
	}
	return all, err
}

func (l *deposedLeader) UpdateBounds(ctx context.Context, known []cluster.Bounds) ([]cluster.Bounds, error) {
	return l.Bounds(ctx, cluster.PartitionsOf(known))
}

func (l *deposedLeader) Fetch(
	ctx context.Context, from []cluster.Position, wait time.Duration,
) ([]cluster.Fetched, error) {
	if l.beforeFetch != nil {
		l.beforeFetch()
	}
	all, err := l.Cluster.Fetch(ctx, from, wait)
	for i := range all {
		f := &all[i]
		if f.TopicPartition != l.log.TopicPartition || !l.inUse.Load() {
			continue
		}
		rest := f.Records
		f.Records, f.LastStable = nil, l.log.LastStable
		if from[i].Epoch > l.log.LeaderEpoch || from[i].Offset > l.log.HighWatermark {
			f.Code, rest = errcode.OffsetOutOfRange, nil
		}
		for len(rest) > 0 {
			var b record.Batch
			if b, rest, err = record.Split(rest); err != nil {
				return nil, err
			}
			if b.LastOffset() < f.LastStable {
				f.Records = append(f.Records, b...)
			}
		}
	}
	return all, err
}

// restartAt starts an instance that finds only the deposed leader until the returned function is
// called.
func (ta *testApp) restartAt(old *deposedLeader) (reconnect func()) {
	ta.t.Helper()
	old.inUse.Store(true)
	old.nextLookup.Store(true)
	ta.client = old
	ta.restart()
	return func() {
		old.inUse.Store(false)
		old.nextLookup.Store(false)
		<-time.After(time.Second) // longer than the backoff of a fetch
	}
}

// TestDeposedInputLeader checks that a task does not take the short log of a deposed leader for a
// truncated one, which would make it process records twice (ST-P16).
func TestDeposedInputLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := NewBuilder()
		stringSource(b, "in").To("out")
		s := newTestApp(t, b, 1, "in", "out")
		log := s.captureLog()
		s.sendAll("in", "a=0@1 a=1@1")
		old := s.deposeLeader("in")
		s.sendAll("in", "a=2@1 a=3@1")
		s.processAll()

		s.restartAt(old)
		for range 2 {
			s.processAll()
			<-time.After(time.Second)
		}
		old.nextLookup.Store(false) // the instance has to look for the new leader itself
		s.sendAll("in", "a=4@1")
		for range 2 {
			s.processAll()
			<-time.After(time.Second)
		}
		if got := s.values("out"); !slices.Equal(got, sequence(5)) {
			t.Errorf("the output is %q, want %q", got, sequence(5))
		}
		if n := strings.Count(log.String(), "waiting for the current leader partition=in-0"); n != 1 {
			t.Errorf("the wait was logged %d times: %s", n, log)
		}
	})
}

// TestDeposedRepartitionLeader is like TestDeposedInputLeader for a partition whose lanes were
// committed at different offsets.
func TestDeposedRepartitionLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := NewBuilder()
		rekeyed := SelectKey(stringSource(b, "in"), func(_, _ string) string { return "a" }).Repartition(Named("all"))
		counts := CountWindows(rekeyed.GroupByKey(), Tumbling(time.Hour, Grace(0)), EmitEach()).ToStream()
		Map(counts, func(w Windowed[string], n int64) (string, string) {
			return w.Key, strings.Repeat("x", int(n))
		}).To("out")
		s := newTestApp(t, b, 2, "in", "out")
		old := s.deposeLeader("app-all-repartition")
		instances := s.startInstances(2, func(p int32) int { return int(p) })
		reader, writer := instances[0], instances[1]
		s.send("in", 0, parseRecord("a=x@1"))
		s.send("in", 0, parseRecord("a=x@9"))
		s.send("in", 1, parseRecord("a=x@2"))
		writer.processAll()
		s.send("in", 1, parseRecord("a=x@5")) // holds back the record at 9
		reader.processAll()
		if got := s.values("out"); len(got) != 2 {
			t.Fatalf("the output before the restart is %q, want two records", got)
		}

		old.Cluster = reader.client
		reconnect := reader.restartAt(old)
		reader.processAll()
		reconnect()
		writer.processAll()
		reader.processAll()
		got, want := s.values("out"), []string{"x", "xx", "xxx", "xxxx"}
		if !slices.Equal(got, want) {
			t.Errorf("the output is %q, want %q", got, want)
		}
	})
}

// TestDeposedChangelogLeader checks that a store is restored from the current leader if a deposed
// one lacks committed updates (INV-E2).
func TestDeposedChangelogLeader(t *testing.T) {
	t.Parallel()
	for _, when := range []string{"before the restore", "during the restore"} {
		t.Run(when, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newTestApp(t, wordCount(), 1, "lines", "words")
				count := func(engine state.Engine) {
					s.config.Engine = engine
					s.restart()
					s.send("lines", 0, parseRecord("k=a@1"))
					s.processAll()
				}
				local := s.config.Engine
				count(local)
				old := s.deposeLeader("app-counts-changelog")
				count(local)
				count(state.NewMemory())

				s.config.Engine, s.client = local, old
				s.restart()
				if when == "before the restore" {
					old.inUse.Store(true)
				} else {
					var fetched atomic.Bool
					old.beforeFetch = func() { old.inUse.Store(!fetched.Swap(true) || old.inUse.Load()) }
				}
				s.send("lines", 0, parseRecord("k=a@1"))
				s.processAll()
				got := latestValues(s.read("app-counts-changelog"))
				want := map[string]string{"a": "\x00\x00\x00\x00\x00\x00\x00\x04"}
				if !maps.Equal(got, want) {
					t.Errorf("the counts are %q, want %q", got, want)
				}
			})
		})
	}
}
