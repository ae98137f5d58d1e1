package batchtest

import (
	"slices"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/partitioning"
	"github.com/moldau/moldau/streams/serde"
)

// startMergeWithCopies repartitions those results of before that have the key "copy", and merges
// them with the others. It returns their new partition, and the keys in the order of processing.
func (r textRun) startMergeWithCopies(before func(textStream) textStream) (partition int, keys *[]string) {
	b := streams.NewBuilder()
	in := before(textSource(b, "in")).WithKeySerde(serde.String).WithValueSerde(serde.String)
	copies := in.Filter(func(key, _ string) bool { return key == "copy" }).Repartition(streams.Named("copies"))
	others := in.Filter(func(key, _ string) bool { return key != "copy" })
	keys = new([]string)
	textProcessor{process: func(_ *textContext, one textRecord) error {
		*keys = append(*keys, one.Key)
		return nil
	}}.addTo(others.Merge(copies))
	plan := build(r.t, b).Plan()
	if countDetours(plan) != 1 {
		r.t.Fatalf("the plan has %d detours, want 1", countDetours(plan))
	}
	r.start(1, plan, textConfig())
	return int(partitioning.Murmur2.Partition([]byte("copy"), 2)), keys
}

// One advance of the watermark fires two timers. The second must not overtake an earlier record.
func TestTimersOfOneStepAreMergedAtTheirOwnTimes(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 2)
	own, got := r.startMergeWithCopies(func(s textStream) textStream {
		return remind(s, "reminders").Merge(s.Filter(func(key, _ string) bool { return key == "copy" }))
	})
	r.put("in", own, minute(1), "first")
	r.put("in", own, minute(11), "second")
	r.advance(2 * idleTimeout)
	r.instances[0].stalledTopic = application + "-copies-repartition"
	r.put("in", 1-own, minute(65), "copy")
	r.put("in", 1-own, minute(80), "later")
	r.put("in", 1-own, minute(81), "later")
	r.settle()
	r.instances[0].stalledTopic = ""
	r.settle()
	if want := []string{"first", "copy", "second"}; !slices.Equal(*got, want) {
		t.Errorf("got %q, want %q", *got, want)
	}
}

// A record from Init has the time of the wall clock. The backlog behind it must stay in order.
func TestRecordFromInitDoesNotDelayItsDetour(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 2)
	announcer := textProcessor{
		init: func(c *textContext) error {
			c.Forward(textRecord{Key: "init", Timestamp: moldau.Timestamp(minute(1000).UnixMilli())})
			return nil
		},
		process: func(c *textContext, one textRecord) error {
			c.Forward(one)
			return nil
		},
	}
	own, got := r.startMergeWithCopies(func(s textStream) textStream { return announcer.addTo(s) })
	r.put("in", own, minute(1), "first")
	r.put("in", 1-own, minute(2), "copy")
	r.put("in", own, minute(3), "second")
	r.settle()
	*got = slices.DeleteFunc(*got, func(key string) bool { return key == "init" })
	if want := []string{"first", "copy", "second"}; !slices.Equal(*got, want) {
		t.Errorf("got %q, want %q", *got, want)
	}
}

// The tombstone of an expired row trails the watermark, although the input is in order.
func TestExpiryIsNotLateBehindADetour(t *testing.T) {
	t.Parallel()
	in := newLoopInput(0, 400)
	table := in.stream(2, 5).ToTable(streams.TimeToLive(in.duration(21)), streams.EmitEach())
	updates := table.ToStream()
	rows := updates.Filter(func(_ string, v int64) bool { return v != 0 })
	lookups := processWith(updates, func(c *valueContext, one valueRecord) error {
		one.NullValue = false // the join would drop a tombstone
		c.Forward(one)
		return nil
	})
	r, plan := in.start(t, &generatedStream{Stream: enrich(lookups, sumsByPayee(rows))})
	for _, e := range in.input {
		r.send(e)
	}
	r.settle()
	if countDetours(plan) != 1 || len(r.read("out")) <= len(in.input) {
		t.Error("no tombstone has passed a detour")
	}
	r.expectLate(0)
}
