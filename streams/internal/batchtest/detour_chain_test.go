package batchtest

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// throughTwoDetours turns each record with the key "a" into four large ones, which pass one detour. Those
// whose number is in kept pass a second detour as small records.
func throughTwoDetours(in textStream, kept string) textStream {
	wanted := in.Filter(func(key, _ string) bool { return key == "a" })
	large := streams.FlatMapValues(wanted, func(string) iter.Seq[string] {
		padding := strings.Repeat(" ", 100_000)
		return slices.Values([]string{"1" + padding, "2" + padding, "3" + padding, "4" + padding})
	})
	counts := in.Filter(func(string, string) bool { return false }).Repartition().GroupByKey().Count()
	numbers := streams.LeftJoinTable(large, counts, func(v string, _ streams.Opt[int64]) string { return v[:1] })
	numbers = numbers.Filter(func(_, number string) bool { return strings.Contains(kept, number) })
	return withEmptyCopies(numbers, numbers)
}

// interruptFirstDetour runs a topology with throughTwoDetours. The record "a" at minute 2 gets through
// the first detour in two parts, between which meanwhile is called.
func interruptFirstDetour(t *testing.T, plan *taskrunner.Plan, restarts bool, meanwhile func(textRun)) {
	if countDetours(plan) != 2 {
		t.Fatalf("the plan has %d detours, want 2", countDetours(plan))
	}
	r := newTextRun(t, 1)
	r.start(1, plan, textConfig())
	owner := r.instances[0]
	for range 2 { // so that the watermark is known
		r.put("in", 0, minute(1), "ignored")
		r.settle()
	}
	owner.shortDetour.Store(true)
	r.put("in", 0, minute(2), "a")
	r.settle()
	if restarts {
		owner.kill()
		owner.shortDetour.Store(false) // a starting instance reads the end of the topic
		owner.restart()
		owner.shortDetour.Store(true)
	}
	meanwhile(r)
	r.settle()
	owner.shortDetour.Store(false)
	r.settle()
	r.expectNothingLeft()
}

func TestTimerWaitsForResultsInTwoDetours(t *testing.T) {
	t.Parallel()
	due := streams.NewTimers("due", serde.String)
	for name, timers := range map[string]streams.Timers[string]{"stream time": due, "wall clock": due.WallClock()} {
		for _, kept := range []string{"1234", "14", "1", "4"} {
			for _, restarts := range []bool{false, true} {
				t.Run(fmt.Sprint(name, "/", kept, "/", restarts), func(t *testing.T) {
					b := streams.NewBuilder()
					var p countingProcessor
					p.addTo(throughTwoDetours(textSource(b, "in"), kept), timers)
					interruptFirstDetour(t, build(t, b).Plan(), restarts, func(textRun) {})
					if !slices.Equal(p.firedAt, []int{len(kept)}) {
						t.Errorf("timers fire after %v of %d records", p.firedAt, len(kept))
					}
				})
			}
		}
	}
}

// Commits fall between the results of a backlog, in both detours.
func TestBacklogInTwoDetours(t *testing.T) {
	t.Parallel()
	const records = 20
	for _, arrivalOrder := range []bool{false, true} {
		b := streams.NewBuilder()
		var p countingProcessor
		p.addTo(throughTwoDetours(textSource(b, "in"), "134"), streams.NewTimers("due", serde.String))
		config := textConfig()
		config.CommitInterval = 0
		r := newTextRun(t, 1)
		r.start(1, build(t, b).Plan(), config)
		r.instances[0].shortDetour.Store(true)
		for n := range records {
			r.put("in", 0, minute(n), "a")
		}
		r.settle()
		r.instances[0].shortDetour.Store(false)
		r.restartWithArrivalOrder(arrivalOrder)
		r.settle()
		isWithin := func(count int) bool { return count%3 != 0 }
		if slices.ContainsFunc(p.firedAt, isWithin) || !slices.Contains(p.firedAt, 3*records) {
			t.Errorf("arrival order %v: timers fire after %v of %d records", arrivalOrder, p.firedAt, p.records)
		}
	}
}

// The first result that reaches the second detour continues nothing there, so an older record precedes it.
func TestOlderRecordPrecedesResultsInTwoDetours(t *testing.T) {
	t.Parallel()
	for _, kept := range []string{"1234", "4"} {
		for _, restarts := range []bool{false, true} {
			b := streams.NewBuilder()
			var got string
			textProcessor{process: func(_ *textContext, r textRecord) error {
				got += r.Value
				return nil
			}}.addTo(throughTwoDetours(textSource(b, "in"), kept).Merge(textSource(b, "other")))
			interruptFirstDetour(t, build(t, b).Plan(), restarts, func(r textRun) { r.put("other", 0, minute(1), "b") })
			if want := "b" + kept; got != want {
				t.Errorf("restart %v: the processor gets %s, want %s", restarts, got, want)
			}
		}
	}
}
