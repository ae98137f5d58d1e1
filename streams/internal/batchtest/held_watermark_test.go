package batchtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// startMergedChain starts an application that copies the topic origin to the topic in, and one that
// counts the topics in and other. Both have processed one record of minute 0.
func startMergedChain(t *testing.T) (first, second textRun) {
	first = newTextRun(t, 1)
	if err := first.cluster.CreateTopics(t.Context(), []cluster.Topic{{Name: "origin", Partitions: 1}}); err != nil {
		t.Fatal(err)
	}
	b := streams.NewBuilder()
	textSource(b, "origin").To("in")
	config := textConfig()
	config.Application = "first"
	first.start(1, buildPlan(t, b), config)

	b = streams.NewBuilder()
	writeFinalCounts(byValue(textSource(b, "in").Merge(textSource(b, "other"))))
	second = first.another()
	second.start(1, buildPlan(t, b), textConfig())
	first.put("origin", 0, minute(0), "a")
	first.settle()
	second.settle()
	return first, second
}

func TestUpstreamOutageIsNotIdleTime(t *testing.T) {
	t.Parallel()
	for _, liveTopic := range []string{"other", "in"} {
		first, second := startMergedChain(t)
		for m := 1; m <= 10; m++ {
			first.put("origin", 0, minute(m), "a")
			second.put(liveTopic, 0, minute(m), "b")
			second.advance(idleTimeout / 2)
		}
		second.expectCounted(0)
		first.settle()
		second.settle()
		second.runBounded(false)
		second.expectCounted(21)
	}
}

func TestIdleUpstreamApplicationDoesNotHoldTheWatermark(t *testing.T) {
	t.Parallel()
	_, second := startMergedChain(t)
	for m := 1; m <= 10; m++ {
		second.put("other", 0, minute(m), "b")
		second.advance(idleTimeout - time.Second)
	}
	second.expectCounted(10)
}

func TestLastRecordFromTheFutureLosesNothing(t *testing.T) {
	forEachGrouping(t, func(t *testing.T, plan *taskrunner.Plan) {
		for _, partitions := range []int32{1, 2} {
			r := newTextRun(t, partitions)
			r.start(1, plan, textConfig())
			r.put("in", 0, minute(0), "a")
			r.put("in", 0, fixedTime().Add(time.Hour), "fast")
			r.advance(2 * idleTimeout)
			r.instances[0].restart()
			r.advance(2 * idleTimeout)
			r.put("in", 0, minute(1), "a")
			r.settle()
			r.runBounded(false)
			r.expectCounted(3)
		}
	})
}

// One step of the watermark releases the last record from the left join, and closes its window.
func TestSuppressedWindowIncludesReleasedRecords(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	left := func(v string, _ streams.Opt[string]) string { return v }
	held := streams.LeftJoin(textSource(b, "in"), textSource(b, "other"), streams.Within(time.Minute, streams.Grace(0)),
		left)
	counts := streams.CountWindows(byKey(held), streams.Tumbling(10*time.Minute, streams.Grace(0)))
	final := streams.SuppressUntilWindowCloses(counts).ToStream()
	format := func(w streams.Windowed[string], n int64) (string, string) { return w.Key, fmt.Sprint(n) }
	streams.Map(final, format).WithKeySerde(serde.String).WithValueSerde(serde.String).To("out")
	r := newTextRun(t, 1)
	r.start(1, buildPlan(t, b), textConfig())
	r.put("in", 0, minute(0), "a")
	r.put("in", 0, minute(5), "a")
	r.advance(idleTimeout)
	r.put("other", 0, minute(30), "b")
	r.advance(idleTimeout)
	r.expectValues("2")
}
