package batchtest

import (
	"fmt"
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// In these tests, the changes of one key must not make the records of another count as late.

func rowOf(key string, at int64) event { return event{key, newValue(at, uint32(at))} }

// Both partitions are in order. The one that is ahead ends a time limit before the watermark does.
func TestLaggingUpdateOfASuppressedTableIsNotLate(t *testing.T) {
	t.Parallel()
	for _, restarts := range []bool{false, true} {
		r := newTextRun(t, 1)
		r.createTopic("ahead", 1)
		b := streams.NewBuilder()
		lagging := streams.Source(b, "in", serde.String, serde.Int64)
		ahead := streams.Source(b, "ahead", serde.String, serde.Int64)
		rows := lagging.Merge(ahead).ToTable().Suppress(millis(100))
		enrich(streams.Source(b, "other", serde.String, serde.Int64), rows).To("out")
		r.start(1, build(t, b).Plan(), textConfig())
		r.sendEach("in", versionOfA(10), rowOf("c", 120), rowOf("c", 122))
		r.sendEach("ahead", rowOf("b", 200), rowOf("b", 400))
		if restarts {
			r.instances[0].restart()
		}
		r.sendEach("in", versionOfA(130))
		r.sendEach("other", rowOfA(501))
		r.expectLookups([]event{rowOfA(501)}, []event{versionOfA(130)})
	}
}

// The first change of a is due at 300, ahead of the watermark. The limit then empties its place in the buffer.
func TestUpdateThatMissesAChangeOfAFullSuppressionIsCounted(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	r.createTopic("ahead", 1)
	b := streams.NewBuilder()
	lagging := streams.Source(b, "in", serde.String, serde.Int64)
	ahead := streams.Source(b, "ahead", serde.String, serde.Int64)
	rows := lagging.Merge(ahead).ToTable().Suppress(millis(100), streams.MaxRecords(1))
	enrich(streams.Source(b, "other", serde.String, serde.Int64), rows).To("out")
	r.start(1, build(t, b).Plan(), textConfig())
	r.sendEach("in", rowOf("c", 10))
	r.sendEach("ahead", versionOfA(200), versionOfA(400), rowOf("b", 402))
	r.expectLate(0)
	r.sendEach("in", versionOfA(250))
	r.expectLate(1)
}

// The change of a is due at 110, and that of b at 300. Both have been emitted.
func TestOrderBehindSuppressIsCheckedByKey(t *testing.T) {
	t.Parallel()
	for _, topic := range []string{"in", "other"} {
		for at, late := range map[int64]int{109: 1, 110: 0} {
			t.Run(fmt.Sprint(topic, "/", at), func(t *testing.T) {
				r := newTextRun(t, 1)
				suppressed := func(s valueStream) valueTable { return s.ToTable().Suppress(millis(100)) }
				lookupShape{table: suppressed}.start(r, 0)
				r.sendEach("in", versionOfA(10), versionOfA(50), rowOf("b", 200), rowOf("c", 400), rowOf("c", 402))
				r.advance(idleTimeout)
				if late > 0 { // the next owner must notice it too
					r.instances[0].restart()
				}
				r.sendEach(topic, versionOfA(at))
				r.expectLate(late)
			})
		}
	}
}

// A join with a view looks up the key a at 95, while its update at 100 is pending.
func TestOrderBehindAViewIsCheckedByKey(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		before, after []event
		isLate        bool
	}{
		"disorder of another key":  {before: []event{rowOf("c", 98), rowOf("c", 20)}},
		"disorder of its key":      {before: []event{rowOf("a", 98), rowOf("a", 20)}, isLate: true},
		"straggler of another key": {after: []event{rowOf("c", 20)}},
		"straggler of its key":     {after: []event{rowOf("a", 20)}, isLate: true},
	} {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder().UseJSON()
			sums := streams.Source(b, "in", serde.String, serde.Int64).GroupByKey().Reduce(sum)
			keepValue := func(v int64, _ streams.Opt[int64]) int64 { return v }
			first := streams.LeftJoinTable(streams.Source(b, "other", serde.String, serde.Int64), sums, keepValue)
			enrich(streams.SelectKey(first, func(string, int64) string { return "a" }), sums).To("out")
			r := newTextRun(t, 1)
			r.sendBatches("in", 1, versionOfA(10))
			r.sendBatches("in", 2, c.before...)
			r.sendBatches("in", 1, versionOfA(100))
			r.sendBatches("other", 1, rowOf("b", 95))
			r.start(1, build(t, b).Plan(), textConfig())
			r.instances[0].stalledTopic = application + "-enrich-repartition"
			r.settle()
			r.instances[0].stalledTopic = ""
			r.settle()
			r.sendEach("in", c.after...)
			if c.isLate {
				r.expectOutOfOrder()
			} else {
				r.expectLookups([]event{versionOfA(95)}, []event{versionOfA(10)})
			}
		})
	}
}
