package batchtest

import (
	"fmt"
	"slices"
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// groupJoin joins a table with the sums of its rows by groupOfKey.
type groupJoin struct {
	join func(rows, groups valueTable) valueTable
	row  func(row, group int64) int64 // 0 stands for an absent row
}

func groupOfKey(key string) string { return keyOf(mix(uint32(key[0]), 3), loopKeys) }

// totalsByGroup sums all values that the rows have ever had.
func totalsByGroup(rows valueTable) valueTable {
	grouped := streams.GroupTable(rows, func(key string, v int64) (string, int64) { return groupOfKey(key), v })
	keep := func(total, _ int64) int64 { return total }
	return grouped.Reduce(sum, keep, streams.EmitEach())
}

func groupJoins() map[string]groupJoin {
	isKept := func(_ string, v int64) bool { return v%3 != 0 }
	return map[string]groupJoin{
		"table": {
			join: func(rows, groups valueTable) valueTable { return streams.JoinTables(rows, groups, pair) },
			row:  innerPair,
		},
		"right table": {
			join: func(rows, groups valueTable) valueTable {
				return streams.JoinTables(groups, rows, pair, streams.Materialized("joined"))
			},
			row: func(row, group int64) int64 { return innerPair(group, row) },
		},
		"filtered table": {
			join: func(rows, groups valueTable) valueTable {
				return streams.JoinTables(rows.Filter(isKept), groups, pair)
			},
			row: func(row, group int64) int64 {
				if !isKept("", row) {
					return 0
				}
				return innerPair(row, group)
			},
		},
		"table of documents": {
			join: func(rows, groups valueTable) valueTable {
				documents := streams.MapTable(rows, func(v int64) []any { return []any{v} })
				pairFirst := func(document []any, group int64) int64 { return pair(document[0].(int64), group) }
				return streams.JoinTables(documents.WithValueSerde(serde.JSON[[]any]()), groups, pairFirst)
			},
			row: innerPair,
		},
	}
}

// updates returns the rows that the join emits for the updates of its table, without the deletions.
func (j groupJoin) updates(rows []event) (all []event) {
	latest := make(map[string]int64)
	totals := make(map[string]int64)
	update := func(key string) {
		if row := j.row(latest[key], totals[key]); row != 0 {
			all = append(all, event{key, row})
		}
	}
	for _, e := range rows {
		latest[e.key] = e.value
		update(e.key)
		group := groupOfKey(e.key)
		totals[group] = sum(totals[group], e.value)
		update(group)
	}
	return all
}

// foldUpdates folds the updates of t in a processor, which must thus get all of them in order.
func foldUpdates(t valueTable, updates []event) *generatedStream {
	folds := make(map[string]int64)
	var want []event
	for _, e := range updates {
		folds[e.key] = pair(folds[e.key], e.value)
		want = append(want, event{e.key, folds[e.key]})
	}
	rows := processWith(t.ToStream(), func(c *valueContext, r valueRecord) error {
		if !r.NullValue {
			c.Forward(r)
		}
		return nil
	})
	store := streams.NewKeyValueStore("folds", serde.String, serde.Int64)
	return derive(foldInProcessor(rows, store), want, "folds")
}

// loopsOverJoinedTables has processors behind the join of a table with its own groups.
func loopsOverJoinedTables() map[string]func(loopInput) *generatedStream {
	all := make(map[string]func(loopInput) *generatedStream)
	for name, j := range groupJoins() {
		all[name+" and groups before a processor"] = func(in loopInput) *generatedStream {
			rows := in.table(0, streams.EmitEach())
			return foldUpdates(j.join(rows.Table, totalsByGroup(rows.Table)), j.updates(rows.updates))
		}
	}
	all["third table and groups before a processor"] = func(in loopInput) *generatedStream {
		j := groupJoins()["table"]
		rows := in.table(0, streams.EmitEach())
		third := in.table(5, streams.EmitEach())
		joined := streams.JoinTables(j.join(rows.Table, totalsByGroup(rows.Table)), third.Table, pair)
		first := j.updates(rows.updates)
		var updates []event
		for _, e := range first {
			updates = append(updates, event{e.key, innerPair(e.value, rowAt(third.updates, e.key, timeOf(e.value)))})
		}
		for _, e := range third.updates {
			updates = append(updates, event{e.key, innerPair(rowAt(first, e.key, timeOf(e.value)), e.value)})
		}
		updates = slices.DeleteFunc(updates, func(e event) bool { return e.value == 0 })
		return foldUpdates(joined, sortByTime(updates))
	}
	return all
}

// The old values of the join must be those that it has emitted, whatever the timestamps are.
// Otherwise the groups of its rows would be wrong for good.
func TestTableJoinWithDetourConverges(t *testing.T) {
	t.Parallel()
	for seed := range max(4, *loopSeeds/3) {
		in := newLoopInput(seed, 300)
		rows := in.table(0)
		in.Shuffle(len(in.input), func(a, b int) { in.input[a], in.input[b] = in.input[b], in.input[a] })
		latest := make(map[string]int64)
		for n, e := range in.input {
			in.input[n].arrival = int64(n)
			latest[e.key] = e.value
		}
		var want int64
		for key, v := range latest {
			want += latest[payeeOf(key, v)]
		}
		joined := streams.JoinTables(rows.Table, groupSizes(rows.Table), func(v, size int64) int64 { return v * size })
		inProcessor(joined.ToStream(), "alert")
		all := streams.GroupTable(joined, func(_ string, v int64) (string, int64) { return "all", v })
		total := all.Reduce(func(a, b int64) int64 { return a + b }, func(a, b int64) int64 { return a - b })
		r, plan := in.start(t, derive(total.ToStream(), lastByKey([]event{{"all", want}}), "total"))
		r.outputs[0].table = true
		for part := range slices.Chunk(in.input, 5) {
			for _, e := range part {
				r.send(e)
			}
			r.takeRandomStep()
			if seed%2 == 1 {
				r.restartWithArrivalOrder(r.IntN(2) == 0)
			}
		}
		r.settle()
		if err := r.compare(true, r.read); err != nil || takesTurns(plan) {
			t.Errorf("seed %d: the plan takes turns: %v; error %v", seed, takesTurns(plan), err)
		}
		r.expectEmptyStores("-pending")
	}
}

// A join that gets its detour from a new version must find the rows from before, with their timestamps.
func TestDetourOfExistingTable(t *testing.T) {
	t.Parallel()
	join := func(in loopInput) valueStream {
		rows := in.table(0, streams.EmitEach())
		groupOf := map[string]string{"a": "c", "b": "a"}
		grouped := streams.GroupTable(rows.Table, func(key string, v int64) (string, int64) { return groupOf[key], v })
		ofRow := func(row, _ int64) int64 { return row }
		return streams.JoinTables(rows.Table, grouped.Count(streams.EmitEach()), ofRow).ToStream()
	}
	before := newLoopInput(1, 0)
	r, _ := before.start(t, &generatedStream{Stream: join(before)})
	r.sendAt("in0", "a", 3000)
	r.settle()

	after := newLoopInput(1, 0)
	inProcessor(join(after), "alert").To("out")
	r.deploy(after.b)
	r.sendAt("in0", "b", 2000)
	r.sendAt("in0", "a", 5000)
	r.settle()
	var got []string
	for _, result := range r.read("out") {
		row, _ := serde.Int64.Decode(result.Value)
		got = append(got, fmt.Sprint(timeOf(row), " at ", int64(result.Timestamp)))
	}
	want := []string{"3000 at 3000", "5000 at 5000"}
	if !slices.Equal(got, want) || countDetours(r.instances[0].plan) != 1 {
		t.Errorf("got %q, want %q and a detour", got, want)
	}
}

// Crashes repeat changes in the detour, with other numbers. The join must end with the last rows.
func TestTableDetourWithoutTransactions(t *testing.T) {
	t.Parallel()
	highest := func(a, b int64) int64 { return max(a, b) } // repeated changes do not affect it
	keep := func(total, _ int64) int64 { return total }
	for seed := range max(4, *loopSeeds/3) {
		in := newLoopInput(seed, 300)
		rows := in.table(0)
		grouped := streams.GroupTable(rows.Table, func(key string, v int64) (string, int64) {
			return groupOfKey(key), v
		})
		joined := streams.JoinTables(rows.Table, grouped.Reduce(highest, keep), pair)
		groups := make(map[string]int64)
		for _, e := range rows.updates {
			groups[groupOfKey(e.key)] = e.value
		}
		var want []event
		for _, e := range lastByKey(rows.updates) {
			if group, ok := groups[e.key]; ok {
				want = append(want, event{e.key, pair(e.value, group)})
			}
		}
		r, plan := in.start(t, derive(inProcessor(joined.ToStream(), "alert"), lastByKey(want), "joined"))
		r.outputs[0].table = true
		for _, i := range r.instances {
			i.config.ExactlyOnce = false
			i.restart()
		}
		r.settle() // earlier versions committed a checkpoint before they processed anything
		for part := range slices.Chunk(in.input, 3) {
			for _, e := range part {
				r.send(e)
			}
			for _, i := range r.instances {
				i.crash(1 + r.Int32N(120))
				i.restart()
			}
		}
		r.settle()
		if err := r.compare(true, r.read); err != nil || countDetours(plan) != 1 {
			t.Errorf("seed %d: the plan has %d detours; error %v", seed, countDetours(plan), err)
		}
		r.expectEmptyStores("-pending")
	}
}

// The lookup shares its detour with the changes of a table, and must not be taken for a join of tables.
func TestLookupBesideATableDetour(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	s := streams.Source(b, "in", serde.String, serde.Int64)
	rows := s.ToTable()
	updates := inProcessor(streams.JoinTables(rows, totalsByGroup(rows), pair).ToStream(), "alert")
	other := streams.TableSource(b, "other", serde.String, serde.Int64)
	enrich(s, streams.JoinTables(other, updates.GroupByKey().Reduce(sum), pair)).To("out")
	plan := build(t, b).Plan()
	if detours := countDetours(plan); detours != 1 {
		t.Fatalf("the plan has %d detours, want a shared one", detours)
	}
	for _, source := range plan.Subs[0].Sources {
		if source.Topic == "other" && len(source.Flow.RunsAheadOf) > 0 {
			t.Errorf("the table runs ahead of %s", source.Flow.RunsAheadOf[0].Topic)
		}
	}
}
