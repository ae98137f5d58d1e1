package batchtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/serde"
)

func (r textRun) createTopic(name string, partitions int32) {
	r.must(r.cluster.CreateTopics(r.t.Context(), []cluster.Topic{{Name: name, Partitions: partitions}}))
}

// startPatternRun counts the records of the topics whose names start with "in". The cluster has about
// the given number of topics.
func startPatternRun(t *testing.T, group func(textStream) streams.GroupedStream[string, string], topics int) textRun {
	b := streams.NewBuilder()
	writeFinalCounts(group(streams.SourcePattern(b, "in.*", serde.String, serde.String)))
	r := newTextRun(t, 1)
	for n := range topics {
		r.createTopic(fmt.Sprint("unrelated", n), 1)
	}
	r.start(1, build(t, b).Plan(), textConfig())
	r.settle()
	return r
}

func TestNewTopicHoldsTheWatermark(t *testing.T) {
	t.Parallel()
	for _, topics := range []int{0, 3000} {
		for _, group := range []func(textStream) streams.GroupedStream[string, string]{byKey, byValue} {
			r := startPatternRun(t, group, topics)
			r.put("in", 0, minute(0), "a")
			r.settle()
			r.createTopic("in-new", 1)
			r.advance(time.Second)
			for m := 1; m <= 10; m++ {
				r.put("in", 0, minute(m), "a")
				r.put("in-new", 0, minute(m), "b")
				if m%5 == 0 {
					r.advance(time.Second)
				}
			}
			r.advance(10 * time.Second)
			r.expectCounted(1 + 2*9)
			r.runBounded(false)
			r.expectCounted(1 + 2*10)
			r.expectLate(0)
		}
	}
}

func TestIgnoredTopicDoesNotHoldTheWatermark(t *testing.T) {
	t.Parallel()
	r := startPatternRun(t, byKey, 0)
	r.createTopic("in-wide", 2) // it is not co-partitioned with the store
	for m := range 5 {
		r.put("in", 0, minute(m), "a")
		r.advance(time.Second)
	}
	r.expectCounted(3)
}

func TestTopicsAreListedSparingly(t *testing.T) {
	t.Parallel()
	r := startPatternRun(t, byKey, 3000) // which allows one list in six seconds
	lists := &r.instances[0].topicLists
	lists.Store(0)
	for range 10 {
		r.advance(time.Second)
	}
	if n := lists.Load(); n != 0 {
		t.Errorf("the topics were listed %d times without input", n)
	}
	for m := range 10 {
		r.put("in", 0, minute(m), "a")
		r.advance(time.Second)
	}
	if n := lists.Load(); n != 2 {
		t.Errorf("the topics were listed %d times in ten seconds, want 2", n)
	}
}
