package batchtest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// A broker would reject a timestamp that a processor has raised far beyond the wall clock.
func TestDetourHasNoFutureTimestamps(t *testing.T) {
	t.Parallel()
	const shift = 1_000_000_000
	in := newLoopInput(1, 100)
	s := shiftTimestamps(in.stream(2, 3), shift)
	own := func(v int64, _ streams.Opt[int64]) int64 { return v }
	joined := streams.LeftJoinTable(s.Stream, s.Repartition().GroupByKey().Reduce(sum), own)
	r, plan := in.start(t, derive(joined, s.want, "lookup"))
	for _, i := range r.instances {
		i.slowDetour.Store(true) // the records stay in the topic
	}
	for _, e := range in.input {
		r.send(e)
	}
	r.settle()
	count := 0
	for _, source := range plan.Subs[0].Sources {
		if !source.Flow.IsDetour {
			continue
		}
		for _, written := range r.read(application + "-" + source.Topic) {
			count++
			if int64(written.Timestamp) > fixedTime().UnixMilli() {
				t.Fatalf("a record in the detour has the timestamp %d", written.Timestamp)
			}
		}
	}
	for _, i := range r.instances {
		i.slowDetour.Store(false)
	}
	r.settle()
	results := r.read("out")
	if count != len(in.input) || len(results) != count {
		t.Errorf("of %d records, %d are in the detour, and %d have a result", len(in.input), count, len(results))
	}
	for n, e := range decodeEvents(results) {
		if want := moldau.Timestamp(timeOf(e.value) + shift); results[n].Timestamp != want {
			t.Errorf("a result has the timestamp %d, want %d", results[n].Timestamp, want)
		}
	}
}

func mergeBoth(a, b *generatedStream) *generatedStream {
	return derive(a.Merge(b.Stream), slices.Concat(a.want, b.want), "merge", a, b)
}

// lookUpSumsOf looks s up in the sums of the even records of all by another key.
func (g *generator) lookUpSumsOf(s, all *generatedStream) *generatedStream {
	updates := g.rekey(withParity(all, 0))
	return lookUp(s, generatedTable{Table: updates.GroupByKey().Reduce(sum), updates: batchFold(updates.want, sum)})
}

// With one topic for all branches, the asynchronous one would have to make its calls one at a time.
func TestUnrelatedBranchesDoNotShareADetour(t *testing.T) {
	t.Parallel()
	identity := func(_ context.Context, _ string, v int64) (int64, error) { return v, nil }
	in := newLoopInput(1, 200)
	s := forwardInProcessor(in.stream(2, 3, 4, 5))
	readers := withParity(s, 1)
	async := derive(streams.AsyncMapValues(readers.Stream, 8, identity), readers.want, "async")
	other := in.lookUpSumsOf(async, s)
	other.To("other")
	in.topics = append(in.topics, "other")
	in.outputs = append(in.outputs, generatedOutput{topic: "other", want: other.want})
	r, plan := in.start(t, in.lookUpOwnBalances(s))
	r.expectFewCommits(60)
	if err := r.compare(true, r.read); err != nil || countDetours(plan) != 2 {
		t.Errorf("the plan has %d detours, want 2; error %v", countDetours(plan), err)
	}
}

// Only one of two merged streams gets a detour. It must still go first at equal timestamps.
func TestDetourKeepsTies(t *testing.T) {
	t.Parallel()
	toOneKey := textProcessor{process: func(c *textContext, r textRecord) error {
		c.Forward(textRecord{Key: "key", Value: r.Value})
		return nil
	}}
	expectSameWithoutDetour(t, func(in, other textStream, keys serde.Serde[string]) textStream {
		direct := toOneKey.addTo(in.WithKeySerde(keys).Merge(other))
		return toOneKey.addTo(direct.WithKeySerde(keys).Merge(in.Repartition()))
	})
}

func TestTimerDoesNotFireBetweenBranches(t *testing.T) {
	t.Parallel()
	records := 0
	ticks := 0
	b := streams.NewBuilder()
	in := textSource(b, "in")
	copies := in.Filter(func(string, string) bool { return false }).Repartition()
	textProcessor{
		init: func(c *textContext) error {
			c.ScheduleStreamTime(time.Minute, func(time.Time) error {
				ticks++
				if records%2 == 1 {
					t.Errorf("a timer fires after %d records, between the two branches", records)
				}
				return nil
			})
			return nil
		},
		process: func(*textContext, textRecord) error {
			records++
			return nil
		},
	}.addTo(in.Merge(copies).Merge(in))
	r := newTextRun(t, 1)
	r.start(1, build(t, b).Plan(), textConfig())
	for n := range 20 {
		r.put("in", 0, minute(n), "a")
		r.settle() // the watermark keeps up with the records
	}
	if records != 40 || ticks == 0 {
		t.Errorf("got %d records and %d timers, want 40 and some", records, ticks)
	}
}
