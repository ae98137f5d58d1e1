package batchtest

import (
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

func repeatValues(s textStream, count int) textStream {
	repeated := streams.FlatMapValues(s, func(v string) iter.Seq[string] {
		return slices.Values(slices.Repeat([]string{v}, count))
	})
	return repeated.WithValueSerde(serde.String)
}

// withEmptyCopies merges direct with a repartitioned branch of in that has no records.
func withEmptyCopies(direct, in textStream) textStream {
	return direct.Merge(in.Filter(func(string, string) bool { return false }).Repartition())
}

// expectNoTimerWithin checks that a processor gets all results of each input record between two timers.
func expectNoTimerWithin(t *testing.T, results int, input func(in textStream) textStream) {
	t.Helper()
	b := streams.NewBuilder()
	var p countingProcessor
	p.addTo(input(textSource(b, "in")), streams.NewTimers("due", serde.String))
	plan := build(t, b).Plan()
	if countDetours(plan) != 1 || takesTurns(plan) {
		t.Errorf("the plan has %d detours, and takes turns: %v", countDetours(plan), takesTurns(plan))
	}
	r := newTextRun(t, 1)
	r.start(1, plan, textConfig())
	const records = 12
	for n := range records {
		r.put("in", 0, minute(n), "a")
		if n%3 != 1 { // some records have a successor in their batch
			r.settle()
		}
	}
	isWithin := func(count int) bool { return count%results != 0 }
	isLastMissing := !slices.Contains(p.firedAt, records*results)
	if slices.ContainsFunc(p.firedAt, isWithin) || isLastMissing {
		t.Errorf("timers fire after %v of %d records, want multiples of %d", p.firedAt, p.records, results)
	}
}

func TestTimerDoesNotFireWithinFlatMap(t *testing.T) {
	t.Parallel()
	expectNoTimerWithin(t, 3, func(in textStream) textStream { return withEmptyCopies(repeatValues(in, 3), in) })
}

func TestTimerDoesNotFireWithinSharedDetour(t *testing.T) {
	t.Parallel()
	expectNoTimerWithin(t, 3, func(in textStream) textStream {
		return withEmptyCopies(repeatValues(in, 2), in).Merge(in)
	})
}

// countingProcessor counts its records. Each of them sets a timer that is due at once.
type countingProcessor struct {
	records int
	firedAt []int // the number of records at each timer
}

func (p *countingProcessor) addTo(s textStream, timers streams.Timers[string]) textStream {
	var handle *streams.TimersHandle[string]
	return textProcessor{
		init: func(c *textContext) error {
			handle = timers.Open(c, func(string, time.Time) error {
				p.firedAt = append(p.firedAt, p.records)
				return nil
			})
			return nil
		},
		process: func(*textContext, textRecord) error {
			p.records++
			return handle.Set("another key", minute(0))
		},
	}.addTo(s, streams.WithStores(timers))
}

// The results of one input record take several fetches and commits, and the task may restart between them.
func TestTimerWaitsForRestOfFlatMap(t *testing.T) {
	t.Parallel()
	const results = 4
	due := streams.NewTimers("due", serde.String)
	for name, timers := range map[string]streams.Timers[string]{"stream time": due, "wall clock": due.WallClock()} {
		for _, restarts := range []bool{false, true} {
			b := streams.NewBuilder()
			in := textSource(b, "in")
			wanted := in.Filter(func(key, _ string) bool { return key == "a" })
			large := streams.MapValues(wanted, func(v string) string { return strings.Repeat(v, 100_000) })
			var p countingProcessor
			p.addTo(withEmptyCopies(repeatValues(large, results), in), timers)
			r := newTextRun(t, 1)
			r.start(1, build(t, b).Plan(), textConfig())
			owner := r.instances[0]
			for range 2 { // so that the watermark is known
				r.put("in", 0, minute(1), "ignored")
				r.settle()
			}
			owner.shortDetour.Store(true)
			r.put("in", 0, minute(1), "a")
			r.settle()
			if p.records == 0 || p.records == results {
				t.Fatalf("the first batch has %d of %d records", p.records, results)
			}
			if restarts {
				owner.kill()
				owner.shortDetour.Store(false) // a starting instance reads the end of the topic
				owner.restart()
				owner.shortDetour.Store(true)
				r.settle()
			}
			owner.shortDetour.Store(false)
			r.settle()
			if !slices.Equal(p.firedAt, []int{results}) {
				t.Errorf("%s, restart %v: timers fire after %v of %d records", name, restarts, p.firedAt, results)
			}
		}
	}
}

// A processor before the copies runs ahead of the detour, so its timers must not wait for that.
func TestTimerAheadOfDetourIsNotPostponed(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	in := textSource(b, "in")
	var p countingProcessor
	copies := p.addTo(in, streams.NewTimers("due", serde.String).WallClock())
	counts := copies.WithKeySerde(serde.String).WithValueSerde(serde.String).GroupByKey().Count()
	large := streams.MapValues(in, func(v string) string { return strings.Repeat(v, 100_000) })
	streams.JoinTable(repeatValues(large, 4), counts, func(v string, _ int64) string { return v }).To("out")
	plan := build(t, b).Plan()
	r := newTextRun(t, 1)
	r.start(1, plan, textConfig())
	r.instances[0].shortDetour.Store(true)
	for n := range 3 {
		r.put("in", 0, minute(n), "a")
		r.settle()
	}
	if countDetours(plan) != 1 || !slices.Equal(p.firedAt, []int{1, 2, 3}) {
		t.Errorf("the plan has %d detours, and timers fire after %v records", countDetours(plan), p.firedAt)
	}
}
