package batchtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// In these tests the topic in is a table. A left join holds the records of other before they look it up.

func heldForAMinute(s valueStream) valueStream {
	none := s.Filter(func(string, int64) bool { return false })
	keepLeft := func(v int64, _ streams.Opt[int64]) int64 { return v }
	return streams.LeftJoin(s, none, streams.Between(0, time.Minute), keepLeft)
}

func heldLookupPlan(t *testing.T, table func(valueStream) valueTable, looksUp bool) *taskrunner.Plan {
	b := streams.NewBuilder().UseJSON()
	rows := table(streams.Source(b, "in", serde.String, serde.Int64))
	lookups := streams.Source(b, "other", serde.String, serde.Int64)
	enrich(lookups, rows) // keeps both topics in one sub-topology
	held := heldForAMinute(lookups)
	if looksUp {
		streams.LeftJoinTable(held, rows, pairWithOptional).To("out")
	}
	return build(t, b).Plan()
}

func plainRows(s valueStream) valueTable { return s.ToTable(streams.Materialized("rows")) }

func (r textRun) expectLookups(lookups, history []event) {
	r.t.Helper()
	shape := lookupShape{history: func(updates []event) []event { return updates }}
	if wrong := shape.countWrong(r, lookups, history); wrong > 0 {
		r.t.Errorf("%d lookups are wrong", wrong)
	}
	r.expectLate(0)
}

func TestHeldLookupsFindReplacedRows(t *testing.T) {
	t.Parallel()
	updates := []event{versionOfA(10), versionOfA(20), deletionOfA(30), versionOfA(40), deletionOfA(50)}
	lookups := []event{rowOfA(5), rowOfA(11), rowOfA(29), rowOfA(31), rowOfA(41), {"b", newValue(43, 1)}}
	for _, cacheBytes := range []int64{0, 1} {
		r := newTextRun(t, 1)
		r.sendBatches("in", 1, updates...)
		r.sendBatches("other", 1, lookups...)
		config := textConfig()
		config.CacheBytes = cacheBytes
		r.start(1, heldLookupPlan(t, plainRows, true /* looksUp */), config)
		r.settle()
		r.runBounded(false /* keepOpen */) // restarts the instance
		r.expectLookups(lookups, updates)
	}
}

func TestReplacedRowIsNotModifiedInPlace(t *testing.T) {
	t.Parallel()
	table := func(s valueStream) valueTable {
		add := func(_ string, v int64, total []int64) []int64 {
			total[0] = sum(total[0], v)
			return total
		}
		totals := streams.Aggregate(s.GroupByKey(), func() []int64 { return []int64{0} }, add, streams.InPlace())
		return streams.MapTable(totals, func(total []int64) int64 { return total[0] })
	}
	r := newTextRun(t, 1)
	updates := orderedEvents(r.Rand, 20, 1000)
	lookups := orderedEvents(r.Rand, 20, 1001)
	r.sendBatches("in", 5, updates...)
	r.sendBatches("other", 5, lookups...)
	r.start(1, heldLookupPlan(t, table, true /* looksUp */), textConfig())
	r.runBounded(false /* keepOpen */)
	r.expectLookups(lookups, batchFold(updates, sum))
}

func TestLookupIsCountedIfItsRowWasReplacedByAnotherDeployment(t *testing.T) {
	t.Parallel()
	for _, between := range []string{"added", "removed", "arrival order"} {
		t.Run(between, func(t *testing.T) {
			r := newTextRun(t, 1)
			r.start(1, heldLookupPlan(t, plainRows, between != "added"), textConfig())
			r.sendEach("in", versionOfA(10))
			r.sendEach("other", rowOfA(11))
			i := r.instances[0]
			i.config.ArrivalOrder = between == "arrival order"
			i.plan = heldLookupPlan(t, plainRows, i.config.ArrivalOrder)
			i.restart()
			r.sendEach("in", versionOfA(20))
			i.config.ArrivalOrder = false
			i.plan = heldLookupPlan(t, plainRows, true /* looksUp */)
			r.runBounded(false /* keepOpen */)
			r.expectOutOfOrder()
		})
	}
}

func TestReplacedRowsHaveALimitAndExpire(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes a second")
	}
	const updates = 20_000
	r := newTextRun(t, 1)
	config := textConfig()
	config.CacheBytes = 100_000
	r.start(1, heldLookupPlan(t, plainRows, true /* looksUp */), config)
	log := r.captureLog()
	r.instances[0].restart()
	r.sendEach("other", event{"without a row", newValue(1, 1)})
	r.sendBatches("in", 500, orderedEvents(r.Rand, updates, 2)...)
	r.settle()
	changelog, _, err := r.cluster.Committed(moldau.TopicPartition{Topic: application + "-rows-replaced-changelog"}, 0)
	r.must(err)
	kept := len(changelog)
	if kept == 0 || kept > updates/2 || !strings.Contains(log.String(), "too many updates") {
		t.Errorf("kept %d rows, and logged %q", kept, log)
	}

	r.sendEach("other", rowOfA(200_001), rowOfA(200_003))
	r.sendEach("in", versionOfA(200_004))
	r.runBounded(false /* keepOpen */)
	r.expectLate(0)
}

// The timer fires when the row b is deleted, and c is inserted. A punctuation sees those changes.
func TestTimerScansTheTableAsOfItsTime(t *testing.T) {
	t.Parallel()
	for _, restarts := range []bool{false, true} {
		b := streams.NewBuilder()
		table := streams.TableSource(b, "in", serde.String, serde.Int64)
		timers := streams.NewTimers("timers", serde.String)
		seen := make(map[string]string)
		p := textProcessor{process: func(*textContext, textRecord) error { return nil }}
		p.init = func(c *textContext) error {
			scan := func(reader string, _ time.Time) error {
				seen[reader] = ""
				for row, err := range table.Open(c).All() {
					if err != nil {
						return err
					}
					seen[reader] += fmt.Sprint(row.Key, timeOf(row.Value))
				}
				return nil
			}
			c.ScheduleStreamTime(time.Millisecond, func(at time.Time) error { return scan("punctuation", at) })
			return timers.Open(c, scan).Set("timer", time.UnixMilli(15))
		}
		p.addTo(textSource(b, "other"), streams.WithStores(table, timers))
		r := newTextRun(t, 1)
		r.start(1, build(t, b).Plan(), textConfig())
		r.sendEach("in", versionOfA(10), event{"b", newValue(12, 1)})
		r.sendEach("in", versionOfA(20), event{"b", newValue(22, 0)}, event{"c", newValue(24, 1)})
		if restarts {
			r.instances[0].restart()
		}
		r.sendEach("other", rowOfA(17), rowOfA(19))
		if seen["timer"] != "a10b12" || seen["punctuation"] != "a20c24" {
			t.Errorf("restarts %v: the scans have seen %v", restarts, seen)
		}
		r.expectLate(0)
	}
}

// The table is complete some commits after the stream, and the windows must wait for the timers.
func TestRunToEndClosesWindowsAfterTheTimersBeforeThem(t *testing.T) {
	t.Parallel()
	ttl := streams.TimeToLive(time.Hour)
	for name, table := range map[string]func(valueStream) valueTable{
		"repartitioned":   func(s valueStream) valueTable { return s.Repartition().Repartition().ToTable() },
		"delayed":         func(s valueStream) valueTable { return heldForAMinute(s).Repartition().ToTable() },
		"expiring groups": func(s valueStream) valueTable { return groupSizes(s.Repartition().ToTable(ttl)) },
	} {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder().UseJSON()
			rows := table(streams.Source(b, "in", serde.String, serde.Int64))
			p := timeoutProcessor{timers: streams.NewTimers("timers", serde.String), timeout: 10, table: &rows}
			supplier := func() streams.Processor[string, int64, string, int64] { return new(p) }
			in := streams.Source(b, "other", serde.String, serde.Int64)
			fired := streams.Process(in, supplier, streams.WithStores(p.timers, rows))
			counts := streams.CountWindows(fired.GroupByKey(), streams.Tumbling(time.Hour), streams.EmitFinal())
			withoutWindows(counts).To("out")
			r := newTextRun(t, 1)
			r.sendBatches("in", 1, versionOfA(2))
			r.sendBatches("other", 1, rowOfA(11), event{"b", newValue(31, 1)}, event{"c", newValue(33, 1)})
			r.start(1, build(t, b).Plan(), textConfig())
			r.runBounded(false /* keepOpen */)
			if windows := len(r.read("out")); windows != 3 {
				t.Errorf("got %d windows, want 3", windows)
			}
		})
	}
}

// lookUpInTimers looks up each key of the topic other 30 ms after its last record.
func lookUpInTimers(b *streams.Builder, rows valueTable) {
	readInTimers(b, rows, 0 /* read */).To("out")
}

// readInTimers is like lookUpInTimers for any kind of read of a timeoutProcessor.
func readInTimers(b *streams.Builder, rows valueTable, read int) valueStream {
	p := timeoutProcessor{timers: streams.NewTimers("timers", serde.String), timeout: 30, table: &rows, read: read}
	supplier := func() streams.Processor[string, int64, string, int64] { return new(p) }
	in := streams.Source(b, "other", serde.String, serde.Int64)
	return streams.Process(in, supplier, streams.WithStores(p.timers, rows))
}

func TestLastTimerOfARunDecidesByItsOwnTimeWhatHasExpired(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	rows := streams.Source(b, "in", serde.String, serde.Int64).ToTable(streams.TimeToLive(millis(20)))
	lookUpInTimers(b, rows)
	r := newTextRun(t, 1)
	r.sendBatches("in", 1, versionOfA(10))
	r.sendBatches("other", 1, rowOfA(11))
	r.start(1, build(t, b).Plan(), textConfig())
	r.runBounded(false /* keepOpen */)
	r.expectLookups([]event{rowOfA(41)}, nil /* history */)
}

func TestQuietTableDelaysNoTimerDespiteMaxTaskIdle(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	lookUpInTimers(b, streams.TableSource(b, "in", serde.String, serde.Int64))
	config := textConfig()
	config.MaxTaskIdle = 5 * time.Second
	config.AdvanceWhenIdle = true
	r := newTextRun(t, 1)
	r.sendBatches("in", 1, versionOfA(10))
	r.sendBatches("other", 1, rowOfA(11))
	r.start(1, build(t, b).Plan(), config)
	for r.elapsed < idleTimeout+5*config.MaxTaskIdle {
		r.advance(time.Second)
	}
	r.expectLookups([]event{rowOfA(41)}, []event{versionOfA(10)})
}

// The table is complete some commits after the stream, whose watermark has passed the timer and its window.
func TestCatchUpLeavesNoDueTimer(t *testing.T) {
	t.Parallel()
	ttl := streams.TimeToLive(time.Hour)
	for name, table := range map[string]func(valueStream) valueTable{
		"plain":           plainRows,
		"repartitioned":   func(s valueStream) valueTable { return s.Repartition().Repartition().ToTable() },
		"delayed":         func(s valueStream) valueTable { return heldForAMinute(s).Repartition().ToTable() },
		"expiring groups": func(s valueStream) valueTable { return groupSizes(s.Repartition().ToTable(ttl)) },
	} {
		for _, maxTaskIdle := range []time.Duration{0, time.Minute} {
			t.Run(fmt.Sprint(name, "/", maxTaskIdle), func(t *testing.T) {
				b := streams.NewBuilder().UseJSON()
				fired := readInTimers(b, table(streams.Source(b, "in", serde.String, serde.Int64)), 0 /* read */)
				counts := streams.CountWindows(fired.GroupByKey(), streams.Tumbling(millis(50)), streams.EmitFinal())
				withoutWindows(counts).To("out")
				config := textConfig()
				config.MaxTaskIdle = maxTaskIdle
				r := newTextRun(t, 1)
				r.sendBatches("in", 1, versionOfA(2), versionOfA(20))
				r.sendBatches("other", 1, rowOfA(11), event{"b", newValue(101, 1)})
				r.sendBatches("other", 1, event{"c", newValue(201, 1)}, event{"c", newValue(203, 1)})
				r.start(1, build(t, b).Plan(), config)
				r.runBounded(true /* keepOpen */)
				if windows := len(r.read("out")); windows != 2 {
					t.Errorf("got %d windows, want 2", windows)
				}
			})
		}
	}
}

// forEachTimerTable runs a test with a table of the topic in, with and without repartition topics.
func forEachTimerTable(t *testing.T, test func(*testing.T, *streams.Builder)) {
	for name, table := range map[string]func(valueStream) valueTable{
		"plain":         plainRows,
		"repartitioned": func(s valueStream) valueTable { return s.Repartition().Repartition().ToTable() },
	} {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder()
			lookUpInTimers(b, table(streams.Source(b, "in", serde.String, serde.Int64)))
			test(t, b)
		})
	}
}

// When the input becomes idle, one commit makes the deletion due and lets the watermark pass the timer.
func TestTimerWaitsForTheSortedUpdatesOfItsTable(t *testing.T) {
	t.Parallel()
	forEachTimerTable(t, func(t *testing.T, b *streams.Builder) {
		plan := build(t, b.SortInputs(0)).Plan()
		for _, polls := range []int{1, 2} { // a cut takes two polls
			config := textConfig()
			config.CommitInterval = time.Second
			r := newTextRun(t, 1)
			r.start(1, plan, config)
			updates := []event{versionOfA(10), versionOfA(20), deletionOfA(40)}
			r.sendEach("other", rowOfA(11), event{"b", newValue(101, 1)})
			r.sendEach("in", updates...)
			r.elapsed += idleTimeout
			i := r.instances[0]
			for range polls {
				r.must(i.runner.PollOnce(i.now()))
			}
			r.settle()
			r.expectLookups([]event{rowOfA(41)}, updates)
		}
	})
}

func TestTimerFollowsAnUpdateWithItsOwnTime(t *testing.T) {
	t.Parallel()
	for _, sorts := range []bool{false, true} {
		forEachTimerTable(t, func(t *testing.T, b *streams.Builder) {
			if sorts {
				b.SortInputs(0)
			}
			r := newTextRun(t, 1)
			updates := []event{versionOfA(10), versionOfA(20), deletionOfA(41)}
			r.sendBatches("in", 1, updates...)
			r.sendBatches("other", 1, rowOfA(11), event{"b", newValue(101, 1)})
			r.start(1, build(t, b).Plan(), textConfig())
			r.settle()
			r.sendEach("in", versionOfA(100))
			r.expectLookups([]event{rowOfA(41)}, updates)
		})
	}
}

func TestLookupIsCountedIfTheLossOfItsReplacedRowWasAccepted(t *testing.T) {
	t.Parallel()
	for _, seeks := range []bool{false, true} {
		r := newTextRun(t, 1)
		r.start(1, heldLookupPlan(t, plainRows, true /* looksUp */), textConfig())
		r.sendEach("in", versionOfA(10))
		r.sendEach("other", rowOfA(11))
		r.sendEach("in", deletionOfA(20))
		r.cluster.DeleteTopic(application + "-rows-replaced-changelog")
		r.instances[0].config.Engine = state.NewMemory()
		if seeks {
			r.seek("in", 0)
		}
		r.accept()
		r.runBounded(false /* keepOpen */)
		r.expectOutOfOrder()
	}
}

// A seek erases the time of the stream's partition, but the left join still holds its record.
func TestReplacedRowsAreKeptAfterASeek(t *testing.T) {
	t.Parallel()
	for _, repartitions := range []bool{false, true} {
		b := streams.NewBuilder().UseJSON()
		rows := plainRows(streams.Source(b, "in", serde.String, serde.Int64))
		held := heldForAMinute(streams.Source(b, "other", serde.String, serde.Int64))
		if repartitions {
			held = held.Repartition()
		}
		streams.LeftJoinTable(held, rows, pairWithOptional).To("out")
		r := newTextRun(t, 1)
		r.start(1, build(t, b).Plan(), textConfig())
		r.sendEach("in", versionOfA(10))
		r.sendEach("other", rowOfA(11))
		r.seek("other", 0)
		r.accept()
		r.instances[0].restart()
		r.sendEach("in", versionOfA(20))
		r.runBounded(false /* keepOpen */)
		r.expectLookups([]event{rowOfA(11)}, []event{versionOfA(10), versionOfA(20)})
	}
}

// The first run ends with the time 41, whose records it leaves in the sort.
func TestCatchUpKeepsATimerBehindASortedUpdateWithItsOwnTime(t *testing.T) {
	t.Parallel()
	forEachTimerTable(t, func(t *testing.T, b *streams.Builder) {
		r := newTextRun(t, 1)
		updates := []event{versionOfA(10), versionOfA(20), deletionOfA(41)}
		r.sendBatches("in", 1, updates...)
		r.sendBatches("other", 1, rowOfA(11), event{"b", newValue(41, 1)})
		r.start(1, build(t, b.SortInputs(0)).Plan(), textConfig())
		r.runBounded(true /* keepOpen */)
		r.runBounded(false /* keepOpen */)
		r.expectLookups([]event{rowOfA(41), {"b", newValue(71, 1)}}, updates)
	})
}

// Both tables have an update at 41, and the one that the timer does not read is declared first.
func TestUpdateOfAnotherTableFiresNoTimerWithItsOwnTime(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder().SortInputs(0)
	joined := streams.TableSource(b, "customers", serde.String, serde.Int64)
	rows := streams.TableSource(b, "in", serde.String, serde.Int64)
	keepValue := func(v int64, _ streams.Opt[int64]) int64 { return v }
	in := streams.LeftJoinTable(streams.Source(b, "other", serde.String, serde.Int64), joined, keepValue)
	p := timeoutProcessor{timers: streams.NewTimers("timers", serde.String), timeout: 30, table: &rows}
	supplier := func() streams.Processor[string, int64, string, int64] { return new(p) }
	streams.Process(in, supplier, streams.WithStores(p.timers, rows)).To("out")
	r := newTextRun(t, 1)
	r.must(r.cluster.CreateTopics(t.Context(), []cluster.Topic{{Name: "customers", Partitions: 1}}))
	updates := []event{versionOfA(10), versionOfA(41), versionOfA(100)}
	r.sendBatches("customers", 1, updates...)
	r.sendBatches("in", 1, updates...)
	r.sendBatches("other", 1, rowOfA(11), event{"b", newValue(101, 1)})
	r.start(1, build(t, b).Plan(), textConfig())
	r.settle()
	r.expectLookups([]event{rowOfA(41)}, updates)
}

// sendAsBacklog repeats the last event so often that the records move the watermark without a poll.
func (r textRun) sendAsBacklog(topic string, events ...event) {
	repeated := slices.Repeat(events[len(events)-1:], 1100)
	r.sendBatches(topic, 100, slices.Concat(events, repeated)...)
}

// Another processor of the task gets the table's input, or one that precedes it at equal timestamps.
func TestRecordOfAnotherProcessorFiresNoTimerBeforeAnUpdate(t *testing.T) {
	t.Parallel()
	for _, topic := range []string{"in", "customers"} {
		t.Run(topic, func(t *testing.T) {
			b := streams.NewBuilder().SortInputs(0)
			sources := map[string]valueStream{
				"customers": streams.Source(b, "customers", serde.String, serde.Int64),
				"in":        streams.Source(b, "in", serde.String, serde.Int64),
			}
			sources["customers"].Merge(sources["in"]) // keeps both topics in one sub-topology
			lookUpInTimers(b, plainRows(sources["in"]))
			processWith(sources[topic], func(*valueContext, valueRecord) error { return nil })
			r := newTextRun(t, 1)
			r.createTopic("customers", 1)
			updates := []event{versionOfA(10), rowOf("b", 41), versionOfA(41), versionOfA(100)}
			r.sendAsBacklog("customers", updates...)
			r.sendAsBacklog("in", updates...)
			r.sendAsBacklog("other", rowOfA(11), rowOf("b", 81), rowOf("b", 101))
			r.start(1, build(t, b).Plan(), textConfig())
			r.settle()
			r.expectLookups([]event{rowOfA(41)}, updates)
		})
	}
}

// The other processor's input does not wait for the table, which is some commits behind.
func TestInputThatRunsAheadOfATableFiresNoTimer(t *testing.T) {
	t.Parallel()
	for _, sorts := range []bool{false, true} {
		t.Run(fmt.Sprint(sorts), func(t *testing.T) {
			b := streams.NewBuilder()
			if sorts {
				b.SortInputs(0)
			}
			in := streams.Source(b, "in", serde.String, serde.Int64)
			returned := in.Repartition()
			in.Merge(returned) // keeps both topics in one sub-topology
			lookUpInTimers(b, plainRows(returned))
			processWith(in, func(*valueContext, valueRecord) error { return nil })
			r := newTextRun(t, 1)
			r.start(1, build(t, b).Plan(), textConfig())
			r.sendEach("in", versionOfA(10), versionOfA(12), versionOfA(14))
			r.sendEach("other", rowOfA(11), rowOf("b", 81), rowOf("b", 101))
			updates := []event{versionOfA(20), rowOf("c", 60), rowOf("c", 70), rowOf("c", 100)}
			r.sendAsBacklog("in", updates...)
			r.settle()
			r.expectLookups([]event{rowOfA(41)}, updates)
		})
	}
}

// The input that runs ahead raises the clock's highest timestamp, and the timers' own input is idle. A
// record of a third input shows only that the table is complete up to that record.
func TestEarlierLookupFiresNoTimerBeforeAnUpdate(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	in := streams.Source(b, "in", serde.String, serde.Int64)
	returned := in.Repartition(streams.Named("returned"))
	in.Merge(returned) // keeps both topics in one sub-topology
	rows := plainRows(returned)
	lookUpInTimers(b, rows)
	processWith(in, func(*valueContext, valueRecord) error { return nil })
	enrich(streams.Source(b, "orders", serde.String, serde.Int64), rows)
	r := newTextRun(t, 1)
	r.createTopic("orders", 1)
	r.start(1, build(t, b).Plan(), textConfig())
	r.sendEach("in", versionOfA(10), versionOfA(12), versionOfA(14))
	r.sendEach("other", rowOfA(11))
	r.advance(idleTimeout)

	r.instances[0].stalledTopic = application + "-returned-repartition"
	updates := []event{versionOfA(20), rowOf("c", 60), rowOf("c", 70), rowOf("c", 100)}
	r.sendEach("in", updates...)
	r.sendEach("orders", rowOf("b", 15))
	r.instances[0].stalledTopic = ""
	r.settle()
	r.expectLookups([]event{rowOfA(41)}, updates)
}
