package batchtest

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// timedTable is a table of the topic in whose rows also change as time passes.
type timedTable struct {
	build func(valueStream) valueTable
	rowAt func(updates []event, lookup event) int64 // the batch answer, or 0
}

func shortLivedRows(s valueStream) valueTable {
	return s.ToTable(streams.TimeToLive(millis(lookupTimeToLive)))
}

// aliveRows returns the shortLivedRows at a time.
func aliveRows(updates []event, at int64) []event {
	latest := make(map[string]event)
	for _, e := range eventsUntil(updates, at) {
		latest[e.key] = e
	}
	return slices.DeleteFunc(slices.Clone(updates), func(e event) bool {
		return latest[e.key] != e || isDeletion(e.value) || timeOf(e.value)+lookupTimeToLive <= at
	})
}

func groupAndScore(_ string, v int64) (string, int64) { return keyOf(uint32(v), 2), v & 0xff }

func suppressedTable(limit int64) timedTable {
	return timedTable{
		build: func(s valueStream) valueTable { return s.ToTable().Suppress(millis(limit)) },
		rowAt: func(updates []event, lookup event) int64 { return suppressedRowAt(updates, lookup, limit) },
	}
}

func expiringTotals() timedTable {
	return timedTable{
		build: func(s valueStream) valueTable {
			add := func(total, v int64) int64 { return total + v }
			subtract := func(total, v int64) int64 { return total - v }
			return streams.GroupTable(shortLivedRows(s), groupAndScore).Reduce(add, subtract)
		},
		rowAt: func(updates []event, lookup event) (total int64) {
			for _, row := range aliveRows(updates, timeOf(lookup.value)) {
				if group, score := groupAndScore(row.key, row.value); group == lookup.key {
					total += score
				}
			}
			return total
		},
	}
}

func expiringTop(n int) timedTable {
	return timedTable{
		build: func(s valueStream) valueTable {
			return streams.MapTable(streams.TopN(shortLivedRows(s), n, groupAndScore), hashOfTop)
		},
		rowAt: func(updates []event, lookup event) int64 {
			for _, top := range batchTopN(aliveRows(updates, timeOf(lookup.value)), n, groupAndScore) {
				if top.key == lookup.key {
					return top.value
				}
			}
			return 0
		},
	}
}

func timedTables() map[string]timedTable {
	return map[string]timedTable{
		"suppressed":          suppressedTable(10),
		"suppressed for 0 ms": suppressedTable(0),
		"expiring totals":     expiringTotals(),
		"expiring top":        expiringTop(2),
	}
}

// delayedReader delays the records of the topic other, and looks them up.
type delayedReader struct {
	build   func(*streams.Builder, valueTable) valueStream
	lookups func(records []event) []event
}

func delayedReaders() map[string]delayedReader {
	inTimers := func(read int) delayedReader {
		return delayedReader{
			build:   func(b *streams.Builder, rows valueTable) valueStream { return readInTimers(b, rows, read) },
			lookups: func(records []event) []event { return batchTimeouts(records, 30) },
		}
	}
	behind := func(delay func(valueStream) valueStream) delayedReader {
		return delayedReader{
			build: func(b *streams.Builder, rows valueTable) valueStream {
				return enrich(delay(streams.Source(b, "other", serde.String, serde.Int64)), rows)
			},
			lookups: slices.Clone[[]event],
		}
	}
	return map[string]delayedReader{
		"get in a timer":          inTimers(0),
		"prefix scan in a timer":  inTimers(1),
		"reverse scan in a timer": inTimers(2),
		"left join":               behind(heldForAMinute),
		"final window":            behind(throughFinalWindows),
	}
}

// throughFinalWindows puts each record into a window of its own.
func throughFinalWindows(s valueStream) valueStream {
	windows := streams.Tumbling(millis(2), streams.Grace(millis(30)))
	return withoutWindows(streams.ReduceWindows(s.GroupByKey(), windows, sum, streams.EmitFinal()))
}

// delayedLookupCase is a run on ordered input. The seed also chooses how the input arrives.
type delayedLookupCase struct {
	table  timedTable
	reader delayedReader
	sorts  bool
	seed   uint64
}

// run returns the numbers of wrong results and of late records.
func (c delayedLookupCase) run(t *testing.T) (wrong, late int) {
	r := newTextRun(t, 1)
	r.Rand = rand.New(rand.NewPCG(c.seed, 0))
	b := streams.NewBuilder().UseJSON()
	if c.sorts {
		b.SortInputs(0)
	}
	c.reader.build(b, c.table.build(streams.Source(b, "in", serde.String, serde.Int64))).To("out")
	config := textConfig()
	config.CacheBytes = int64(c.seed % 2)
	r.start(1, build(t, b).Plan(), config)

	updates := orderedEvents(r.Rand, 80, 1000)
	for i := 0; i < len(updates); i += 1 + r.IntN(8) {
		updates[i].value = newValue(timeOf(updates[i].value), 0)
	}
	records := slices.DeleteFunc(orderedEvents(r.Rand, 80, 1001), func(event) bool { return r.IntN(3) > 0 })
	first := rowOfA(901) // no row is kept before the stream has had a record
	r.sendEach("other", first)
	r.sendWithCrashes(sortByTime(slices.Concat(updates, records)), []int{20, 200, 7}[c.seed%3])
	r.runBounded(false /* keepOpen */)

	var want []event
	for _, e := range c.reader.lookups(append(records, first)) {
		want = append(want, event{e.key, pair(e.value, c.table.rowAt(updates, e))})
	}
	got := decodeEvents(r.read("out"))
	if len(got) != len(want) {
		t.Errorf("got %d results for %d lookups", len(got), len(want))
	}
	return len(subtractEvents(want, got)), r.metricTotal("late_records_total")
}

// sendWithCrashes sends the events with even timestamps to the topic in, and the rest to other.
func (r textRun) sendWithCrashes(events []event, perStep int) {
	for step := range slices.Chunk(events, perStep) {
		for _, e := range step {
			r.sendBatches([]string{"in", "other"}[timeOf(e.value)%2], 1, e)
		}
		if r.IntN(30) < perStep {
			r.instances[0].crash(1 + r.Int32N(60))
			r.instances[0].restart()
		}
		r.settle()
	}
}

func TestDelayedLookupsInTablesThatChangeWithTime(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes a second")
	}
	readers := delayedReaders()
	for tableName, table := range timedTables() {
		for seed, readerName := range slices.Sorted(maps.Keys(readers)) {
			t.Run(tableName+"/"+readerName, func(t *testing.T) {
				c := delayedLookupCase{table: table, reader: readers[readerName], sorts: seed == 1, seed: uint64(seed)}
				if wrong, late := c.run(t); wrong > 0 || late > 0 {
					t.Errorf("%d results are wrong, and %d records are late", wrong, late)
				}
			})
		}
	}
}

// The suppression emits one update for a deletion and the next row. The timer is due between the two.
func TestDelayedScanFindsARowWhoseDeletionWasSuppressed(t *testing.T) {
	t.Parallel()
	for read := range 3 {
		b := streams.NewBuilder()
		rows := suppressedTable(30).build(streams.Source(b, "in", serde.String, serde.Int64))
		readInTimers(b, rows, read).To("out")
		r := newTextRun(t, 1)
		r.start(1, build(t, b).Plan(), textConfig())
		r.sendEach("in", versionOfA(10))
		r.sendEach("other", rowOfA(75))
		r.sendEach("in", deletionOfA(100), versionOfA(110), event{"b", newValue(200, 1)}, event{"b", newValue(202, 1)})
		r.sendEach("other", event{"c", newValue(301, 1)}, event{"c", newValue(303, 1)})
		r.expectLookups([]event{rowOfA(105)}, []event{versionOfA(10)})
	}
}

func TestLookupThatSeesALaterRowBelowAnExpiredTopIsCounted(t *testing.T) {
	t.Parallel()
	oldestLiveRow := func(s valueStream) valueTable {
		rows := s.ToTable(streams.TimeToLive(millis(20), streams.Grace(millis(100))))
		top := streams.TopN(rows, 1, func(_ string, v int64) (string, int64) { return "a", -v })
		top = top.WithValueSerde(serde.JSON[[]streams.KeyValue[string, int64]]())
		return streams.MapTable(top, hashOfTop)
	}
	r := newTextRun(t, 1)
	lookupShape{table: oldestLiveRow}.start(r, 0 /* cacheBytes */)
	r.sendEach("in", rowOfA(10), event{"b", newValue(40, 1)})
	r.expectLate(0)
	r.sendEach("other", rowOfA(35))
	r.expectOutOfOrder()
}

func TestLookupIsCountedIfATimedTableHasNotKeptItsRow(t *testing.T) {
	t.Parallel()
	for name, table := range timedTables() {
		t.Run(name, func(t *testing.T) {
			r := newTextRun(t, 1)
			r.start(1, heldLookupPlan(t, table.build, false /* looksUp */), textConfig())
			r.sendEach("in", rowOfA(10))
			r.sendEach("other", rowOfA(25))
			r.sendEach("in", rowOfA(40), rowOfA(60))
			r.expectLate(0)
			r.instances[0].plan = heldLookupPlan(t, table.build, true /* looksUp */)
			r.runBounded(false /* keepOpen */)
			r.expectOutOfOrder()
		})
	}
}

func TestInexactLookupsAreLoggedAtTheStart(t *testing.T) {
	t.Parallel()
	suppressed := suppressedTable(10).build
	for name, c := range map[string]struct {
		table      func(valueStream) valueTable
		cause      string
		affectsAll bool // and not only delayed lookups
	}{
		"suppressed":      {table: suppressed},
		"expiring totals": {table: expiringTotals().build},
		"suppressed twice": {
			table:      func(s valueStream) valueTable { return suppressed(s).Suppress(millis(10)) },
			cause:      "holds back",
			affectsAll: true,
		},
		"limited buffer": {
			table: func(s valueStream) valueTable { return s.ToTable().Suppress(millis(10), streams.MaxRecords(1)) },
			cause: "holds back",
		},
		"windows": {
			table:      func(s valueStream) valueTable { return throughFinalWindows(s).ToTable() },
			cause:      "aggregates windows",
			affectsAll: true,
		},
		"foreign key": {
			table: func(s valueStream) valueTable {
				sameKey := func(key string, _ int64) (string, bool) { return key, true }
				return streams.JoinForeignKey(shortLivedRows(s), s.ToTable(), sameKey, pair)
			},
			cause: "foreign-key join",
		},
	} {
		for _, isDelayed := range []bool{false, true} {
			r := newTextRun(t, 1)
			r.start(1, heldLookupPlan(t, c.table, isDelayed), textConfig())
			log := r.captureLog()
			r.instances[0].restart()
			_, warning, warns := strings.Cut(log.String(), "a lookup finds the current row")
			shouldWarn := c.affectsAll || (isDelayed && c.cause != "")
			lacksCause := isDelayed && !strings.Contains(warning, c.cause)
			if warns != shouldWarn || lacksCause {
				t.Errorf("%s, delayed %v: logged %q", name, isDelayed, log)
			}
		}
	}
}

func TestLookupBehindTheSortOfItsTableIsNotLogged(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	sorted := streams.Source(b, "in", serde.String, serde.Int64).SortByTime(streams.Grace(millis(10)))
	enrich(sorted, sorted.ToTable()).To("out")
	if inexact := build(t, b).Plan().Subs[0].InexactLookups; len(inexact) > 0 {
		t.Errorf("got %v", inexact)
	}
}

func TestLookupOfHeldUpdatesIsInexact(t *testing.T) {
	t.Parallel()
	suppressed := suppressedTable(10).build
	finalVersions := func(s valueStream) valueTable {
		return throughFinalWindows(s).ToTable(streams.Versioned(millis(1000)))
	}
	timeouts := func(s valueStream) valueTable {
		p := timeoutProcessor{timers: streams.NewTimers("timers", serde.String), timeout: 30}
		supplier := func() streams.Processor[string, int64, string, int64] { return new(p) }
		return streams.Process(s, supplier, streams.WithStores(p.timers)).ToTable()
	}
	for name, c := range map[string]struct {
		table     func(valueStream) valueTable
		opts      []streams.JoinTableOption
		isInexact bool
	}{
		"suppressed":      {table: suppressed},
		"expiring totals": {table: expiringTotals().build},
		"copy of a suppressed table": {
			table:     func(s valueStream) valueTable { return suppressed(s).ToStream().ToTable() },
			isInexact: true,
		},
		"timers":        {table: timeouts, isInexact: true},
		"final windows": {table: finalVersions, isInexact: true},
		"final windows with grace": {
			table: finalVersions,
			opts:  []streams.JoinTableOption{streams.Grace(millis(0))},
		},
	} {
		b := streams.NewBuilder().UseJSON()
		table := c.table(streams.Source(b, "in", serde.String, serde.Int64))
		records := streams.Source(b, "other", serde.String, serde.Int64)
		streams.JoinTable(records, table, pair, c.opts...).To("out")
		isInexact := false
		for _, sub := range build(t, b).Plan().Subs {
			isInexact = isInexact || len(sub.InexactLookups) > 0
		}
		if isInexact != c.isInexact {
			t.Errorf("%s: inexact is %v, want %v", name, isInexact, c.isInexact)
		}
	}
}
