package batchtest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// In these tests the topic other is looked up in a table of the topic in. The updates have even
// timestamps, and the lookups odd ones.

// lookupShape is a way to build that table.
type lookupShape struct {
	table func(updates valueStream) valueTable
	// history returns the table's updates for those of the topic, which are in the order of their offsets.
	history     func(updates []event) []event
	inProcessor bool
}

const lookupTimeToLive = 20

func lookupShapes() map[string]lookupShape {
	ttl := streams.TimeToLive(millis(lookupTimeToLive), streams.Grace(time.Hour))
	toTable := func(s valueStream) valueTable { return s.ToTable() }
	unchanged := func(updates []event) []event { return updates }
	sums := func(updates []event) []event { return batchFold(updates, sum) }
	keepAll := func(string, int64) bool { return true }
	return map[string]lookupShape{
		"table":     {table: toTable, history: unchanged},
		"processor": {table: toTable, history: unchanged, inProcessor: true},
		"extractor": {
			table: func(s valueStream) valueTable {
				extract := func(_ string, v int64) time.Time { return time.UnixMilli(timeOf(v)) }
				return s.WithTimestampExtractor(extract).ToTable()
			},
			history: unchanged,
		},
		"filtered table": {
			table:   func(s valueStream) valueTable { return s.ToTable().Filter(keepAll) },
			history: unchanged,
		},
		"versioned": {
			table:   func(s valueStream) valueTable { return s.ToTable(streams.Versioned(time.Hour)) },
			history: sortByTime,
		},
		"filtered stream": {
			table:   func(s valueStream) valueTable { return s.Filter(keepAll).ToTable() },
			history: unchanged,
		},
		"repartitioned": {
			table:   func(s valueStream) valueTable { return s.Repartition().ToTable() },
			history: unchanged,
		},
		"sums": {
			table:   func(s valueStream) valueTable { return s.GroupByKey().Reduce(sum) },
			history: sums,
		},
		"stored copy of sums": {
			table: func(s valueStream) valueTable {
				return s.GroupByKey().Reduce(sum).Filter(keepAll, streams.Materialized("copy"))
			},
			history: sums,
		},
		"expiring sums": {
			table:   func(s valueStream) valueTable { return s.GroupByKey().Reduce(sum, ttl) },
			history: func(updates []event) []event { return batchExpiringFold(updates, sum, lookupTimeToLive) },
		},
	}
}

func (shape lookupShape) start(r textRun, cacheBytes int64) {
	b := streams.NewBuilder()
	table := shape.table(streams.Source(b, "in", serde.String, serde.Int64))
	lookups := streams.Source(b, "other", serde.String, serde.Int64)
	if shape.inProcessor {
		join := func(c *valueContext, r valueRecord) error {
			row, _, err := table.Open(c).Get(r.Key)
			r.Value = pair(r.Value, row)
			c.Forward(r)
			return err
		}
		processWith(lookups, join, streams.WithStores(table)).To("out")
	} else {
		enrich(lookups, table).To("out")
	}
	config := textConfig()
	config.CacheBytes = cacheBytes
	r.start(1, build(r.t, b).Plan(), config)
	r.instances[0].fetchesOneBatch = true
}

// countWrong returns the number of lookups that lack the result of the batch job.
func (shape lookupShape) countWrong(r textRun, lookups, updates []event) int {
	got := decodeEvents(r.read("out"))
	if len(got) != len(lookups) {
		r.t.Errorf("got %d results for %d lookups", len(got), len(lookups))
	}
	return len(subtractEvents(batchLookup(lookups, shape.history(updates), true), got))
}

// orderedEvents returns n events at every second timestamp from first.
func orderedEvents(random *rand.Rand, n int, first int64) (events []event) {
	for i := range int64(n) {
		events = append(events, event{keyOf(random.Uint32(), 5), newValue(first+2*i, random.Uint32()|1)})
	}
	return events
}

func (r textRun) sendBatches(topic string, size int, events ...event) {
	for batch := range slices.Chunk(events, size) {
		var records []record.Record
		for _, e := range batch {
			one := e.record()
			if isDeletion(e.value) {
				one.Value = nil
			}
			records = append(records, one)
		}
		r.sendTo(topic, 0, records...)
	}
}

func TestLookupsFindStragglersInABacklog(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"table", "processor", "extractor", "filtered table", "versioned"} {
		for seed := range uint64(12) {
			shape := lookupShapes()[name]
			r := newTextRun(t, 1)
			r.Rand = rand.New(rand.NewPCG(seed, 0))
			lookups := orderedEvents(r.Rand, 100, 1001)
			updates := orderedEvents(r.Rand, 100, 1000)
			for range 1 + seed*seed {
				i, j := r.IntN(len(updates)), r.IntN(len(updates))
				updates[i], updates[j] = updates[j], updates[i]
				if name != "extractor" && r.IntN(4) == 0 { // a tombstone has no time to extract
					updates[i].value = newValue(timeOf(updates[i].value), 0)
				}
			}
			r.sendBatches("in", 1+r.IntN(30), updates...)
			r.sendBatches("other", 1+r.IntN(30), lookups...)
			shape.start(r, 0)
			r.instances[0].config.CommitInterval = 0
			for range 5 * (seed % 2) {
				r.instances[0].crash(1 + r.Int32N(60))
				r.instances[0].restart()
			}
			r.settle()
			if wrong := shape.countWrong(r, lookups, updates); wrong > 0 {
				t.Errorf("%s, seed %d: %d lookups are wrong", name, seed, wrong)
			}
			r.expectLate(0)
		}
	}
}

func TestOutliersHideNoUpdates(t *testing.T) {
	t.Parallel()
	for name, shape := range lookupShapes() {
		if name == "repartitioned" { // the outliers hide the updates in that topic too
			continue
		}
		for _, cacheBytes := range []int64{0, 4000} {
			r := newTextRun(t, 1)
			lookups := orderedEvents(r.Rand, 200, 1001)
			outlier := event{"fast", newValue(outlierLead, 1)}
			updates := slices.Insert(orderedEvents(r.Rand, 200, 1000), 7, outlier, outlier, outlier)
			r.sendBatches("in", 5, updates...)
			r.sendBatches("other", 5, lookups...)
			shape.start(r, cacheBytes)
			r.settle()
			if wrong := shape.countWrong(r, lookups, updates); wrong > 0 {
				t.Errorf("%s, CacheBytes %d: %d lookups are wrong", name, cacheBytes, wrong)
			}
			r.expectLate(0)
		}
	}
}

// The writer's tasks are further apart than a small preview reaches.
func TestLookupsMissNoRowOfAnotherApplication(t *testing.T) {
	t.Parallel()
	const rows = 4000
	wordAt := func(m int) string { return fmt.Sprint("word", m) }
	for name, toTable := range map[string]func(textStream) streams.Table[string, string]{
		"table":     func(s textStream) streams.Table[string, string] { return s.ToTable() },
		"aggregate": func(s textStream) streams.Table[string, string] { return s.GroupByKey().Reduce(keepRow) },
	} {
		for _, cacheBytes := range []int64{0, 4000} {
			r := newTextRun(t, 1)
			r.writeRekeyed(rows, wordAt)
			for m := range rows {
				r.put("other", 0, minute(m).Add(time.Second), wordAt(m))
			}
			b := streams.NewBuilder()
			streams.JoinTable(textSource(b, "other"), toTable(textSource(b, "in")), keepRow).To("out")
			config := textConfig()
			config.CacheBytes = cacheBytes
			r.start(1, build(t, b).Plan(), config)
			r.runBounded(false /* keepOpen */)
			if joined := len(r.read("out")); joined != rows {
				t.Errorf("%s, CacheBytes %d: joined %d of %d records", name, cacheBytes, joined, rows)
			}
		}
	}
}

// One update or lookup arrives after later ones have been processed.
func TestWrongLookupIsCountedAsLate(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	for name, shape := range lookupShapes() {
		wrongRuns := 0
		for seed := range uint64(45) {
			r := newTextRun(t, 1)
			r.Rand = rand.New(rand.NewPCG(seed, 0))
			evicts := seed%3 == 1
			restarts := seed%3 == 2
			var cacheBytes int64
			if evicts {
				cacheBytes = 1
			}
			shape.start(r, cacheBytes)
			all := sortByTime(slices.Concat(orderedEvents(r.Rand, 20, 1000), orderedEvents(r.Rand, 20, 1001)))
			from := r.IntN(25)
			to := from + 1 + r.IntN(14)
			delayed := all[from]
			passesOwnKey := slices.ContainsFunc(all[from+1:to+1], func(e event) bool { return e.key == delayed.key })
			all = slices.Insert(slices.Delete(all, from, from+1), to, delayed)
			sent := make(map[string][]event)
			for _, e := range all {
				if e == delayed {
					r.settle()
				}
				if e == delayed && restarts {
					r.instances[0].restart()
				}
				topic := []string{"in", "other"}[timeOf(e.value)%2]
				r.sendBatches(topic, 1, e)
				sent[topic] = append(sent[topic], e)
			}
			r.settle()
			isCounted := r.metricTotal("late_records_total") > 0
			if shape.countWrong(r, sent["other"], sent["in"]) > 0 {
				wrongRuns++
				if !isCounted {
					t.Errorf("%s, seed %d: a lookup is wrong, and nothing is counted", name, seed)
				}
			}
			knowsKeys := !evicts && !restarts
			if isCounted && knowsKeys && !passesOwnKey {
				t.Errorf("%s, seed %d: the order of different keys is counted", name, seed)
			}
		}
		if wrongRuns == 0 {
			t.Errorf("%s: no lookup was wrong", name)
		}
	}
}

// The stream is further behind than the history retention, and its time then takes a large step.
func TestJoinWithGraceFindsVersionsForALaggingStream(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 2)
	b := streams.NewBuilder()
	versioned := streams.Versioned(time.Minute)
	table := streams.TableSource(b, "in", serde.String, serde.String, versioned, streams.SkipKeyCheck())
	lookups := streams.Source(b, "other", serde.String, serde.String, streams.SkipKeyCheck())
	streams.JoinTable(lookups, table, keepRow, streams.Grace(0)).To("out")
	r.start(1, build(t, b).Plan(), textConfig())
	for m := range 30 {
		r.put("in", 0, minute(m), "a")
		r.put("in", 1, minute(m), "b")
		r.settle()
	}
	r.putRange("other", 1, 20, "a")
	r.settle()
	r.put("other", 1, minute(20), "b")
	r.put("other", 1, minute(21), "b")
	r.settle()
	r.runBounded(false /* keepOpen */)
	if joined := len(r.read("out")); joined != 22 {
		t.Errorf("joined %d of 22 records", joined)
	}
	r.expectLate(0)
}

// The left row arrives after a lookup has missed it, and after a later change of the right row.
func TestLaggingSideOfALookedUpJoinIsCounted(t *testing.T) {
	t.Parallel()
	sameKey := func(key string, _ int64) (string, bool) { return key, true }
	for name, join := range map[string]func(left, right valueTable) valueTable{
		"stored join": func(left, right valueTable) valueTable {
			return streams.JoinTables(left, right, pair, streams.Materialized("joined"))
		},
		"foreign key": func(left, right valueTable) valueTable {
			return streams.JoinForeignKey(left, right, sameKey, pair)
		},
	} {
		for change, hash := range map[string]uint32{"update": 1, "deletion": 0} {
			t.Run(name+"/"+change, func(t *testing.T) {
				r := newTextRun(t, 1)
				r.createTopic("right", 1)
				b := streams.NewBuilder()
				left := streams.TableSource(b, "in", serde.String, serde.Int64)
				right := streams.TableSource(b, "right", serde.String, serde.Int64)
				enrich(streams.Source(b, "other", serde.String, serde.Int64), join(left, right)).To("out")
				r.start(1, build(t, b).Plan(), textConfig())
				r.sendBatches("right", 1, event{"a", newValue(10, 1)}, event{"a", newValue(100, hash)})
				r.sendBatches("other", 1, event{"a", newValue(51, 1)})
				r.settle()
				r.expectLate(0)
				r.sendBatches("in", 1, event{"a", newValue(40, 1)})
				r.settle()
				r.expectLate(1)
			})
		}
	}
}

// An application has written the first record, and ordinary producers the rest, with small inversions.
func TestFormerWriterDoesNotMakeATableRunAhead(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	r.createTopic("origin", 1)
	r.sendBatches("origin", 1, event{"first", newValue(998, 1)})
	r.startApplication("writer", 1, copyPlan(t, "origin", "in")).runBounded(false /* keepOpen */)
	lookups := orderedEvents(r.Rand, 400, 991)
	updates := orderedEvents(r.Rand, 400, 1000)
	for i := 1; i < len(updates); i += 8 {
		updates[i-1], updates[i] = updates[i], updates[i-1]
	}
	r.sendBatches("in", 4, updates...)
	r.sendBatches("other", 4, lookups...)
	shape := lookupShapes()["table"]
	shape.start(r, 4000)
	r.settle()
	if wrong := shape.countWrong(r, lookups, updates); wrong > 0 {
		t.Errorf("%d lookups are wrong", wrong)
	}
}

func TestRestartDoesNotCountTheStragglersThatLookupsHaveFound(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	lookups := orderedEvents(r.Rand, 40, 1001)
	updates := slices.Insert(orderedEvents(r.Rand, 40, 1000), 0, event{"fast", newValue(outlierLead, 1)})
	r.sendBatches("in", len(updates), updates...)
	r.sendBatches("other", 5, lookups...)
	shape := lookupShapes()["table"]
	stallOnce := sync.OnceFunc(func() { r.instances[0].stalledTopic = "other" })
	shape.table = func(s valueStream) valueTable {
		return streams.MapTable(s.ToTable(), func(row int64) int64 {
			stallOnce() // the outlier waits for the remaining lookups
			return row
		})
	}
	shape.start(r, 0)
	r.settle()
	if done := len(r.read("out")); done == 0 || done == len(lookups) {
		t.Fatalf("%d lookups precede the restart", done)
	}
	r.instances[0].stalledTopic = ""
	r.instances[0].restart()
	r.settle()
	if wrong := shape.countWrong(r, lookups, updates); wrong > 0 {
		t.Errorf("%d lookups are wrong", wrong)
	}
	r.expectLate(0)
}

// The topic is a dump of a database, with the time of each row's last change. It exceeds the preview.
func TestLookupsMissNoRowOfAnUnorderedSnapshot(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	var rows, lookups []event
	for n := range int64(4000) {
		rows = append(rows, event{fmt.Sprint(n), newValue(1000+2*n, 1)})
		lookups = append(lookups, event{fmt.Sprint(n), newValue(3001+2*n, 1)})
	}
	r.Shuffle(len(rows), func(i, j int) { rows[i], rows[j] = rows[j], rows[i] })
	r.sendBatches("in", 50, rows...)
	r.sendBatches("other", 50, lookups...)
	shape := lookupShapes()["table"]
	shape.start(r, 100_000)
	r.settle()
	if wrong := shape.countWrong(r, lookups, rows); wrong > 0 {
		t.Errorf("%d lookups are wrong", wrong)
	}
}

func TestOnlyTheDeletionOfItsKeyMakesALookupLate(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	lookupShapes()["table"].start(r, 0)
	now := moldau.Timestamp(r.instances[0].now().UnixMilli())
	lookUpNow := func(key string) {
		lookup := event{key, 1}.record()
		lookup.Timestamp = now
		r.sendTo("other", 0, lookup)
		r.settle()
	}
	r.sendBatches("in", 1, event{"a", newValue(1000, 1)})
	r.sendTo("in", 0, record.Record{Key: []byte("a"), Timestamp: now + 20_000}) // from a fast clock
	r.settle()
	lookUpNow("b")
	r.expectLate(0)
	lookUpNow("a")
	r.expectLate(1)
	r.instances[0].restart()
	lookUpNow("a")
	r.expectLate(2)
}

// The updates of one key come from several tasks of another application.
func TestOlderUpdateFromAnotherTaskIsCounted(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	r.writeRekeyed(40, func(int) string { return "a" })
	b := streams.NewBuilder()
	streams.JoinTable(textSource(b, "other"), textSource(b, "in").ToTable(), keepRow).To("out")
	r.expectDisorder(r.runToEnd(b), "Versioned")
}

// A deletion holds behind a mapped stream (ksqlDB issue 1169), and against an older version that
// arrives after it (KAFKA-14834), whether or not the cache still has it.
func TestDeletedRowStaysDeletedInAJoin(t *testing.T) {
	t.Parallel()
	for _, cacheBytes := range []int64{0, 1} {
		r := newTextRun(t, 1)
		r.createTopic("right", 1)
		b := streams.NewBuilder()
		mapped := streams.MapValues(streams.Source(b, "in", serde.String, serde.Int64), func(v int64) int64 { return v })
		right := streams.TableSource(b, "right", serde.String, serde.Int64)
		joined := streams.JoinTables(mapped.ToTable(streams.Versioned(time.Hour)), right, pair)
		streams.JoinTable(streams.Source(b, "other", serde.String, serde.Int64), joined, pair).To("out")
		config := textConfig()
		config.CacheBytes = cacheBytes
		r.start(1, build(t, b).Plan(), config)
		r.sendBatches("right", 1, event{"a", newValue(2, 1)})
		r.sendBatches("in", 1, event{"a", newValue(10, 1)}, event{"a", newValue(30, 0)})
		r.sendBatches("other", 1, event{"a", newValue(11, 1)})
		r.settle()
		r.sendBatches("in", 1, event{"a", newValue(20, 1)})
		r.sendBatches("other", 1, event{"a", newValue(31, 1)})
		r.settle()
		if got := r.matchTimes(); !slices.Equal(got, []int64{11}) {
			t.Errorf("CacheBytes %d: the lookups at %v found the row, want that at 11", cacheBytes, got)
		}
	}
}
