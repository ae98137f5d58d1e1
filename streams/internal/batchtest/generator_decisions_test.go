package batchtest

import (
	"fmt"
	"iter"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// This file generates operators whose results depend on each update of a table, or on each earlier record
// of a key.

func TestGeneratedDecisions(t *testing.T) {
	t.Parallel()
	for seed := range *generatedSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			if err := runGenerated(t, seed, scenario{decisions: true}, func(*taskrunner.Plan) {}); err != nil {
				t.Error(err)
			}
		})
	}
}

func (g *generator) decision(depth int) *generatedStream {
	if g.IntN(4) == 0 {
		return g.pairWithPrevious(depth)
	}
	return g.selectSome(g.tableUpdates(depth))
}

// uniqueStream returns a stream whose records have a defined order.
func (g *generator) uniqueStream(depth int) *generatedStream {
	if s := g.stream(depth, false); s.unique {
		return s
	}
	return g.source()
}

// interleavedStreams returns two streams that have no timestamp in common.
func (g *generator) interleavedStreams(depth int) (even, odd *generatedStream) {
	return withParity(g.uniqueStream(depth), 0), withParity(g.uniqueStream(depth), 1)
}

// tableUpdates returns the stream of all updates of a table.
func (g *generator) tableUpdates(depth int) *generatedStream {
	if g.IntN(3) == 0 {
		return g.updatesFromTwoStreams(depth)
	}
	s := g.uniqueStream(depth)
	switch g.IntN(4) {
	case 0:
		g.names++
		t := s.ToTable(streams.Materialized(fmt.Sprint("latest", g.names)))
		return derive(t.ToStream(), s.want, "latestUpdates", s)
	case 1:
		size := 2 + g.Int64N(20)
		t := streams.ReduceWindows(s.GroupByKey(), streams.Tumbling(g.duration(size), g.grace()), sum, g.name())
		return derive(g.windowStream(t), batchWindowUpdates(s.want, size), "windowUpdates", s)
	case 2:
		// The total of all sums is the running sum of all records.
		oneGroup := func(string, int64) string { return "a" }
		rows := streams.GroupTable(g.sums(s), func(k string, v int64) (string, int64) { return oneGroup(k, v), v })
		subtract := func(_ string, v, total int64) int64 { return newValue(timeOf(total), uint32(total-v)) }
		t := streams.AggregateTable(rows, zeroValue, addValue, subtract, g.name())
		return derive(t.ToStream(), batchFold(batchRekey(s.want, oneGroup), sum), "totalUpdates", s)
	}
	return derive(g.sums(s).ToStream(), batchFold(s.want, sum), "sumUpdates", s)
}

func (g *generator) sums(s *generatedStream) streams.Table[string, int64] {
	return s.GroupByKey().Reduce(sum, g.name())
}

func (g *generator) updatesFromTwoStreams(depth int) (to *generatedStream) {
	if g.IntN(2) == 0 {
		a, b := g.interleavedStreams(depth)
		both := streams.Cogroup(a.GroupByKey(), addValue).And(streams.Cogroup(b.GroupByKey(), addValue))
		t := both.Aggregate(zeroValue, g.name())
		to = derive(t.ToStream(), batchFold(slices.Concat(a.want, b.want), sum), "cogroupUpdates", a, b)
	} else {
		// Deeper streams could pass GroupTable, for which a join with their own source does not wait.
		a, b := g.interleavedStreams(0 /* depth */)
		t := streams.JoinTables(g.sums(a), g.sums(b), pair)
		to = derive(t.ToStream(), batchJoinTables(batchFold(a.want, sum), batchFold(b.want, sum)), "joinUpdates", a, b)
	}
	to.unique = true
	return to
}

// selectSome drops a third of the records, with any of the operators that can.
func (g *generator) selectSome(s *generatedStream) *generatedStream {
	if g.IntN(4) == 0 {
		s = derive(s.Repartition(g.name()), s.want, "repartition", s)
	}
	keeps := func(_ string, v int64) bool { return uint32(v)%3 != 0 }
	want := slices.DeleteFunc(slices.Clone(s.want), func(e event) bool { return !keeps(e.key, e.value) })
	switch g.IntN(4) {
	case 0:
		return derive(s.Split().Branch("", keeps), want, "split", s)
	case 1:
		expand := func(k string, v int64) iter.Seq[int64] {
			return func(yield func(int64) bool) {
				if keeps(k, v) {
					yield(v)
				}
			}
		}
		return derive(streams.FlatMapValuesWithKey(s.Stream, expand), want, "flatMap", s)
	case 2:
		forward := streams.ProcessorFunc(func(c *streams.ProcessorContext[string, int64], r valueRecord) error {
			if keeps(r.Key, r.Value) {
				c.Forward(r)
			}
			return nil
		})
		return derive(streams.ProcessValues(s.Stream, forward, streams.KeepsTimestamps()), want, "process", s)
	}
	return derive(s.Filter(keeps), want, "filter", s)
}

// pairWithPrevious adds a processor with a store, behind operators that move the records of a key apart.
func (g *generator) pairWithPrevious(depth int) *generatedStream {
	var s *generatedStream
	switch g.IntN(3) {
	case 0:
		s = g.rekey(g.uniqueStream(depth))
	case 1:
		s = g.uniqueStream(depth)
		idOf := func(_ string, v int64) int64 { return v }
		s = derive(streams.Deduplicate(s.Stream, idOf, time.Hour, streams.Grace(0), g.name()), s.want, "deduplicate", s)
	default:
		a, b := g.interleavedStreams(depth)
		s = derive(a.Merge(b.Stream), slices.Concat(a.want, b.want), "merge", a, b)
		s.unique = true
	}
	byKey := s.Repartition(g.name())
	store := streams.NewKeyValueStore(fmt.Sprint("previous", g.names), serde.String, serde.Int64)
	process := streams.ProcessorFunc(func(c *streams.ProcessorContext[string, int64], r valueRecord) error {
		rows := store.Open(c)
		previous, _, err := rows.Get(r.Key)
		if err != nil {
			return err
		}
		c.Forward(valueRecord{Value: pair(previous, r.Value)})
		return rows.Put(r.Key, r.Value)
	})
	pairs := streams.ProcessValues(byKey, process, streams.WithStores(store), streams.KeepsTimestamps())
	return derive(pairs, batchPairWithPrevious(s.want), "pairWithPrevious", s)
}
