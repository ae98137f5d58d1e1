package batchtest

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

type valueTable = streams.Table[string, int64]

// loopShape is an application whose input has payments by payer.
type loopShape struct {
	build func(payments valueStream) valueStream
}

func payeeOf(_ string, v int64) string { return keyOf(mix(uint32(v), 7), loopKeys) }

func byPayee(s valueStream) valueStream { return streams.SelectKey(s, payeeOf).Repartition() }

func sumsByPayee(s valueStream, opts ...streams.AggregateOption) valueTable {
	return byPayee(s).GroupByKey().Reduce(sum, opts...)
}

func enrich(s valueStream, t valueTable) valueStream {
	return streams.LeftJoinTable(s, t, pairWithOptional, streams.Named("enrich"))
}

func enrichByOwnSums(s valueStream) valueStream { return enrich(s, sumsByPayee(s)) }

func enrichAs[V any](s valueStream) valueStream {
	converted := streams.MapValues(s, func(int64) (v V) { return v })
	return streams.JoinTable(converted, sumsByPayee(s), func(_ V, row int64) int64 { return row })
}

func balancesOf(s valueStream) valueTable {
	add := func(_ string, v, balance int64) int64 { return sum(balance, v) }
	debits := streams.Cogroup(s.GroupByKey(), add)
	return debits.And(streams.Cogroup(byPayee(s).GroupByKey(), add)).Aggregate(zeroValue)
}

func groupSizes(t valueTable) valueTable {
	return streams.GroupTable(t, func(key string, v int64) (string, int64) { return payeeOf(key, v), v }).Count()
}

func throughAsyncCalls(s valueStream) valueStream {
	identity := func(_ context.Context, _ string, v int64) (int64, error) { return v, nil }
	return streams.AsyncMapValues(s, 8, identity)
}

func groupsOfAsyncSums(s valueStream) valueTable {
	return groupSizes(throughAsyncCalls(byPayee(s)).GroupByKey().Reduce(sum))
}

func enrichByExpiringGroups(s valueStream) valueStream {
	return enrich(s, groupSizes(sumsByPayee(s, streams.TimeToLive(time.Second))))
}

func forwardValue(c *valueContext, r valueRecord) error {
	c.Forward(r)
	return nil
}

func inProcessor(s valueStream, name string) valueStream {
	return processWith(s, forwardValue, streams.Named(name))
}

func withoutWindows(t windowedTable) valueStream {
	return streams.MapKeys(t.ToStream(), func(w streams.Windowed[string]) string { return w.Key })
}

func loopShapes() map[string]loopShape {
	idOf := func(_ string, v int64) int64 { return v }
	ttl := streams.TimeToLive(100 * time.Millisecond)
	windows := streams.Tumbling(50 * time.Millisecond)
	return map[string]loopShape{
		"own sums":                 {build: enrichByOwnSums},
		"values with a time":       {build: enrichAs[payment]},
		"values with an interface": {build: enrichAs[map[string]any]},
		"own balances":             {build: func(s valueStream) valueStream { return enrich(s, balancesOf(s)) }},
		"own balances before a processor": {
			build: func(s valueStream) valueStream { return inProcessor(enrich(s, balancesOf(s)), "score") },
		},
		"deduplicated by key": {
			build: func(s valueStream) valueStream { return enrichByOwnSums(s.DeduplicateByKey(time.Millisecond)) },
		},
		"deduplicated by ID": {
			build: func(s valueStream) valueStream { return enrichByOwnSums(streams.Deduplicate(s, idOf, time.Hour)) },
		},
		"only the sums are deduplicated": {
			build: func(s valueStream) valueStream {
				return enrich(s, sumsByPayee(streams.Deduplicate(s, idOf, time.Hour, streams.Named("unique"))))
			},
		},
		"expiring sums": {build: func(s valueStream) valueStream { return enrich(s, sumsByPayee(s, ttl)) }},
		"updates of an expiring table": {
			build: func(s valueStream) valueStream { return enrichByOwnSums(s.ToTable(ttl).ToStream()) },
		},
		"results of a stream join": {
			build: func(s valueStream) valueStream {
				return enrichByOwnSums(streams.Join(s, s.Peek(func(string, int64) {}), streams.Within(0), pair))
			},
		},
		"results of a left stream join": {
			build: func(s valueStream) valueStream {
				other := s.Peek(func(string, int64) {})
				return enrichByOwnSums(streams.LeftJoin(s, other, streams.Within(time.Millisecond), pairWithOptional))
			},
		},
		"groups of the sums by payer": {
			build: func(s valueStream) valueStream { return enrich(s, groupSizes(s.GroupByKey().Reduce(sum))) },
		},
		"groups of the sums by payee": {
			build: func(s valueStream) valueStream { return enrich(s, groupSizes(sumsByPayee(s))) },
		},
		"top payers": {
			build: func(s valueStream) valueStream {
				rank := func(key string, v int64) (string, int64) { return payeeOf(key, v), v }
				top := streams.TopN(s.GroupByKey().Reduce(sum), 3, rank)
				return streams.JoinTable(s, top, func(v int64, _ []streams.KeyValue[string, int64]) int64 { return v })
			},
		},
		"foreign-key join of own tables": {
			build: func(s valueStream) valueStream {
				payee := func(key string, v int64) (string, bool) { return payeeOf(key, v), true }
				return enrich(s, streams.JoinForeignKey(s.ToTable(), sumsByPayee(s), payee, pair))
			},
		},
		"latest window by payee": {
			build: func(s valueStream) valueStream {
				return enrich(s, withoutWindows(streams.CountWindows(byPayee(s).GroupByKey(), windows)).ToTable())
			},
		},
		"early results for both parties": {
			build: func(s valueStream) valueStream {
				counts := streams.CountWindows(s.Merge(byPayee(s)).GroupByKey(), windows)
				return withoutWindows(streams.SuppressUntilWindowCloses(counts, streams.EmitEarly(10*time.Millisecond)))
			},
		},
		"processor before": {
			build: func(s valueStream) valueStream { return enrichByOwnSums(inProcessor(s, "check")) },
		},
		"processors before and behind": {
			build: func(s valueStream) valueStream {
				return inProcessor(enrichByOwnSums(inProcessor(s, "check")), "score")
			},
		},
		"processor reads own sums": {
			build: func(s valueStream) valueStream {
				sums := sumsByPayee(s, streams.Materialized("sums"))
				return processWith(s, forwardValue, streams.WithStores(sums))
			},
		},
		"table with its groups before a processor": {
			build: func(s valueStream) valueStream {
				t := s.ToTable()
				return inProcessor(streams.JoinTables(t, groupSizes(t), pair).ToStream(), "alert")
			},
		},
		"table with its groups before early results": {
			build: func(s valueStream) valueStream {
				t := s.GroupByKey().Reduce(sum)
				joined := streams.JoinTables(t, groupSizes(t), pair)
				counts := streams.CountWindows(joined.ToStream().GroupByKey(), windows)
				return withoutWindows(streams.SuppressUntilWindowCloses(counts, streams.EmitEarly(10*time.Millisecond)))
			},
		},
		"table with two of its groupings before a processor": {
			build: func(s valueStream) valueStream {
				t := s.ToTable()
				joined := streams.JoinTables(t, groupSizes(t), pair)
				return inProcessor(streams.JoinTables(joined, totalsByGroup(t), pair).ToStream(), "alert")
			},
		},
		"expiring table with its groups before a processor": {
			build: func(s valueStream) valueStream {
				t := s.ToTable(ttl)
				return inProcessor(streams.JoinTables(t, groupSizes(t), pair).ToStream(), "alert")
			},
		},
		"copy of a table with its groups before a processor": {
			build: func(s valueStream) valueStream {
				t := s.ToTable()
				return inProcessor(streams.JoinTables(t.ToStream().ToTable(), groupSizes(t), pair).ToStream(), "alert")
			},
		},
		"copy of a table with its groups before early results": {
			build: func(s valueStream) valueStream {
				t := s.ToTable()
				joined := streams.JoinTables(t.ToStream().ToTable(), groupSizes(t), pair)
				counts := streams.CountWindows(joined.ToStream().GroupByKey(), windows)
				return withoutWindows(streams.SuppressUntilWindowCloses(counts, streams.EmitEarly(10*time.Millisecond)))
			},
		},
		"asynchronous calls next to state": {
			build: func(s valueStream) valueStream { return enrich(s, groupsOfAsyncSums(s)) },
		},
		"second lookup in expiring groups": {
			build: func(s valueStream) valueStream { return enrichTwice(s, groupSizes(s.ToTable(ttl))) },
		},
	}
}

func enrichTwice(s valueStream, t valueTable) valueStream {
	return streams.JoinTable(byPayee(enrich(s, t)), t, pair)
}

func joinOwnGroups(t valueTable) valueTable { return streams.JoinTables(t, groupSizes(t), pair) }

func joinByPayee(left, right valueTable) valueTable {
	payee := func(key string, v int64) (string, bool) { return payeeOf(key, v), true }
	return streams.JoinForeignKey(left, right, payee, pair)
}

// turningShape is an application that takes turns. Its input has payments by payer, and other records.
type turningShape struct {
	build func(payments, other valueStream) valueStream
	cause string // a part of the logged one
}

// turningShapes has a shape for each row of the table in docs/develop/streams/loops.md, in that order.
func turningShapes() map[string]turningShape {
	ttl := streams.TimeToLive(100 * time.Millisecond)
	return map[string]turningShape{
		"covered transfers": {
			build: func(s, _ valueStream) valueStream {
				store := streams.NewKeyValueStore("balances", serde.String, serde.Int64)
				return foldInProcessor(byPayee(foldInProcessor(s, store)), store)
			},
			cause: "store balances",
		},
		"values that JSON loses": {
			build: func(s, _ valueStream) valueStream { return enrichAs[event](s) },
			cause: "WithValueSerde",
		},
		"processor reads a versioned table for results of a lookup": {
			build: func(s, other valueStream) valueStream {
				t := other.ToTable(streams.Versioned(time.Hour))
				return processWith(byPayee(enrich(s, t)), forwardValue, streams.WithStores(t))
			},
			cause: "use JoinTable before the processor",
		},
		"second lookup in a foreign-key join of expiring rows": {
			build: func(s, other valueStream) valueStream {
				return enrichTwice(s, joinByPayee(other.ToTable(ttl), other.Repartition().ToTable()))
			},
			cause: "in timestamp order with an input that they result from",
		},
		"updates of a table look up its join with its groups": {
			build: func(s, _ valueStream) valueStream {
				t := s.ToTable()
				return enrich(t.ToStream(), joinOwnGroups(t))
			},
			cause: "enrich needs a table to agree with its join",
		},
		"updates of an expiring table look it up": {
			build: func(s, _ valueStream) valueStream {
				t := s.ToTable(ttl)
				return streams.JoinTable(enrichByOwnSums(t.ToStream()), t, pair)
			},
			cause: "needs the records of",
		},
		"suppressed table with its groups before a processor": {
			build: func(s, _ valueStream) valueStream {
				return inProcessor(joinOwnGroups(s.ToTable().Suppress(time.Millisecond)).ToStream(), "alert")
			},
			cause: "join a copy of",
		},
		"lookup in an expiring table with its groups before a processor": {
			build: func(s, other valueStream) valueStream {
				joined := joinOwnGroups(s.ToTable(ttl))
				inProcessor(joined.ToStream(), "alert")
				return enrich(other, joined)
			},
			cause: "needs a table to agree with its join",
		},
		"sorted before the branches": {
			build: func(s, _ valueStream) valueStream {
				sorted := s.SortByTime()
				sent := sorted.GroupByKey().Count().ToStream()
				received := byPayee(sorted).GroupByKey().Count().ToStream()
				return sent.Merge(received).ToTable().ToStream()
			},
			cause: "sort behind the loop",
		},
		"expiring groups of an expiring table": {
			build: func(s, _ valueStream) valueStream { return enrichByExpiringGroups(s.ToTable(ttl).ToStream()) },
			cause: "cannot wait for it",
		},
		"own table joined with itself by two foreign keys": {
			build: func(s, _ valueStream) valueStream {
				t := s.ToTable()
				return enrich(s, joinByPayee(joinByPayee(t, t), t))
			},
			cause: "lets later records run ahead",
		},
		"foreign-key join of a table with further input": {
			build: func(s, other valueStream) valueStream {
				return enrich(s, joinByPayee(s.Merge(other).ToTable(), sumsByPayee(s)))
			},
			cause: "could show a record its own update",
		},
		"Process beside several direct branches": {
			build: func(s, other valueStream) valueStream {
				balances := balancesOf(s)
				supplier := func() streams.Processor[string, int64, string, int64] {
					return valueProcessor(forwardValue)
				}
				streams.Process(other, supplier, streams.WithStores(balances))
				return enrich(s, balances)
			},
			cause: "a timer of Process could fire",
		},
		"name that is too long": {
			build: func(s, _ valueStream) valueStream {
				return streams.JoinTable(s, sumsByPayee(s), pair, streams.Named(strings.Repeat("n", 240)))
			},
			cause: "rename its operator",
		},
	}
}

// These are shapes with the remedy that the log or the guide advises if they take turns.
func TestLoggedRemediesEndTurns(t *testing.T) {
	t.Parallel()
	for name, shape := range map[string]func(valueStream){
		"clock": func(s valueStream) {
			enrichByExpiringGroups(s.ToTable(streams.TimeToLive(time.Second)).ToStream().Repartition())
		},
		"state": func(s valueStream) { enrich(s.Repartition(), groupsOfAsyncSums(s)) },
		"foreign key": func(s valueStream) {
			payee := func(key string, v int64) (string, bool) { return payeeOf(key, v), true }
			enrich(s.Repartition(), streams.JoinForeignKey(s.Repartition().ToTable(), sumsByPayee(s), payee, pair))
		},
		"own groups": func(s valueStream) { enrich(s.Repartition(), joinOwnGroups(s.ToTable())) },
		"updates and a copy": func(s valueStream) {
			t := s.ToTable()
			joined := streams.JoinTables(t.ToStream().ToTable(), groupSizes(t), pair)
			enrich(t.ToStream(), joined)
		},
		"suppressed table": func(s valueStream) {
			t := s.ToTable().Suppress(time.Millisecond)
			inProcessor(streams.JoinTables(t.ToStream().ToTable(), groupSizes(t), pair).ToStream(), "alert")
		},
		"input of an expiring table": func(s valueStream) {
			streams.JoinTable(enrichByOwnSums(s), s.ToTable(streams.TimeToLive(time.Second)), pair)
		},
		"second table": func(s valueStream) {
			ttl := streams.TimeToLive(time.Second)
			joined := streams.JoinTables(s.ToTable(ttl), groupSizes(s.ToTable(ttl)), pair)
			inProcessor(joined.ToStream(), "alert")
			enrich(s, joined)
		},
		"processors": func(s valueStream) {
			checked := inProcessor(s, "check")
			inProcessor(enrich(checked.Repartition(), sumsByPayee(checked)), "score")
		},
	} {
		in := newLoopInput(1, 0)
		shape(in.stream().Stream)
		if takesTurns(build(t, in.b).Plan()) {
			t.Errorf("%s: the plan takes turns", name)
		}
	}
}

// An application either needs few commits for 200 payments, or logs why it does not.
func TestLoopShapes(t *testing.T) {
	t.Parallel()
	for name, shape := range loopShapes() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := newLoopInput(1, 500)
			in.b.UseJSON()
			r, plan := in.start(t, &generatedStream{Stream: shape.build(in.stream(2, 3, 4, 5).Stream)})
			if takesTurns(plan) {
				t.Error("the plan takes turns")
			}
			if detours := countDetours(plan); detours > 1 {
				t.Errorf("the plan has %d detours, but one is enough", detours)
			}
			r.expectFewCommits(60)
		})
	}
	for name, shape := range turningShapes() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := newLoopInput(1, 0)
			in.b.UseJSON()
			r, plan := in.start(t, &generatedStream{Stream: shape.build(in.stream().Stream, in.stream().Stream)})
			var log strings.Builder
			r.instances[0].config.Logger = slog.New(slog.NewTextHandler(&log, nil))
			r.instances[0].restart()
			_, cause, _ := strings.Cut(log.String(), " cause=")
			cause, _, _ = strings.Cut(cause, "\n")
			if !takesTurns(plan) || !strings.Contains(cause, shape.cause) {
				t.Errorf("the plan takes turns: %v; got the cause %s, want %q", takesTurns(plan), cause, shape.cause)
			}
		})
	}
}
