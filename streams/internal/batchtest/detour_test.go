package batchtest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

func countDetours(plan *taskrunner.Plan) (count int) {
	for _, sub := range plan.Subs {
		for _, source := range sub.Sources {
			if source.Flow.IsDetour {
				count++
			}
		}
	}
	return count
}

// A processor must not notice that its input has passed a detour.
func TestDetourKeepsProcessorContext(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 200)
	s := in.stream(2, 3, 4, 5)
	direct, copies := in.splitByTwoKeys(s)
	identity := func(_ context.Context, _ string, v int64) (int64, error) { return v, nil }
	merged := streams.AsyncMapValues(direct.Merge(copies.Stream), 4, identity)
	positions := make(map[string]int64) // the values by the position of their record
	passed := processWith(merged, func(c *valueContext, r valueRecord) error {
		topic, partition, offset, _ := c.RecordMetadata()
		if topic == "in0" {
			positions[fmt.Sprint(partition, "@", offset)] = r.Value
		}
		if now := c.StreamTime().UnixMilli(); now != int64(r.Timestamp) || len(r.Headers) > 0 {
			t.Errorf("the record at %d has the stream time %d and the headers %v", r.Timestamp, now, r.Headers)
		}
		c.Forward(r)
		return nil
	})
	r, plan := in.start(t, derive(passed, slices.Concat(direct.want, copies.want), "process"))
	r.expectFewCommits(30)
	if err := r.compare(true, r.read); err != nil || countDetours(plan) != 1 {
		t.Errorf("the plan has %d detours, want 1; error %v", countDetours(plan), err)
	}
	var offsets [generatedPartitions]int
	for _, e := range in.input {
		position := fmt.Sprint(e.partition, "@", offsets[e.partition])
		offsets[e.partition]++
		if slices.Contains(direct.want, e.event) && positions[position] != e.value {
			t.Errorf("the processor did not see the record at %s with that position", position)
		}
	}
}

// Two topics would be merged by timestamp, and could not keep the order of one input partition.
func TestDetoursDoNotReorderAPartition(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	s := in.stream()
	digits := func(_ string, v, number int64) int64 { return 10*number + int64(uint32(v)) }
	withDigit := func(digit uint32) streams.CogroupedStream[string, int64] {
		return streams.Cogroup(filterStream(s, func(v int64) bool { return uint32(v) == digit }).GroupByKey(), digits)
	}
	copies := in.rekey(filterStream(s, func(v int64) bool { return uint32(v) == 3 }))
	numbers := withDigit(1).And(withDigit(2)).And(streams.Cogroup(copies.GroupByKey(), digits)).Aggregate(zeroValue)
	r, plan := in.start(t, &generatedStream{Stream: numbers.ToStream()})
	for _, digit := range []uint32{2, 1, 2, 1} {
		r.send(inputEvent{topic: "in0", event: event{"a", newValue(1000, digit)}})
	}
	r.settle()
	if got := decodeEvents(r.read("out")); len(got) == 0 || got[len(got)-1].value != 2121 {
		t.Errorf("got the updates %v, want 2121 last", got)
	}
	if countDetours(plan) != 1 || takesTurns(plan) {
		t.Errorf("the plan has %d detours, and takes turns: %v", countDetours(plan), takesTurns(plan))
	}
}

// Each record is looked up in a count before or after it is counted, whatever its timestamp is, and also
// if one of its branches is asynchronous.
func TestSharedDetourKeepsOrderOfBranches(t *testing.T) {
	t.Parallel()
	identity := func(_ context.Context, _ string, v int64) (int64, error) { return v, nil }
	for seed := range uint64(8) {
		isCountedFirst := seed%2 == 1
		in := newLoopInput(seed, 0)
		s := in.stream().Stream
		in.addDisorderedInput(120)
		readers := streams.MapValues(s, func(v int64) payment { return payment{Value: v} })
		counted := s.Peek(func(string, int64) {})
		if isCountedFirst {
			readers = streams.MapValues(s, func(v int64) payment { return payment{Value: v} })
		}
		if seed%4 >= 2 {
			counted = streams.AsyncMapValues(counted, 8, identity)
		}
		counts := streams.Cogroup(counted.GroupByKey(), func(_ string, _, count int64) int64 { return count + 1 }).
			And(streams.Cogroup(s.Repartition().GroupByKey(), func(_ string, _, count int64) int64 { return count })).
			Aggregate(zeroValue)
		readers = readers.WithValueSerde(serde.JSON[payment]())
		found := streams.LeftJoinTable(readers, counts, func(p payment, count streams.Opt[int64]) int64 {
			return pair(p.Value, orZero(count))
		})
		var want []event
		earlier := make(map[string]int64)
		for _, e := range in.input {
			count := earlier[e.key]
			earlier[e.key]++
			if isCountedFirst {
				count++
			}
			want = append(want, event{e.key, pair(e.value, count)})
		}
		r, plan := in.start(t, derive(found, want, "counts"))
		for part := range slices.Chunk(in.input, 20) {
			for _, e := range part {
				r.send(e)
			}
			r.takeRandomStep()
			if seed >= 4 {
				r.restartWithArrivalOrder(r.IntN(2) == 0)
			}
		}
		r.settle()
		if err := r.compare(true, r.read); err != nil || takesTurns(plan) {
			t.Errorf("seed %d: the plan takes turns: %v; error %v", seed, takesTurns(plan), err)
		}
		r.expectNothingLeft()
	}
}

// If a result of the lookup changes the table through a topic, the next lookup has to wait for that.
func TestTrueDependencyTakesTurns(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	store := streams.NewKeyValueStore("folds", serde.String, serde.Int64)
	first := derive(foldInProcessor(in.stream().Stream, store), nil, "fold")
	foldInProcessor(in.repartitionByNewKey(first).Stream, store)
	if plan := build(t, in.b).Plan(); !takesTurns(plan) || countDetours(plan) != 0 {
		t.Errorf("the plan has %d detours, and takes turns: %v", countDetours(plan), takesTurns(plan))
	}
}

// opaque is a value without a default serde.
type opaque struct{ value int64 }

// ownSums is a loop that gets a detour only if the values have a serde. Its names do not depend on that.
func ownSums(in loopInput, hasSerde bool) *generatedStream {
	s := in.stream(2, 3, 4, 5)
	updates := in.rekey(withParity(s, 0))
	sums := updates.GroupByKey().Reduce(sum)
	readers := withParity(s, 1)
	var joined valueStream
	if hasSerde {
		joined = streams.JoinTable(streams.MapValues(readers.Stream, func(v int64) int64 { return v }), sums, pair)
	} else {
		wrapped := streams.MapValues(readers.Stream, func(v int64) opaque { return opaque{v} })
		joined = streams.JoinTable(wrapped, sums, func(v opaque, row int64) int64 { return pair(v.value, row) })
	}
	return derive(joined, batchLookup(readers.want, batchFold(updates.want, sum), false), "ownSums")
}

// An application gets a detour in the middle of its input, as by an upgrade of the library, and loses it.
func TestDetourComesAndGoes(t *testing.T) {
	t.Parallel()
	redeploy := func(r *generatedRun, hasSerde bool) {
		changed := newLoopInput(1, 300)
		ownSums(changed, hasSerde).To("out")
		r.deploy(changed.b)
		if got := countDetours(r.instances[0].plan); (got == 1) != hasSerde {
			t.Fatalf("the plan has %d detours", got)
		}
	}
	in := newLoopInput(1, 300)
	r, _ := in.start(t, ownSums(in, false))
	for part, input := range slices.Collect(slices.Chunk(in.input, len(in.input)/3)) {
		for _, e := range input {
			r.send(e)
		}
		if part == 0 { // records are left in the input and in the repartition topic
			r.instances[0].runUntilIdle()
		} else {
			r.settle()
		}
		redeploy(r, part != 1)
	}
	if err := r.compare(true, r.read); err != nil {
		t.Error(err)
	}
}

func TestDetourWithRecordsCannotBeRemoved(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 100)
	r, _ := in.start(t, ownSums(in, true))
	for _, e := range in.input {
		r.send(e)
	}
	owner := r.instances[0]
	owner.runUntilIdle() // the records in its detour wait for the other instances
	owner.kill()

	changed := newLoopInput(1, 100)
	ownSums(changed, false).To("out")
	err := taskrunner.New(owner, build(t, changed.b).Plan(), owner.config).StartManual(t.Context())
	if !strings.Contains(fmt.Sprint(err), taskrunner.DetourTopicSuffix+", which has unprocessed records") {
		t.Errorf("the changed topology starts with the error %v, want one about its detour", err)
	}
}

// A store without a changelog does not tie the number of tasks, but the detour does.
func TestDetourWithTooFewPartitions(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	s := in.stream()
	s.GroupByKey().Count(streams.WithLoggingDisabled())
	r, plan := in.start(t, in.passThroughProcessor(s))
	owner := r.instances[0]
	owner.kill()
	r.cluster.Grow("in0", 1)
	err := taskrunner.New(owner, plan, owner.config).StartManual(t.Context())
	if !strings.Contains(fmt.Sprint(err), taskrunner.DetourTopicSuffix+" has the wrong number of partitions") {
		t.Errorf("the application starts with the error %v, want one about its detour", err)
	}
}

// When Suppress emits depends on timing, so there is no batch answer. But a second lookup must not find
// an update before it is due, however far the table has run ahead.
func TestSecondLookupInSuppressedTable(t *testing.T) {
	t.Parallel()
	const delay = 30
	for seed := range uint64(3) {
		in := newLoopInput(seed, 0)
		rows := in.table(0).Suppress(delay * time.Millisecond)
		first := streams.LeftJoinTable(in.stream().Stream, rows, func(v int64, _ streams.Opt[int64]) int64 { return v })
		ages := streams.JoinTable(first.Repartition(), rows, func(v, row int64) int64 { return timeOf(v) - timeOf(row) })
		r, plan := in.start(t, &generatedStream{Stream: ages})
		// Each key has one update, and a lookup every 10 ms from before that until long after it.
		for at := int64(1000); at < 1400; at += 10 {
			in.addInput("in0", event{fmt.Sprint(at), newValue(at, 1)}, at)
			for updated := at - 100; updated <= at+50; updated += 10 {
				in.addInput("in1", event{fmt.Sprint(updated), newValue(at+1, 1)}, at+1)
			}
		}
		r.sendWithFaults()
		got := decodeEvents(r.read("out"))
		if len(got) == 0 || takesTurns(plan) {
			t.Errorf("%d lookups found a row, and the plan takes turns: %v", len(got), takesTurns(plan))
		}
		if i := slices.IndexFunc(got, func(e event) bool { return e.value < delay }); i >= 0 {
			t.Errorf("a lookup found the update at %s after %d ms", got[i].key, got[i].value)
		}
	}
}

// If the clock of a processor that runs ahead of a detour waited for it, the processor would get
// its records long before the timers that precede them.
func TestDetourDoesNotDelayTimers(t *testing.T) {
	t.Parallel()
	ticks := func(keys serde.Serde[string]) (calls []string) {
		b := streams.NewBuilder()
		in := textSource(b, "in")
		var latest time.Time
		textProcessor{
			init: func(c *textContext) error {
				c.ScheduleStreamTime(time.Minute, func(at time.Time) error {
					calls = append(calls, fmt.Sprint(at.Sub(minute(0)), " after ", latest.Sub(minute(0))))
					return nil
				})
				return nil
			},
			process: func(_ *textContext, r textRecord) error {
				latest = r.Time()
				return nil
			},
		}.addTo(in)
		ignore := func(*textContext, textRecord) error { return nil }
		textProcessor{process: ignore}.addTo(in.WithKeySerde(keys).Merge(in.Repartition().WithKeySerde(keys)))
		r := newTextRun(t, 1)
		r.start(1, build(t, b).Plan(), textConfig())
		for n := range 30 {
			r.put("in", 0, minute(n), "a")
		}
		r.settle()
		return calls
	}
	onlyDecodes := serde.Of(nil, serde.String.Decode) // which rules out a detour
	got := ticks(serde.String)
	want := ticks(onlyDecodes)
	if len(want) == 0 || !slices.Equal(got, want) {
		t.Errorf("the timers fire at %q, and without a detour at %q", got, want)
	}
}

// expectSameWithoutDetour compares the results for a backlog. The topology gets a key serde for its direct
// branch, which allows a detour in one run and rules it out in another.
func expectSameWithoutDetour(t *testing.T, topology func(in, other textStream, keys serde.Serde[string]) textStream) {
	t.Helper()
	results := func(keys serde.Serde[string], isBounded bool, wantDetours int) (values []string) {
		b := streams.NewBuilder()
		topology(textSource(b, "in"), textSource(b, "other"), keys).WithKeySerde(serde.String).To("out")
		plan := build(t, b).Plan()
		if got := countDetours(plan); got != wantDetours {
			t.Errorf("the plan has %d detours, want %d", got, wantDetours)
		}
		r := newTextRun(t, 1)
		for n := range 30 {
			r.put("in", 0, minute(25*n), fmt.Sprint(n%4))
			r.put("other", 0, minute(25*n), "other")
		}
		config := textConfig()
		config.Bounded = isBounded
		r.start(1, plan, config)
		r.settle()
		r.expectNothingLeft()
		for _, result := range r.read("out") {
			values = append(values, string(result.Value))
		}
		return values
	}
	onlyDecodes := serde.Of(nil, serde.String.Decode)
	for _, isBounded := range []bool{false, true} {
		got := results(serde.String, isBounded, 1 /* wantDetours */)
		want := results(onlyDecodes, isBounded, 0 /* wantDetours */)
		if len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("bounded %v: got %q, and without a detour %q", isBounded, got, want)
		}
	}
}

func TestProcessorBehindSharedDetour(t *testing.T) {
	t.Parallel()
	expectSameWithoutDetour(t, func(in, _ textStream, keys serde.Serde[string]) textStream {
		direct := in.WithKeySerde(keys)
		marked := streams.MapValues(direct, func(v string) string { return v + "!" })
		return textProcessor{process: func(c *textContext, r textRecord) error {
			c.Forward(r)
			return nil
		}}.addTo(direct.Merge(in.Repartition()).Merge(marked))
	})
}

// The copies of a detour's records may come from timers.
func TestDetourWithCopiesFromTimers(t *testing.T) {
	t.Parallel()
	expectSameWithoutDetour(t, func(in, _ textStream, keys serde.Serde[string]) textStream {
		reminders := remind(in, "reminders").GroupByKey().Count()
		return streams.JoinTable(in.WithKeySerde(keys), reminders, func(_ string, count int64) string {
			return fmt.Sprint(count)
		})
	})
}
