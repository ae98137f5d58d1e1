package batchtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// TestRunToEndAfterClocksWereLost erases the metadata of all offsets, as kafka-consumer-groups does, while
// an operator holds a record. No further record arrives.
func TestRunToEndAfterClocksWereLost(t *testing.T) {
	t.Parallel()
	writeCounts := func(counts streams.Table[streams.Windowed[string], int64]) {
		format := func(w streams.Windowed[string], n int64) (string, string) { return w.Key, fmt.Sprint(":", n) }
		streams.Map(counts.ToStream(), format).To("out")
	}
	countOne := func(string, streams.Opt[string]) string { return ":1" }
	for name, hold := range map[string]func(in, other textStream){
		"window":               func(in, _ textStream) { writeFinalCounts(byKey(in)) },
		"repartitioned window": func(in, _ textStream) { writeFinalCounts(byValue(in)) },
		"session": func(in, _ textStream) {
			writeCounts(streams.CountSessions(byKey(in), streams.Session(time.Minute, streams.Grace(0)),
				streams.EmitFinal()))
		},
		"sliding window": func(in, _ textStream) {
			writeCounts(streams.CountWindows(byKey(in), streams.Sliding(time.Minute, streams.Grace(0)),
				streams.EmitFinal()))
		},
		"suppression": func(in, _ textStream) {
			counts := streams.CountWindows(byKey(in), streams.Tumbling(time.Minute, streams.Grace(0)))
			writeCounts(streams.SuppressUntilWindowCloses(counts))
		},
		"left join": func(in, other textStream) {
			streams.LeftJoin(in, other, streams.Within(time.Minute, streams.Grace(0)), countOne).To("out")
		},
		"join with grace": func(in, other textStream) {
			table := other.ToTable(streams.Versioned(time.Hour))
			streams.LeftJoinTable(in, table, countOne, streams.Grace(time.Minute)).To("out")
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder()
			hold(textSource(b, "in"), textSource(b, "other"))
			var log strings.Builder
			config := textConfig()
			config.Logger = logtest.To(func(msg string, _ error) { fmt.Fprintln(&log, msg) })
			r := newTextRun(t, 1)
			r.start(1, buildPlan(t, b), config)
			r.put("in", 0, minute(10), "a")
			r.runBounded(true)
			r.expectCounted(0)

			r.cluster.EditOffsets(application, func(o *cluster.Offset) { o.Metadata = offsetmeta.Accept("") })
			r.runBounded(false)
			r.expectCounted(1)
			if !strings.Contains(log.String(), "no committed event time") {
				t.Errorf("the log does not mention the lost time:\n%s", &log)
			}
		})
	}
}

// seek does what `moldau group seek` does.
func (r textRun) seek(topic string, by moldau.Offset) {
	r.cluster.EditOffsets(application, func(o *cluster.Offset) {
		if o.Topic == topic {
			o.Offset += by
			o.Metadata = offsetmeta.Move(o.Metadata)
		}
	})
}

// accept does what `moldau streams accept` does.
func (r textRun) accept() {
	r.cluster.EditOffsets(application, func(o *cluster.Offset) { o.Metadata = offsetmeta.Accept(o.Metadata) })
}

func TestSeekKeepsWindowsClosed(t *testing.T) {
	forEachGrouping(t, func(t *testing.T, plan *taskrunner.Plan) {
		r := newTextRun(t, 1)
		r.start(1, plan, textConfig())
		for seconds := 0; seconds < 80; seconds += 10 {
			r.put("in", 0, minute(0).Add(time.Duration(seconds)*time.Second), "a")
		}
		r.runBounded(true)
		r.expectCounted(6)

		r.put("in", 0, minute(1), "skipped")
		r.seek("in", 1)
		r.accept()
		r.put("in", 0, minute(0), "a") // late
		r.runBounded(false)
		r.expectCounted(8)
	})
}

// TestEachSeekMustBeAccepted also moves an offset back to where it was, which does not restore the
// read positions in its metadata.
func TestEachSeekMustBeAccepted(t *testing.T) {
	forEachGrouping(t, func(t *testing.T, plan *taskrunner.Plan) {
		r := newTextRun(t, 1)
		r.start(1, plan, textConfig())
		r.put("in", 0, minute(0), "a")
		r.settle()
		for _, by := range []moldau.Offset{-1, 1} {
			r.seek("in", by)
			i := r.instances[0]
			i.restart()
			err := i.runner.RunUntilIdle(i.now())
			if !strings.Contains(fmt.Sprint(err), "a tool has set the offset of in-0") {
				t.Errorf("after a seek by %d, the error is %v", by, err)
			}
			r.accept()
		}
	})
}

func (r textRun) deleteOffsets(topic string) {
	r.cluster.EditOffsets(application, func(o *cluster.Offset) {
		if o.Topic == topic {
			o.Offset = -1
		}
	})
}

// startTwoTopicRun counts a record of each of two topics that match a pattern.
func startTwoTopicRun(t *testing.T, group func(textStream) streams.GroupedStream[string, string]) textRun {
	r := startPatternRun(t, group, 0)
	r.createTopic("in-new", 1)
	r.put("in", 0, minute(0), "a")
	r.put("in-new", 0, minute(0), "a")
	r.expectRestart()
	return r
}

func TestOffsetsOfAPatternTopicAreDeleted(t *testing.T) {
	t.Parallel()
	for _, group := range []func(textStream) streams.GroupedStream[string, string]{byKey, byValue} {
		r := startTwoTopicRun(t, group)
		r.accept() // the check applies again after the next commits
		r.expectRestart()
		r.deleteOffsets("in-new")
		r.expectRefusal("no committed offsets for in-new-0")
	}
}

// Brokers delete the offsets of a topic together with it.
func TestPatternTopicIsRecreated(t *testing.T) {
	t.Parallel()
	for _, group := range []func(textStream) streams.GroupedStream[string, string]{byKey, byValue} {
		r := startTwoTopicRun(t, group)
		r.cluster.DeleteTopic("in-new")
		r.deleteOffsets("in-new")
		r.createTopic("in-new", 1)
		r.put("in-new", 0, minute(0), "a")
		r.runBounded(false)
		r.expectCounted(3)
	}
}

// The offset of an input that the topology did not read for a while is rightly older than the others.
func TestReturningInputIsNoMismatch(t *testing.T) {
	t.Parallel()
	count := func(pattern string) *streams.Builder {
		b := streams.NewBuilder()
		byKey(streams.SourcePattern(b, pattern, serde.String, serde.String)).Count(streams.Materialized("counts"))
		return b
	}
	r := newTextRun(t, 1)
	r.createTopic("third", 1)
	r.start(1, buildPlan(t, count("in|other|third")), textConfig())
	r.settle()
	for _, pattern := range []string{"in|other", "in|third", "in|other", "in|other|third"} {
		r.deploy(count(pattern))
		r.put("in", 0, minute(0), "a")
		r.settle()
	}
	r.expectRestart()
}

// TestAcceptKeepsRowsThatExpire has a store that a task empties if its offsets were committed without it.
func TestAcceptKeepsRowsThatExpire(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	rows := in.table(0, streams.TimeToLive(100*time.Millisecond))
	r, _ := in.start(t, &generatedStream{Stream: rows.ToStream()})
	r.sendAt("in0", "a", 1000)
	r.settle()

	r.cluster.EditOffsets(application, func(o *cluster.Offset) { o.Metadata = offsetmeta.Accept("") })
	for _, i := range r.instances {
		i.kill()
		i.restart()
	}
	r.sendToAllPartitions("in0", 1150)
	r.settle()
	isTombstone := func(one record.Record) bool { return string(one.Key) == "a" && one.Value == nil }
	if !slices.ContainsFunc(r.read("out"), isTombstone) {
		t.Error("the row has no tombstone")
	}
}
