package batchtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// The stores in these tests keep their state for a small part of the input's duration, so a store
// that runs ahead of a reader deletes what the reader needs.

const (
	windowSize  = 50 // in milliseconds, like the following
	windowGrace = 20
	shortLife   = 30 // of versions and of the entries of processors
	longDelay   = 120
)

func millis(n int64) time.Duration { return time.Duration(n) * time.Millisecond }

func shortWindows() streams.Windows {
	return streams.Tumbling(millis(windowSize), streams.Grace(millis(windowGrace)))
}

func windowStartAt(at int64) int64 { return at - at%windowSize }

// lookUpPrevious looks each record up in the window before its own. rowOf gets the start of that window.
func lookUpPrevious(s *generatedStream, t windowedTable, rowOf func(id windowID, at int64) int64) *generatedStream {
	boundsOf := func(at int64) (start, end int64) { return windowStartAt(at) - windowSize, windowStartAt(at) }
	keys := streams.TimeWindowedSerde(serde.String, shortWindows())
	return lookUpWindow(s, t, keys, boundsOf, func(key string, at int64) int64 {
		return rowOf(windowID{key, windowStartAt(at) - windowSize}, at)
	})
}

// windowSums returns the sums of s by window, and a function that returns the final ones.
func windowSums(
	s *generatedStream, opts ...streams.WindowAggregateOption,
) (windowedTable, func(windowID, int64) int64) {
	rows := batchHopping(s.want, windowSize, windowSize)
	t := streams.ReduceWindows(s.GroupByKey(), shortWindows(), sum, opts...)
	return t, func(id windowID, _ int64) int64 { return rows[id] }
}

// updatesOf returns each update of t, which has the sums of s by window.
func updatesOf(t windowedTable, s *generatedStream) *generatedStream {
	var want []event
	for _, e := range s.want {
		rows := batchHopping(eventsUntil(s.want, timeOf(e.value)), windowSize, windowSize)
		want = append(want, event{e.key, rows[windowID{e.key, windowStartAt(timeOf(e.value))}]})
	}
	return derive(streams.MapKeys(t.ToStream(), func(w streams.Windowed[string]) string { return w.Key }), want, "updates")
}

// finalsOf returns the final results of t, which has the sums of s by window.
func (in loopInput) finalsOf(t windowedTable, s *generatedStream) *generatedStream {
	return derive(in.windowStream(t), windowEvents(batchHopping(s.want, windowSize, windowSize)), "finals")
}

// delay returns the records of s as the unmatched ones of a left join, which holds each for longDelay.
func (in loopInput) delay(s *generatedStream) *generatedStream {
	none := filterStream(in.stream(9), func(int64) bool { return false })
	unchanged := func(v int64, _ streams.Opt[int64]) int64 { return v }
	joined := streams.LeftJoin(s.Stream, none.Stream, streams.Within(millis(longDelay), streams.Grace(0)), unchanged,
		in.name())
	return derive(joined, s.want, "delay", s)
}

func readersOfWindows() map[string]func(loopInput) *generatedStream {
	return map[string]func(loopInput) *generatedStream{
		"updates look up their table": func(in loopInput) *generatedStream {
			s := in.stream(0, 3, 6)
			t, rowOf := windowSums(s)
			return lookUpPrevious(updatesOf(t, s), t, rowOf)
		},
		"final results look up their table": func(in loopInput) *generatedStream {
			s := in.stream(0, 3, 6)
			t, rowOf := windowSums(s, streams.EmitFinal())
			return lookUpPrevious(in.finalsOf(t, s), t, rowOf)
		},
		"delayed records look up windows": func(in loopInput) *generatedStream {
			t, rowOf := windowSums(in.stream(0, 3, 6))
			return lookUpPrevious(in.delay(in.stream(2, 5)), t, rowOf)
		},
		"delayed records look up a cogroup": func(in loopInput) *generatedStream {
			a, b := in.stream(0, 3), in.stream(6)
			both := streams.Cogroup(a.GroupByKey(), addValue).And(streams.Cogroup(b.GroupByKey(), addValue))
			rows := batchHopping(slices.Concat(a.want, b.want), windowSize, windowSize)
			rowOf := func(id windowID, _ int64) int64 { return rows[id] }
			delayed := in.delay(in.stream(2, 5))
			return lookUpPrevious(delayed, both.AggregateWindows(shortWindows(), zeroValue, in.name()), rowOf)
		},
		"delayed records look up sessions": func(in loopInput) *generatedStream {
			s := in.stream(0) // each record is a session
			t := streams.ReduceSessions(s.GroupByKey(), streams.Session(millis(5), streams.Grace(0)), sum)
			rows := batchSessions(s.want, 5)
			boundsOf := func(at int64) (start, end int64) { return at - at%10, at - at%10 }
			rowOf := func(key string, at int64) int64 { return rows[windowID{key, at - at%10}] }
			keys := streams.SessionWindowedSerde(serde.String)
			return lookUpWindow(in.delay(in.stream(1, 2, 3, 4)), t, keys, boundsOf, rowOf)
		},
		"top rows look up their table": func(in loopInput) *generatedStream {
			s := in.stream(0, 3, 6)
			t, rowOf := windowSums(s)
			rank := func(key string, v int64) (string, int64) { return key, v }
			top := streams.TopNWindows(t, 1, rank).WithValueSerde(serde.JSON[[]streams.KeyValue[string, int64]]())
			best := streams.MapTable(top, func(rows []streams.KeyValue[string, int64]) int64 { return rows[0].Value })
			return lookUpPrevious(in.finalsOf(streams.SuppressUntilWindowCloses(best), s), best, rowOf)
		},
		"windows are joined with their groups": func(in loopInput) *generatedStream {
			s := in.stream(0, 3, 6)
			t, _ := windowSums(s)
			same := func(w streams.Windowed[string], v int64) (streams.Windowed[string], int64) { return w, v }
			groups := streams.GroupTable(t, same).WithKeySerde(streams.TimeWindowedSerde(serde.String, shortWindows()))
			joined := streams.JoinTables(t, groups.Count(), func(v, _ int64) int64 { return v })
			first := streams.ReduceWindows(in.windowStream(joined).GroupByKey(), shortWindows(), latest, streams.EmitFinal())
			unwindowed := streams.MapKeys(first.ToStream(), func(w streams.Windowed[string]) string { return w.Key })
			return derive(unwindowed, windowEvents(batchHopping(s.want, windowSize, windowSize)), "joined")
		},
		"suppressed windows": func(in loopInput) *generatedStream {
			t, rowOf := windowSums(in.stream(0, 3, 6))
			return lookUpPrevious(in.rekey(in.stream(2, 5, 8)), streams.SuppressUntilWindowCloses(t), onceClosed(rowOf))
		},
		"updates look up their suppressed table": func(in loopInput) *generatedStream {
			s := in.stream(0, 3, 6)
			t, rowOf := windowSums(s)
			return lookUpPrevious(updatesOf(t, s), streams.SuppressUntilWindowCloses(t), onceClosed(rowOf))
		},
		"early results": lookUpEarlyResults,
	}
}

func latest(a, b int64) int64 { return max(a, b) }

// onceClosed restricts rowOf to the windows that have closed by the time of the lookup.
func onceClosed(rowOf func(windowID, int64) int64) func(windowID, int64) int64 {
	return func(id windowID, at int64) int64 {
		if at < id.start+windowSize+windowGrace {
			return 0
		}
		return rowOf(id, at)
	}
}

func lookUpEarlyResults(in loopInput) *generatedStream {
	const interval = 25
	s := in.stream(1, 3, 6)
	t, _ := windowSums(s)
	early := streams.SuppressUntilWindowCloses(t, streams.EmitEarly(millis(interval)))
	boundsOf := func(at int64) (start, end int64) { return windowStartAt(at), windowStartAt(at) + windowSize }
	rowOf := func(key string, at int64) int64 {
		before := eventsUntil(s.want, at-at%interval-1)
		return batchHopping(before, windowSize, windowSize)[windowID{key, windowStartAt(at)}]
	}
	keys := streams.TimeWindowedSerde(serde.String, shortWindows())
	return lookUpWindow(in.rekey(in.stream(2, 5, 8, 9)), early, keys, boundsOf, rowOf)
}

func readersOfOtherStores() map[string]func(loopInput) *generatedStream {
	versioned := streams.Versioned(millis(shortLife))
	return map[string]func(loopInput) *generatedStream{
		"updates look up their versions": func(in loopInput) *generatedStream {
			t := in.table(0, versioned)
			return lookUp(in.rekey(derive(t.ToStream(), t.updates, "updates")), t)
		},
		"delayed records look up versions": func(in loopInput) *generatedStream {
			return lookUp(in.rekey(in.delay(in.stream(2, 5))), in.table(0, versioned))
		},
		"delayed records look up versions in their task": func(in loopInput) *generatedStream {
			return lookUp(in.delay(in.stream(2, 5)), in.table(0, versioned))
		},
		"grace period before a repartition topic": func(in loopInput) *generatedStream {
			updates, s := in.rekey(in.rekey(in.stream(0)).repartitioned()), in.stream(2, 5, 8)
			joined := streams.JoinTable(s.Stream, updates.ToTable(versioned), pair, streams.Grace(millis(shortLife)))
			results := in.rekey(derive(joined, batchLookup(s.want, updates.want, false), "grace"))
			t, _ := windowSums(results, streams.EmitFinal())
			return in.finalsOf(t, results)
		},
		"window store":                func(in loopInput) *generatedStream { return in.remember(in.stream(2, 5, 8), false) },
		"window store behind a delay": func(in loopInput) *generatedStream { return in.remember(in.stream(2, 5, 8), true) },
		"window store that an undelayed processor shares": func(in loopInput) *generatedStream {
			s := in.stream(2, 5, 8)
			store := streams.NewWindowStore("seen", serde.String, serde.Int64, 0, millis(shortLife))
			access(s, streams.WithStores(store), func(c *numberContext, r numberRecord) error {
				_, _, err := store.Open(c).Get(r.Key, r.Time())
				return err
			})
			supplier := func() streams.Processor[string, int64, string, int64] { return &lastWindow{store: store} }
			out := streams.ProcessValues(in.delay(s).Stream, supplier, streams.WithStores(store))
			return derive(out, withPrevious(s.want, shortLife), "lastWindow")
		},
		"expiring store behind a delay": func(in loopInput) *generatedStream {
			updates, s := in.stream(0), in.stream(2, 5, 8)
			store := streams.NewKeyValueStore("seen", serde.String, serde.Int64, streams.TimeToLive(millis(shortLife)))
			both := derive(updates.Merge(s.Stream), slices.Concat(updates.want, s.want), "merge")
			supplier := func() streams.Processor[string, int64, string, int64] { return &lastValue{store: store} }
			out := streams.ProcessValues(in.delay(both).Stream, supplier, streams.WithStores(store))
			return derive(out, withPrevious(both.want, shortLife-1), "lastValue")
		},
	}
}

func (s *generatedStream) repartitioned() *generatedStream {
	return derive(s.Repartition(), s.want, "repartition", s)
}

// remember pairs each record with its key's previous one, as long as a window store has that.
func (in loopInput) remember(s *generatedStream, isDelayed bool) *generatedStream {
	if isDelayed {
		s = in.delay(s)
	}
	store := streams.NewWindowStore("seen", serde.String, serde.Int64, 0, millis(shortLife))
	supplier := func() streams.Processor[string, int64, string, int64] { return &lastWindow{store: store} }
	out := streams.ProcessValues(s.Stream, supplier, streams.WithStores(store))
	return derive(out, withPrevious(s.want, shortLife), "lastWindow")
}

// withPrevious pairs each event with the previous one of its key, if that is at most maxAge older.
func withPrevious(events []event, maxAge int64) (all []event) {
	last := make(map[string]int64)
	for _, e := range sortByTime(events) {
		previous := last[e.key]
		if timeOf(e.value)-timeOf(previous) > maxAge {
			previous = 0
		}
		all = append(all, event{e.key, pair(e.value, previous)})
		last[e.key] = e.value
	}
	return all
}

type (
	numberContext = streams.ProcessorContext[string, int64]
	numberRecord  = streams.Record[string, int64]
)

// lastWindow is the processor of remember.
type lastWindow struct {
	store streams.WindowStore[string, int64]
	seen  *streams.WindowHandle[string, int64]
}

func (p *lastWindow) Init(c *numberContext) error {
	p.seen = p.store.Open(c)
	return nil
}

func (p *lastWindow) Process(c *numberContext, r numberRecord) error {
	var previous int64
	for row, err := range p.seen.Fetch(r.Key, time.UnixMilli(0), r.Time()) {
		if err != nil {
			return err
		}
		previous = row.Value
	}
	err := p.seen.Put(r.Key, r.Time(), r.Value)
	r.Value = pair(r.Value, previous)
	c.Forward(r)
	return err
}

// lastValue is like lastWindow with a key-value store.
type lastValue struct {
	store streams.KeyValueStore[string, int64]
	seen  *streams.KeyValueHandle[string, int64]
}

func (p *lastValue) Init(c *numberContext) error {
	p.seen = p.store.Open(c)
	return nil
}

func (p *lastValue) Process(c *numberContext, r numberRecord) error {
	previous, _, err := p.seen.Get(r.Key)
	if err != nil {
		return err
	}
	err = p.seen.Put(r.Key, r.Value)
	r.Value = pair(r.Value, previous)
	c.Forward(r)
	return err
}

// TestStoresWaitForTheirReaders compares live runs with faults, replays and bounded runs with the
// batch answer.
func TestStoresWaitForTheirReaders(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	for _, topologies := range []map[string]func(loopInput) *generatedStream{readersOfWindows(), readersOfOtherStores()} {
		for name, topology := range topologies {
			for seed := range 3 + *generatedSeeds/100 {
				mode := []string{"live", "replay", "bounded"}[seed%3]
				t.Run(fmt.Sprint(name, "/", mode, "/", seed), func(t *testing.T) {
					t.Parallel()
					in := newLoopInput(seed, 390)
					r, _ := in.start(t, topology(in))
					if mode == "bounded" {
						for _, e := range r.input {
							r.send(e)
						}
					} else {
						r.sendAll(mode == "live")
					}
					textRun{r}.runBounded(false)
					if err := r.compare(true, r.read); err != nil {
						t.Error(err)
					}
					r.expectLate(0)
				})
			}
		}
	}
}

// The history waits for a stream whose producer lags, but not for an idle one.
func TestHistoryWaitsForALaggingStream(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	r, _ := in.start(t, lookUp(in.stream(), in.table(0, streams.Versioned(millis(shortLife)))))
	r.neverIdle()
	updateTable := func(times ...int64) {
		for _, at := range times {
			r.sendAt("in1", "a", at)
			r.sendToAllPartitions("in1", at)
			r.settle()
		}
	}
	r.sendToAllPartitions("in0", 1000)
	updateTable(1000, 1100, 1200, 1210)
	r.sendAt("in0", "a", 1050)
	textRun{r}.advance(2 * time.Hour)
	updateTable(1300, 1310)
	r.sendAt("in0", "a", 1150, 1290)
	r.settle()
	if got, want := r.matchTimes(), []int64{1050, 1290}; !slices.Equal(got, want) {
		t.Errorf("the lookups at %v found a version, want those at %v", got, want)
	}
}

// Windows are not kept forever for a delayed stream that has no records.
func TestWindowsDoNotWaitForAnIdleReader(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	t0, rowOf := windowSums(in.stream())
	r, _ := in.start(t, lookUpPrevious(in.delay(in.stream()), t0, rowOf))
	for at := int64(1000); at <= 1500; at += 100 {
		r.sendAt("in0", "a", at)
		r.settle()
	}
	r.sendAt("in1", "a", 1050)
	textRun{r}.runBounded(false)
	want := []event{{"a", pair(newValue(1050, 1), 0)}}
	if got := decodeEvents(r.read("out")); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v, without the window from 1000", got, want)
	}
}

func access(s *generatedStream, store streams.ProcessOption, f storeAccess) *generatedStream {
	supplier := func() streams.Processor[string, int64, string, int64] { return f }
	return &generatedStream{Stream: streams.ProcessValues(s.Stream, supplier, store)}
}

// storeAccess is a processor that calls itself for each record.
type storeAccess func(c *numberContext, r numberRecord) error

func (f storeAccess) Process(c *numberContext, r numberRecord) error { return f(c, r) }
