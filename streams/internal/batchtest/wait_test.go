package batchtest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

// metricSum returns the sum of all samples of a metric.
func (i *instance) metricSum(name string) float64 { return sumOfMetric(i.runner, name) }

func sumOfMetric(runner *taskrunner.Instance, name string) (sum float64) {
	for _, m := range runner.Metrics() {
		if m.Name == "moldau_streams_"+name {
			sum += m.Value
		}
	}
	return sum
}

// TestWaitForUpstreamTaskIsReported runs one of two instances while the other has unprocessed input.
func TestWaitForUpstreamTaskIsReported(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	config := taskrunner.Config{
		Application:    application,
		CommitInterval: time.Second,
		ExactlyOnce:    true,
		Logger:         logtest.To(func(msg string, err error) { fmt.Fprintln(&log, msg, err) }),
	}
	r := &generatedRun{generator: &generator{topics: []string{"in", "out"}}, t: t, cluster: memory.New()}
	r.start(2, finalCountsPlan(t,
		func(s textStream) streams.GroupedStream[string, string] { return s.Repartition().GroupByKey() }),

		config)
	for _, key := range "abcdefghijkl" {
		r.send(inputEvent{topic: "in", event: event{key: string(key)}})
	}
	i := r.instances[0]
	check := func(after time.Duration, waiting string, seconds float64, buffered bool) {
		t.Helper()
		i.check(i.runner.RunUntilIdle(fixedTime().Add(after)))
		got := fmt.Sprint(i.runner.Status().Waiting, i.metricSum("wait_seconds"), i.metricSum("buffered_bytes") > 0)
		if want := fmt.Sprint(waiting, " ", seconds, buffered); got != want {
			t.Errorf("after %v: got %s, want %s", after, got, want)
		}
	}
	check(0, "[]", 0, true)
	check(5*time.Second, "[]", 2*5, true)
	check(20*time.Second, "[1_0 1_2]", 2*20, true)
	check(30*time.Second, "[1_0 1_2]", 2*30, true)
	r.instances[1].runUntilIdle()
	check(31*time.Second, "[]", 0, false)
	counts := map[string]int{
		"waiting for earlier records task=1_0": 1,
		"upstream task 0_1 ":                   2,
		"no longer waiting task=1_0":           1,
	}
	for text, want := range counts {
		if got := strings.Count(log.String(), text); got != want {
			t.Errorf("the log has %q %d times, want %d:\n%s", text, got, want, &log)
		}
	}
}

// TestRetryOfWindowClosedByAnotherTask checks the backoff for a failure that no record of the task
// has caused.
func TestRetryOfWindowClosedByAnotherTask(t *testing.T) {
	t.Parallel()
	const failures = 12 // the driver makes ten attempts without a backoff
	var calls atomic.Int32
	b := streams.NewBuilder()
	counts := streams.CountWindows(byValue(textSource(b, "in")), streams.Tumbling(time.Minute, streams.Grace(0)),
		streams.EmitFinal())
	keys := streams.Map(counts.ToStream(), func(w streams.Windowed[string], _ int64) (string, string) {
		return w.Key, w.Key
	})
	streams.TryMapValues(keys, func(_ context.Context, key, _ string) (string, error) {
		if key == "c" && calls.Add(1) <= failures {
			return "", errors.Join(serde.ErrTemporary, errors.New("unavailable"))
		}
		return key, nil
	}).To("out")
	d := streamtest.New(t, build(t, b), streamtest.Partitions(4))
	in := streamtest.Input(d, "in", serde.String, serde.String)
	out := streamtest.Output(d, "out", serde.String, serde.String)
	in.SendAt(minute(0), "k", "c")
	in.SendAt(minute(60), "k", "a") // in another partition than c
	expect(t, out, "")
	for range 3 {
		d.Advance(10 * time.Second)
	}
	expect(t, out, "c")
}
