package batchtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// tablesBehindState has tables that the records of a stream reach through state behind a
// repartition topic. No two of those records may have the same timestamp.
func tablesBehindState() map[string]func(loopInput, *generatedStream) generatedTable {
	return map[string]func(loopInput, *generatedStream) generatedTable{
		"groups of sums": func(in loopInput, s *generatedStream) generatedTable {
			return in.regroup(in.sumsByNewKey(s))
		},
		"groups of expiring sums": func(in loopInput, s *generatedStream) generatedTable {
			const ttl = 30
			s = in.rekey(s)
			sums := s.GroupByKey().Reduce(sum, streams.TimeToLive(in.duration(ttl)))
			return in.regroup(generatedTable{Table: sums, updates: batchExpiringFold(s.want, sum, ttl)})
		},
		"groups of sums of expiring updates": func(in loopInput, s *generatedStream) generatedTable {
			s = in.repartitionByNewKey(in.expiringUpdates(s))
			return in.regroup(generatedTable{Table: s.GroupByKey().Reduce(sum), updates: batchFold(s.want, sum)})
		},
		"groups of asynchronous sums": func(in loopInput, s *generatedStream) generatedTable {
			s = in.repartitionByNewKey(s)
			sums := throughAsyncCalls(s.Stream).GroupByKey().Reduce(sum)
			return in.regroup(generatedTable{Table: sums, updates: batchFold(s.want, sum)})
		},
		"groups of expiring asynchronous sums": func(in loopInput, s *generatedStream) generatedTable {
			const ttl = 30
			s = in.repartitionByNewKey(s)
			sums := throughAsyncCalls(s.Stream).GroupByKey().Reduce(sum, streams.TimeToLive(in.duration(ttl)))
			return in.regroup(generatedTable{Table: sums, updates: batchExpiringFold(s.want, sum, ttl)})
		},
		"sums of folds between asynchronous calls": func(in loopInput, s *generatedStream) generatedTable {
			call := func(s *generatedStream) *generatedStream {
				return derive(throughAsyncCalls(s.Stream), s.want, "calls", s)
			}
			return in.sumsByNewKey(call(in.foldByKey(call(in.repartitionByNewKey(s)))))
		},
		"deduplicated sums": func(in loopInput, s *generatedStream) generatedTable {
			idOf := func(_ string, v int64) int64 { return v }
			twice := s.Merge(s.Peek(func(string, int64) {}))
			return in.sumsByNewKey(derive(streams.Deduplicate(twice, idOf, time.Hour), s.want, "deduplicate", s))
		},
		"foreign key of sums": func(in loopInput, s *generatedStream) generatedTable {
			latest := generatedTable{Table: s.ToTable(), updates: sortByTime(s.want)}
			return in.foreignKeyHistory(latest, in.sumsByNewKey(s))
		},
		"foreign key of itself": func(in loopInput, s *generatedStream) generatedTable {
			latest := generatedTable{Table: s.ToTable(), updates: sortByTime(s.want)}
			return in.foreignKeyHistory(latest, latest)
		},
		"table joined with its groups": func(in loopInput, s *generatedStream) generatedTable {
			return in.joinWithGroups(generatedTable{Table: s.ToTable(), updates: sortByTime(s.want)})
		},
		"sums of lookups": func(in loopInput, s *generatedStream) generatedTable {
			rows := filterStream(s, func(v int64) bool { return timeOf(v)%4 == 0 })
			others := filterStream(s, func(v int64) bool { return timeOf(v)%4 != 0 })
			found := lookUp(in.rekey(others), generatedTable{Table: rows.ToTable(), updates: sortByTime(rows.want)})
			return generatedTable{Table: found.GroupByKey().Reduce(sum), updates: batchFold(found.want, sum)}
		},
		"latest window": func(in loopInput, s *generatedStream) generatedTable {
			const size = 50
			s = in.rekey(s)
			sums := streams.ReduceWindows(s.GroupByKey(), streams.Tumbling(in.duration(size)), sum)
			updates := batchFold(s.want, func(total, v int64) int64 {
				if timeOf(total)/size != timeOf(v)/size {
					return v
				}
				return sum(total, v)
			})
			return generatedTable{Table: withoutWindows(sums).ToTable(), updates: updates}
		},
		"groups of sums of folds": func(in loopInput, s *generatedStream) generatedTable {
			return in.regroup(in.sumsByNewKey(in.foldByKey(in.repartitionByNewKey(s))))
		},
	}
}

func (g *generator) sumsByNewKey(s *generatedStream) generatedTable {
	s = g.rekey(s)
	return generatedTable{Table: s.GroupByKey().Reduce(sum), updates: batchFold(s.want, sum)}
}

// loopsThroughState looks a stream up in each of its tablesBehindState.
func loopsThroughState() map[string]func(loopInput) *generatedStream {
	all := make(map[string]func(loopInput) *generatedStream)
	for name, table := range tablesBehindState() {
		all["own "+name] = func(in loopInput) *generatedStream {
			s := in.stream(2, 3, 4, 5)
			return lookUp(withParity(s, 1), table(in, withParity(s, 0)))
		}
	}
	// Unmatched records are older than the step that emits them. They must not delay the others.
	all["own groups of sums next to delayed records"] = func(in loopInput) *generatedStream {
		s := in.stream(1, 2, 3, 4, 5, 6, 7, 8, 9)
		readers := withParity(s, 1)
		unmatched := leftJoinWithin(readers, filterStream(s, isDeletion), 30)
		updates := withParity(in.repartitionByNewKey(mergeBoth(withParity(s, 0), unmatched)), 0)
		sums := generatedTable{Table: updates.GroupByKey().Reduce(sum), updates: batchFold(updates.want, sum)}
		return lookUp(readers, in.regroup(sums))
	}
	return all
}

// previousValues replaces each value with the previous one of its key. The result thus has the
// content of one record, and the timestamp of another.
func previousValues(s valueStream, storeName string) valueStream {
	store := streams.NewKeyValueStore(storeName, serde.String, serde.Int64)
	return processWith(s, func(c *valueContext, r valueRecord) error {
		rows := store.Open(c)
		previous, exists, err := rows.Get(r.Key)
		if err != nil {
			return err
		}
		if exists {
			c.Forward(valueRecord{Value: previous})
		}
		return rows.Put(r.Key, r.Value)
	}, streams.WithStores(store))
}

// latestPositions returns the highest position among the copies, by the key of their input record.
func latestPositions(copies valueStream) valueTable {
	positions := streams.MapValues(streams.SelectKey(copies, keyOfPosition), positionOf)
	return positions.GroupByKey().Reduce(func(a, b int64) int64 { return max(a, b) })
}

func positionOf(v int64) int64 { return int64(uint32(v)) }

// positionsByForeignKey is like latestPositions for both sides of a foreign-key join.
func positionsByForeignKey(s valueStream) valueTable {
	payee := func(key string, v int64) (string, bool) { return payeeOf(key, v), true }
	return streams.JoinForeignKey(s.ToTable(), byPayee(s).ToTable(), payee, func(left, right int64) int64 {
		if keyOfPosition("", left) != keyOfPosition("", right) {
			return positionOf(left)
		}
		return max(positionOf(left), positionOf(right))
	})
}

// positionsBySelfJoin is like positionsByForeignKey for a table whose rows refer to themselves.
func positionsBySelfJoin(s valueStream) valueTable {
	t := s.ToTable()
	itself := func(key string, _ int64) (string, bool) { return key, true }
	return streams.JoinForeignKey(t, t, itself, func(left, right int64) int64 {
		return max(positionOf(left), positionOf(right))
	})
}

// positionsFromView is like latestPositions for the rows that the copies find in a table of s.
func positionsFromView(s valueStream) valueTable {
	return streams.JoinTable(byPayee(s), s.ToTable(), func(_, row int64) int64 { return positionOf(row) }).ToTable()
}

// findOwnUpdates has a result for each record of s that finds its own position, or a later one.
func findOwnUpdates(s valueStream, latest valueTable) *generatedStream {
	leads := streams.JoinTable(s, latest, func(v, row int64) int64 { return row - positionOf(v) })
	return &generatedStream{Stream: leads.Filter(func(_ string, lead int64) bool { return lead >= 0 })}
}

// copiesThroughState has paths on which the record of one task can release a value of another.
func copiesThroughState() map[string]func(valueStream) valueStream {
	ofTable := func(_, row int64) int64 { return row }
	return map[string]func(valueStream) valueStream{
		"processor":     func(s valueStream) valueStream { return previousValues(byPayee(s), "first") },
		"further topic": func(s valueStream) valueStream { return byPayee(previousValues(byPayee(s), "first")) },
		"two processors": func(s valueStream) valueStream {
			return previousValues(byPayee(previousValues(byPayee(s), "first")), "second")
		},
		"asynchronous calls": func(s valueStream) valueStream {
			return throughAsyncCalls(previousValues(throughAsyncCalls(byPayee(s)), "first"))
		},
		"lookup": func(s valueStream) valueStream {
			return streams.JoinTable(s.Repartition(), byPayee(s).ToTable(), ofTable)
		},
		"stream join": func(s valueStream) valueStream {
			within := streams.Within(50*time.Millisecond, streams.Grace(time.Hour))
			return streams.Join(s.Repartition(), byPayee(s), within, ofTable)
		},
	}
}

// State must not let a record find its own update, whatever the timestamps are.
func TestRecordPrecedesCopiesFromState(t *testing.T) {
	t.Parallel()
	tables := map[string]func(valueStream) valueTable{
		"foreign key": positionsByForeignKey,
		"self-join":   positionsBySelfJoin,
		"view":        positionsFromView,
	}
	for name, path := range copiesThroughState() {
		tables[name] = func(s valueStream) valueTable { return latestPositions(path(s)) }
	}
	for name, table := range tables {
		var seeds []uint64
		for seed := range max(2, *loopSeeds/6) {
			seeds = append(seeds, seed)
		}
		if name == "view" { // with these, a copy could find a straggler that the task has not processed
			seeds = append(seeds, 46, 196)
		}
		for _, seed := range seeds {
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				t.Parallel()
				in := newLoopInput(seed, 0)
				s := in.stream().Stream
				in.addDisorderedInput(120)
				r, plan := in.start(t, findOwnUpdates(s, table(s)))
				for part := range slices.Chunk(in.input, 20) {
					for _, e := range part {
						r.send(e)
					}
					r.takeRandomStep()
					r.takeRandomStep()
					if seed%2 == 1 {
						r.restartWithArrivalOrder(r.IntN(3) == 0)
					}
				}
				r.settle()
				if err := r.compare(true, r.read); err != nil || takesTurns(plan) {
					t.Errorf("the plan takes turns: %v; error %v", takesTurns(plan), err)
				}
				r.expectNothingLeft()
				r.expectEmptyStores("-pending")
			})
		}
	}
}

// A view that hides updates for a detour must not make a foreign-key join keep an old result.
func TestForeignKeyJoinWithDetourConverges(t *testing.T) {
	t.Parallel()
	seeds := max(4, *loopSeeds/3)
	for seed := range 2 * seeds {
		in := newLoopInput(seed, 0)
		s := in.stream()
		in.addDisorderedInput(120)
		for _, e := range in.input {
			s.want = append(s.want, e.event)
		}
		left := generatedTable{Table: s.ToTable(), updates: s.want}
		right := left
		if seed < seeds {
			right = in.sumsByNewKey(s)
		}
		joined := in.joinForeignKey(left, right)
		lookUp(s, joined)
		r, plan := in.start(t, derive(joined.ToStream(), lastByKey(joined.updates), "rows"))
		r.outputs[0].table = true
		for part := range slices.Chunk(in.input, 20) {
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

// A task must remember the causes of its state when it is restored from the changelog.
func TestCausesOfStateSurviveRestart(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	s := in.stream().Stream
	// The second record comes from another input, so it has no causes of its own.
	both := s.Repartition().Merge(in.stream().Repartition())
	r, _ := in.start(t, findOwnUpdates(s, latestPositions(previousValues(both, "previous"))))
	for _, i := range r.instances {
		i.slowDetour.Store(true)
	}
	first := newValue(2000, 1)
	key := keyOfPosition("", first)
	r.send(inputEvent{topic: "in0", event: event{key, first}})
	r.settle()
	for _, i := range r.instances {
		i.config.Engine = state.NewMemory()
	}
	r.restartWithArrivalOrder(false)
	r.send(inputEvent{topic: "in1", event: event{key, newValue(1000, 2)}})
	r.settle()
	for _, i := range r.instances {
		i.slowDetour.Store(false)
	}
	r.settle()
	if err := r.compare(true, r.read); err != nil {
		t.Error(err)
	}
	r.expectNothingLeft()
}

// joinCopyWithGroups follows the logged remedy for a table that is joined with its own groups. A
// processor folds the updates of the join, so it must get all of them in timestamp order.
func joinCopyWithGroups(in loopInput) *generatedStream {
	rows := in.table(0)
	groupOf := func(key string) string { return keyOf(mix(uint32(key[0]), 3), loopKeys) }
	grouped := streams.GroupTable(rows.Table, func(key string, v int64) (string, int64) { return groupOf(key), v })
	keep := func(total, _ int64) int64 { return total }
	joined := streams.JoinTables(rows.ToStream().ToTable(streams.EmitEach()), grouped.Reduce(sum, keep, streams.EmitEach()), pair)
	latest := make(map[string]int64)
	totals := make(map[string]int64)
	folds := make(map[string]int64)
	var want []event
	update := func(key string) {
		if row := innerPair(latest[key], totals[key]); row != 0 {
			folds[key] = pair(folds[key], row)
			want = append(want, event{key, folds[key]})
		}
	}
	for _, e := range rows.updates {
		latest[e.key] = e.value
		update(e.key)
		group := groupOf(e.key)
		totals[group] = sum(totals[group], e.value)
		update(group)
	}
	store := streams.NewKeyValueStore("folds", serde.String, serde.Int64)
	return derive(foldInProcessor(joined.ToStream(), store), want, "folds")
}
