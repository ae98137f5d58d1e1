package batchtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// expiringUpdates returns the records of s from a table with a time to live, and its tombstones.
func (g *generator) expiringUpdates(s *generatedStream) *generatedStream {
	t := s.ToTable(streams.TimeToLive(g.duration(20)), streams.EmitEach())
	return derive(t.ToStream(), s.want, "expiringUpdates", s)
}

// loopsBehindClocks has loops before which an operator acts on event time, but delays no record.
func loopsBehindClocks() map[string]func(loopInput) *generatedStream {
	return map[string]func(loopInput) *generatedStream{
		"updates of an expiring table": func(in loopInput) *generatedStream {
			return in.lookUpOwnSums(in.expiringUpdates(in.stream(2, 3, 4, 5)))
		},
		"expiring sums of an expiring table": func(in loopInput) *generatedStream {
			s := in.expiringUpdates(in.stream(2, 3, 4, 5))
			updates := in.rekey(withParity(s, 0))
			sums := updates.GroupByKey().Reduce(sum, streams.TimeToLive(in.duration(30)))
			rows := batchExpiringFold(updates.want, sum, 30)
			return lookUp(withParity(s, 1), generatedTable{Table: sums, updates: rows})
		},
		"processors before and behind": func(in loopInput) *generatedStream {
			return in.foldByKey(in.lookUpOwnSums(in.foldByKey(in.stream(2, 3, 4, 5))))
		},
	}
}

func leftJoinWithin(l, r *generatedStream, ms int64) *generatedStream {
	within := streams.Within(time.Duration(ms) * time.Millisecond)
	joined := streams.LeftJoin(l.Stream, r.Stream, within, pairWithOptional)
	return derive(joined, batchJoin(l.want, r.want, ms, ms, true, false), "leftJoin", l, r)
}

// timeout emits a key when it has had no record for timeoutMillis.
type timeout struct {
	timers streams.Timers[string]
	handle *streams.TimersHandle[string]
}

const timeoutMillis = 15

func timeoutEvent(key string, at int64) event { return event{key, newValue(at, mix(uint32(at), 5))} }

func (p *timeout) Init(c *valueContext) error {
	p.handle = p.timers.Open(c, func(key string, at time.Time) error {
		c.Forward(valueRecord{Key: key, Value: timeoutEvent(key, at.UnixMilli()).value})
		return nil
	})
	return nil
}

func (p *timeout) Process(_ *valueContext, r valueRecord) error {
	return p.handle.Set(r.Key, r.Time().Add(timeoutMillis*time.Millisecond))
}

func timeoutsOf(s *generatedStream, name string) *generatedStream {
	timers := streams.NewTimers(name, serde.String)
	supplier := func() streams.Processor[string, int64, string, int64] { return &timeout{timers: timers} }
	var want []event
	for _, e := range batchExpiringFold(s.want, sum, timeoutMillis) {
		if isDeletion(e.value) {
			want = append(want, timeoutEvent(e.key, timeOf(e.value)))
		}
	}
	return derive(streams.Process(s.Stream, supplier, streams.WithStores(timers)), want, "timeouts", s)
}

// loopsOfDelayedRecords has loops whose results are complete only at the end of a bounded run.
func loopsOfDelayedRecords() map[string]func(loopInput) *generatedStream {
	return map[string]func(loopInput) *generatedStream{
		"left join and a processor": func(in loopInput) *generatedStream {
			return in.passThroughProcessor(leftJoinWithin(in.stream(2, 3, 4, 5), in.stream(7), 20))
		},
		"left join and a versioned table": func(in loopInput) *generatedStream {
			s := in.stream(2, 3, 4, 5)
			updates := in.rekey(withParity(s, 0))
			rows := generatedTable{Table: updates.ToTable(streams.Versioned(in.duration(5))), updates: updates.want}
			return lookUp(leftJoinWithin(withParity(s, 1), in.stream(7), 20), rows)
		},
		"timers before": func(in loopInput) *generatedStream {
			return in.passThroughProcessor(timeoutsOf(in.stream(2, 3, 4, 5), "before"))
		},
		"timers ahead and behind": func(in loopInput) *generatedStream {
			s := in.stream(2, 3, 4, 5)
			ahead := timeoutsOf(s, "ahead")
			behind := timeoutsOf(in.lookUpOwnSums(forwardInProcessor(s)), "behind")
			return mergeBoth(in.repartitionByNewKey(ahead), in.repartitionByNewKey(behind))
		},
	}
}

func (r *generatedRun) runToEndOfInput() {
	for _, i := range r.instances {
		i.config.Bounded = true
		i.restart()
	}
	r.settle()
	if !r.instances[r.owners[0]].runner.HasReachedEnd() {
		r.t.Error("the bounded run does not end")
	}
	r.expectNothingLeft()
}

// What a clock emits must not be late behind a detour, even for windows without a grace period.
func TestDetourOfDelayedRecords(t *testing.T) {
	t.Parallel()
	const size = 7
	for name, topology := range loopsOfDelayedRecords() {
		for seed := range max(2, *loopSeeds/6) {
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				t.Parallel()
				in := newLoopInput(seed, 400)
				s := topology(in)
				windows := streams.Tumbling(in.duration(size))
				sums := streams.ReduceWindows(s.GroupByKey(), windows, sum, streams.EmitFinal())
				want := windowEvents(batchHopping(s.want, size, size))
				r, plan := in.start(t, derive(in.windowStream(sums), want, "windows"))
				if seed == 0 {
					r.expectFewCommits(90)
				} else {
					r.sendWithFaults()
				}
				if emitted := len(r.read("out")); emitted < len(want)/2 {
					t.Errorf("only %d of %d windows close before the end of the input", emitted, len(want))
				}
				r.runToEndOfInput()
				if err := r.compare(true, r.read); err != nil || takesTurns(plan) {
					t.Errorf("the plan takes turns: %v; error %v", takesTurns(plan), err)
				}
			})
		}
	}
}

// A record that a clock emits must precede its own copy too, whatever the timestamps are.
func TestDelayedRecordPrecedesItsCopies(t *testing.T) {
	t.Parallel()
	for seed := range max(4, *loopSeeds/3) {
		in := newLoopInput(seed, 0)
		s := in.stream()
		in.addDisorderedInput(120)
		if seed%2 == 0 {
			s = mergeBoth(timeoutsOf(s, "timeouts"), s)
		} else {
			s = leftJoinWithin(s, filterStream(s, isDeletion), 20)
		}
		store := streams.NewKeyValueStore("originals", serde.Int64, serde.Bool)
		processWith(s.Stream, func(c *valueContext, r valueRecord) error {
			return store.Open(c).Put(r.Value, true)
		}, streams.WithStores(store), streams.SkipKeyCheck())
		copies := 0
		some := s.Filter(func(_ string, v int64) bool { return v%2 == 0 }) // so that a copy can overtake
		early := processWith(some.Repartition(), func(c *valueContext, r valueRecord) error {
			copies++
			_, hasOriginal, err := store.Open(c).Get(r.Value)
			if !hasOriginal {
				c.Forward(r)
			}
			return err
		}, streams.WithStores(store), streams.SkipKeyCheck())
		r, plan := in.start(t, &generatedStream{Stream: early})
		r.sendWithFaults()
		r.runToEndOfInput()
		if err := r.compare(true, r.read); err != nil || takesTurns(plan) || copies == 0 {
			t.Errorf("seed %d: %d copies; the plan takes turns: %v; error %v", seed, copies, takesTurns(plan), err)
		}
	}
}

// Behind a detour, the record of a wall-clock timer still reads by the watermark, and not by an
// outlier.
func TestDetourKeepsReadTimeOfWallClockTimer(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	s := textProcessor{
		init: func(c *textContext) error {
			c.ScheduleWallClock(time.Second, func(time.Time) error {
				c.Forward(textRecord{Key: "a", Value: "tick"})
				return nil
			})
			return nil
		},
		process: func(c *textContext, r textRecord) error {
			c.Forward(r)
			return nil
		},
	}.addTo(textSource(b, "in"))
	store := streams.NewKeyValueStore("rows", serde.String, serde.String, streams.TimeToLive(time.Hour))
	var found []string
	textProcessor{process: func(c *textContext, r textRecord) error {
		if r.Value != "tick" {
			return store.Open(c).Put(r.Key, r.Value)
		}
		row, _, err := store.Open(c).Get(r.Key)
		found = append(found, row)
		return err
	}}.addTo(withEmptyCopies(s, s), streams.WithStores(store))
	plan := build(t, b).Plan()
	r := newTextRun(t, 1)
	r.start(1, plan, textConfig())
	r.put("in", 0, minute(1), "a")
	r.put("in", 0, minute(2), "b")
	r.put("in", 0, minute(1000), "outlier")
	r.advance(time.Second)
	r.restartWithArrivalOrder(true)
	r.put("in", 0, minute(3), "b")
	r.advance(time.Second)
	if countDetours(plan) != 1 || !slices.Equal(found, []string{"a", "a"}) {
		t.Errorf("the plan has %d detours, and the timers find %q", countDetours(plan), found)
	}
}

// A record fires the timer of its key early, while an outlier blocks the detour.
func TestEarlyTimerPrecedesItsCopy(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	in := textSource(b, "in")
	reminders := remind(in, "reminders")
	originals := streams.MapValues(reminders, func(string) string { return "original" })
	copies := streams.MapValues(reminders, func(string) string { return "copy" }).Repartition()
	outliers := in.Filter(func(key, _ string) bool { return key == "outlier" })
	var got []string
	textProcessor{process: func(_ *textContext, r textRecord) error {
		got = append(got, r.Value)
		return nil
	}}.addTo(outliers.Merge(originals).Merge(copies))
	plan := build(t, b).Plan()
	r := newTextRun(t, 2) // the empty partition holds the watermark
	r.start(1, plan, textConfig())
	r.put("in", 0, minute(1), "a")
	r.put("in", 0, minute(1000), "outlier")
	r.put("in", 0, minute(70), "a")
	r.settle()
	if want := []string{"outlier", "original", "copy"}; !slices.Equal(got, want) || takesTurns(plan) {
		t.Errorf("got %q, want %q; the plan takes turns: %v", got, want, takesTurns(plan))
	}
}
