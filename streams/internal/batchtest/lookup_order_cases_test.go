package batchtest

import (
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// Each of these tests sends a few records, one at a time, and checks that a record is counted if a
// lookup finds another row than in a batch job. The topics are those of lookup_order_test.go.

func rowOfA(at int64) event { return event{"a", newValue(at, 1)} }

// versionOfA is like rowOfA, but a lookup's result shows which version it has found.
func versionOfA(at int64) event { return event{"a", newValue(at, uint32(at))} }

func deletionOfA(at int64) event { return event{"a", newValue(at, 0)} }

func (r textRun) sendEach(topic string, events ...event) {
	for _, e := range events {
		r.sendBatches(topic, 1, e)
		r.settle()
	}
}

func (r textRun) expectOutOfOrder() {
	r.t.Helper()
	if r.countOutOfOrder() == 0 {
		r.t.Error("no record is counted as out of order")
	}
}

func storedCopy(table func(valueStream) valueTable) func(valueStream) valueTable {
	return func(s valueStream) valueTable {
		return table(s).Filter(func(string, int64) bool { return true }, streams.Materialized("copy"))
	}
}

// closingHash marks a record that deletes its row of closableSums.
const closingHash = 99

func closableSums(s valueStream) valueTable {
	return streams.AggregateOpt(s.GroupByKey(), zeroValue, func(_ string, v, total int64) streams.Opt[int64] {
		if uint32(v) == closingHash {
			return streams.None[int64]()
		}
		return streams.Some(sum(total, v))
	})
}

// rowCount has the number of rows under the key a, unless that is 0.
func rowCount(s valueStream) valueTable {
	grouped := streams.GroupTable(s.ToTable(), func(_ string, v int64) (string, int64) { return "a", v })
	add := func(_ string, _, n int64) streams.Opt[int64] { return streams.Some(n + 1) }
	subtract := func(_ string, _, n int64) streams.Opt[int64] {
		if n == 1 {
			return streams.None[int64]()
		}
		return streams.Some(n - 1)
	}
	return streams.AggregateTableOpt(grouped, zeroValue, add, subtract)
}

// oldestRow has the row with the lowest timestamp under the key a.
func oldestRow(s valueStream) valueTable {
	top := streams.TopN(s.ToTable(), 1, func(_ string, v int64) (string, int64) { return "a", -v })
	top = top.WithValueSerde(serde.JSON[[]streams.KeyValue[string, int64]]())
	return streams.MapTable(top, func(rows []streams.KeyValue[string, int64]) int64 { return rows[0].Value })
}

func TestStragglerIsCountedIfNoRowShowsTheLaterChange(t *testing.T) {
	t.Parallel()
	closeAt := func(at int64) event { return event{"a", newValue(at, closingHash)} }
	rowOfB := func(at int64) event { return event{"b", newValue(at, 1)} }
	repartitioned := func(s valueStream) valueTable { return s.Repartition().ToTable() }
	for name, c := range map[string]struct {
		table     func(valueStream) valueTable
		ordered   []event
		straggler event
		lookupAt  int64
	}{
		"deleted aggregate": {
			table:     closableSums,
			ordered:   []event{rowOfA(10), closeAt(30)},
			straggler: rowOfA(20),
			lookupAt:  51,
		},
		"restarted aggregate": {
			table:     closableSums,
			ordered:   []event{rowOfA(10), closeAt(30), rowOfA(40)},
			straggler: rowOfA(20),
			lookupAt:  51,
		},
		"straggler deletes": {
			table:     closableSums,
			ordered:   []event{rowOfA(10), rowOfA(30)},
			straggler: closeAt(20),
			lookupAt:  51,
		},
		"deleted group": {
			table:     rowCount,
			ordered:   []event{rowOfA(10), deletionOfA(30)},
			straggler: rowOfB(20),
			lookupAt:  25,
		},
		"row below the top": {
			table:     oldestRow,
			ordered:   []event{rowOfA(10), rowOfB(30)},
			straggler: deletionOfA(20),
			lookupAt:  25,
		},
		"tombstone": {
			table:     repartitioned,
			ordered:   []event{rowOfA(10), deletionOfA(30)},
			straggler: rowOfA(20),
			lookupAt:  51,
		},
	} {
		for _, variant := range []string{"cached", "evicted", "restarted", "stored copy"} {
			t.Run(name+"/"+variant, func(t *testing.T) {
				r := newTextRun(t, 1)
				shape := lookupShape{table: c.table}
				var cacheBytes int64
				switch variant {
				case "evicted":
					cacheBytes = 1
				case "stored copy":
					shape.table = storedCopy(c.table)
				}
				shape.start(r, cacheBytes)
				r.sendEach("in", c.ordered...)
				r.expectLate(0)
				if variant == "restarted" {
					r.instances[0].restart()
				}
				r.sendEach("in", c.straggler)
				r.sendEach("other", rowOfA(c.lookupAt))
				r.expectOutOfOrder()
			})
		}
	}
}

func TestLookupInASuppressedTableIsChecked(t *testing.T) {
	t.Parallel()
	otherRow := event{"b", newValue(100, 1)} // makes the suppression emit
	for name, c := range map[string]struct {
		before, after []event // the lookup at 51
		late          int
	}{
		"emitted":       {before: []event{rowOfA(10), otherRow}},
		"not due":       {before: []event{rowOfA(50)}},
		"overdue":       {before: []event{rowOfA(10)}},
		"later update":  {before: []event{rowOfA(60), otherRow}, late: 1},
		"missed update": {after: []event{rowOfA(10), otherRow}, late: 1},
	} {
		for kind, table := range map[string]func(valueStream) valueTable{
			"plain": func(s valueStream) valueTable { return s.ToTable().Suppress(millis(5)) },
			"own store": func(s valueStream) valueTable {
				rows := s.ToTable()
				return streams.JoinTables(rows, rows, pair).Suppress(millis(5))
			},
		} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				r := newTextRun(t, 1)
				lookupShape{table: table}.start(r, 0)
				r.sendEach("in", c.before...)
				r.sendEach("other", rowOfA(51))
				r.sendEach("in", c.after...)
				r.expectLate(c.late)
			})
		}
	}
}

// startTimerLookup looks up the key a in a timer at minute 5. The reader says how.
func (r textRun) startTimerLookup(reader string) {
	b := streams.NewBuilder()
	var opts []streams.ToTableOption
	if reader == "GetAsOf" {
		opts = append(opts, streams.Versioned(time.Hour))
	}
	table := textSource(b, "in").ToTable(opts...)
	timers := streams.NewTimers("timers", serde.String)
	if reader == "wall clock" {
		timers = timers.WallClock()
	}
	setTimer := func(c *textContext) error {
		rows := table.Open(c)
		read := func(key string, at time.Time) (err error) {
			if reader == "GetAsOf" {
				_, _, err = rows.GetAsOf(key, at)
			} else {
				_, _, err = rows.Get(key)
			}
			return err
		}
		if reader == "Init" {
			return read("a", minute(5))
		}
		return timers.Open(c, read).Set("a", minute(5))
	}
	ignore := func(*textContext, textRecord) error { return nil }
	textProcessor{init: setTimer, process: ignore}.addTo(textSource(b, "other"), streams.WithStores(table, timers))
	r.start(1, build(r.t, b).Plan(), textConfig())
}

func TestLookupOfATimerIsChecked(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		reader        string
		before, after []int // the minutes of the updates that arrive before and after the timer fires
		late          int
	}{
		"in order":       {reader: "Get", before: []int{4}, after: []int{6}},
		"later update":   {reader: "Get", before: []int{6}},
		"missed update":  {reader: "Get", after: []int{4}, late: 1},
		"later version":  {reader: "GetAsOf", before: []int{4, 6}},
		"missed version": {reader: "GetAsOf", after: []int{4}, late: 1},
		"wall clock":     {reader: "wall clock", before: []int{20}, after: []int{4}},
		"Init":           {reader: "Init", before: []int{20}, after: []int{4}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newTextRun(t, 1)
			r.putBacklog(c.before...)
			r.startTimerLookup(c.reader)
			r.settle()
			r.instances[0].restart()
			r.putRange("other", 8, 10, "b")
			r.settle()
			r.putBacklog(c.after...)
			r.settle()
			r.expectLate(c.late)
		})
	}
}

// Only the second join, which has a view, reads key a. Both updates are pending then.
func TestLookupInAViewOfDisorderedUpdatesIsRightOrCounted(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder().UseJSON()
	sums := streams.Source(b, "in", serde.String, serde.Int64).GroupByKey().Reduce(sum)
	keepValue := func(v int64, _ streams.Opt[int64]) int64 { return v }
	first := streams.LeftJoinTable(streams.Source(b, "other", serde.String, serde.Int64), sums, keepValue)
	rekeyed := streams.SelectKey(first, func(string, int64) string { return "a" })
	streams.LeftJoinTable(rekeyed, sums, pairWithOptional).To("out")
	r := newTextRun(t, 1)
	r.sendBatches("in", 2, rowOfA(150), rowOfA(90))
	lookup := rowOfA(95)
	r.sendBatches("other", 1, event{"b", lookup.value})
	r.start(1, build(t, b).Plan(), textConfig())
	r.runBounded(false /* keepOpen */)
	if r.countOutOfOrder() == 0 {
		r.expectLookups([]event{lookup}, []event{rowOfA(90)})
	}
}

// No offset orders the records of two topics, so a replay would keep the row with the higher timestamp.
func TestOlderUpdateFromAMergedTopicIsCounted(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	rows := in.stream().Merge(in.stream().Stream).ToTable()
	r, _ := in.start(t, &generatedStream{Stream: enrich(in.stream().Stream, rows)})
	r.sendAt("in0", "a", 2000)
	r.settle()
	r.sendAt("in1", "a", 1000)
	r.settle()
	r.expectLate(1)
}
