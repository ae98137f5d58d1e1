package batchtest

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// TestKeyInTwoPartitions has a key that an added partition could have moved. Its records still do not meet.
func TestKeyInTwoPartitions(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	concat := func(left, right string) string { return left + right }
	streams.JoinTable(textSource(b, "in"), textSource(b, "other").ToTable(), concat).To("out")
	r := newTextRun(t, 2)
	r.start(1, buildPlan(t, b), textConfig())
	r.put("other", 0, minute(0), "a")
	r.put("in", 1, minute(1), "a")
	i := r.instances[0]
	err := i.runner.RunUntilIdle(i.now())
	if !strings.Contains(fmt.Sprint(err), "topic in is not partitioned as declared") {
		t.Errorf("got the error %v", err)
	}
}

// TestShortWindowedKeyIsMisplaced has a time-windowed key that is shorter than the window of a
// session key. It is encoded as declared, so the error must not blame its encoding.
func TestShortWindowedKeyIsMisplaced(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	keys := streams.TimeWindowedSerde(serde.String, streams.Tumbling(time.Minute, streams.Grace(0)))
	in := streams.Source(b, "in", keys, serde.String)
	other := streams.Source(b, "other", keys, serde.String)
	concat := func(left, right string) string { return left + right }
	streams.JoinTable(in, other.ToTable(streams.LoadByTime()), concat).To("out")
	r := newTextRun(t, 2)
	r.start(1, buildPlan(t, b), textConfig())
	keyInFirstWindow := "a" + strings.Repeat("\x00", 8)
	r.put("in", 0, minute(0), keyInFirstWindow)
	r.put("in", 1, minute(0), keyInFirstWindow)
	i := r.instances[0]
	message := fmt.Sprint(i.runner.RunUntilIdle(i.now()))
	if !strings.Contains(message, "not partitioned as declared") || strings.Contains(message, "producers encode") {
		t.Errorf("got the error %s", message)
	}
}

// Another branch has failed for the record. That does not keep it from the operator behind the check.
func TestCheckedRecordPassesAfterSkippedFailure(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	s := in.stream()
	s.WithValueSerde(encodingRare(new(rareFailure).check)).To("out")
	all := s.Filter(func(string, int64) bool { return true })
	r, _ := in.start(t, &generatedStream{Stream: all.GroupByKey().Count(streams.Materialized("n")).ToStream()})
	r.handleFailures(skipAll)
	r.sendCounting()
	r.settle()
	if results := decodeEvents(r.read("out")); results[len(results)-1].value != 100 {
		t.Errorf("the count is %d, want 100", results[len(results)-1].value)
	}
}

// The misplaced key sorts after more keys than a task checks when it opens.
func TestMisplacedKeyIsRemembered(t *testing.T) {
	t.Parallel()
	table := func(opts ...streams.TableSourceOption) *taskrunner.Plan {
		b := streams.NewBuilder()
		streams.TableSource(b, "in", serde.String, serde.String, append(opts, streams.Materialized("rows"))...)
		return buildPlan(t, b)
	}
	r := newTextRun(t, 2)
	r.start(1, table(), textConfig())
	partitionOf := func(key string) int { return int(taskrunner.PartitionOf([]byte(key), 2)) }
	for n := range 200 {
		key := fmt.Sprint("k", n)
		r.put("in", partitionOf(key), minute(0), key)
	}
	r.put("in", 1-partitionOf("z"), minute(0), "z")
	r.settle()
	r.restartAll()
	r.put("in", 1-partitionOf("z"), minute(1), "") // causes another commit, and is not checked
	r.settle()

	i := r.instances[0]
	i.config.QueryEndpoint = "http://routed" // the task now stops instead of failing the lookups
	r.restartAll()
	if err := i.runner.RunUntilIdle(i.now()); !strings.Contains(fmt.Sprint(err), "an earlier run found a key") {
		t.Errorf("got the error %v", err)
	}
	i.plan = table(streams.SkipKeyCheck())
	r.restartAll()
	r.settle()
}

// The rows are in the right place, and only the declared function is wrong.
func TestMisplacedKeyIsCheckedAgain(t *testing.T) {
	t.Parallel()
	table := func(partitionOfZ int) *taskrunner.Plan {
		partitioner := func(key string, _ int) int {
			if key == "z" {
				return partitionOfZ
			}
			return 0
		}
		b := streams.NewBuilder()
		streams.TableSource(b, "in", serde.String, serde.String, streams.Materialized("rows")).WithPartitioner(partitioner)
		return buildPlan(t, b)
	}
	r := newTextRun(t, 2)
	r.start(1, table(1), textConfig())
	for n := range 200 {
		r.put("in", 0, minute(0), fmt.Sprint("k", n))
	}
	r.put("in", 0, minute(0), "z")
	r.settle()

	i := r.instances[0]
	i.config.QueryEndpoint = "http://routed" // a finding now stops the task
	i.plan = table(0)
	i.stalledTopic = "in" // as if the record were gone
	r.restartAll()
	if err := i.runner.RunUntilIdle(i.now()); !strings.Contains(fmt.Sprint(err), "an earlier run found a key") {
		t.Errorf("without the record, got the error %v", err)
	}
	for _, stalled := range []string{"", "in"} { // the second run shows that the finding is deleted
		i.stalledTopic = stalled
		r.restartAll()
		r.settle()
	}
}

func TestMisplacedKeyBehindBuffer(t *testing.T) {
	t.Parallel()
	grace := streams.Grace(time.Minute)
	concat := func(left, right string) string { return left + right }
	versioned := streams.Versioned(time.Hour)
	for name, describe := range map[string]func(b *streams.Builder, in, other textStream) textStream{
		"all inputs": func(b *streams.Builder, in, other textStream) textStream {
			b.SortInputs(time.Minute)
			return streams.JoinTable(in, other.ToTable(), concat)
		},
		"asynchronous call": func(_ *streams.Builder, in, other textStream) textStream {
			call := func(_ context.Context, _, v string) (string, error) { return v, nil }
			return streams.JoinTable(streams.AsyncMapValues(in, 4, call), other.ToTable(), concat)
		},
		"suppression": func(_ *streams.Builder, in, other textStream) textStream {
			return streams.JoinTable(in.ToTable().Suppress(time.Minute).ToStream(), other.ToTable(), concat)
		},
		"cache": func(_ *streams.Builder, in, other textStream) textStream {
			return streams.JoinTable(in.GroupByKey().Reduce(concat).ToStream(), other.ToTable(), concat)
		},
		"grace": func(_ *streams.Builder, in, other textStream) textStream {
			return streams.JoinTable(in, other.ToTable(versioned), concat, grace)
		},
		"merge": func(_ *streams.Builder, in, other textStream) textStream {
			mapped := streams.MapValues(in.Merge(other), strings.ToUpper)
			return mapped.GroupByKey().Reduce(concat, streams.Named("merged")).ToStream()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := streams.NewBuilder()
			describe(b, textSource(b, "in"), textSource(b, "other")).To("out")
			r := newTextRun(t, 2)
			r.start(1, buildPlan(t, b), textConfig())
			r.put("other", 0, minute(0), "a")
			r.put("in", 1, minute(1), "a")
			r.instances[0].config.Bounded = true
			r.expectRefusal("topic in is not partitioned as declared")
		})
	}
}

// The timer fires in partition 1 for a key of partition 0. Such a record has no origin, so it is not checked.
func TestKeyFromATimerIsRepartitioned(t *testing.T) {
	t.Parallel()
	concat := func(left, right string) string { return left + right }
	for name, meet := range map[string]func(fired, other textStream) textStream{
		"lookup": func(fired, other textStream) textStream {
			return streams.JoinTable(fired, other.ToTable(), concat)
		},
		"streams": func(fired, other textStream) textStream {
			return streams.Join(fired, other, streams.Within(2*time.Hour, streams.Grace(0)), concat)
		},
		"queried table": func(fired, other textStream) textStream {
			return streams.JoinTables(fired.ToTable(streams.Materialized("rows")), other.ToTable(), concat).ToStream()
		},
		"merge": func(fired, other textStream) textStream {
			all := fired.Merge(other).GroupByKey().Reduce(concat, streams.Named("merged")).ToStream()
			return all.Filter(func(_, v string) bool { return len(v) > 1 })
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder()
			meet(remind(textSource(b, "in"), "timers"), textSource(b, "other")).To("out")
			r := newTextRun(t, 2)
			r.put("other", 0, minute(0), "a")
			r.put("in", 1, minute(1), "a")
			r.runToEnd(b)
			r.expectForwarded("aa")
		})
	}
}
