package batchtest

import (
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
)

type valueTable = streams.Table[string, int64]

func payeeOf(_ string, v int64) string { return keyOf(mix(uint32(v), 7), loopKeys) }

func byPayee(s valueStream) valueStream { return streams.SelectKey(s, payeeOf).Repartition() }

func sumsByPayee(s valueStream, opts ...streams.AggregateOption) valueTable {
	return byPayee(s).GroupByKey().Reduce(sum, opts...)
}

func enrich(s valueStream, t valueTable) valueStream {
	return streams.LeftJoinTable(s, t, pairWithOptional)
}

func groupSizes(t valueTable) valueTable {
	return streams.GroupTable(t, func(key string, v int64) (string, int64) { return payeeOf(key, v), v }).Count()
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

func enrichTwice(s valueStream, t valueTable) valueStream {
	return streams.JoinTable(byPayee(enrich(s, t)), t, pair)
}

func joinOwnGroups(t valueTable) valueTable { return streams.JoinTables(t, groupSizes(t), pair) }

func joinByPayee(left, right valueTable) valueTable {
	payee := func(key string, v int64) (string, bool) { return payeeOf(key, v), true }
	return streams.JoinForeignKey(left, right, payee, pair)
}

// loopShape builds a topology with a loop from two streams. If isFixed, it applies the remedy.
type loopShape func(s, other valueStream, isFixed bool) valueStream

// directBranch returns the branch of s that bypasses the repartition topic of a loop.
func directBranch(s valueStream, isFixed bool) valueStream {
	if isFixed {
		return s.Repartition(streams.Named("direct"))
	}
	return s
}

func loopShapesByRemedy() map[string]map[string]loopShape {
	return map[string]map[string]loopShape{
		"call Repartition": {
			"own sums": func(s, _ valueStream, isFixed bool) valueStream {
				return enrich(directBranch(s, isFixed), sumsByPayee(s))
			},
			"cogroup by two keys": func(s, _ valueStream, isFixed bool) valueStream {
				debits := streams.Cogroup(directBranch(s, isFixed).GroupByKey(), addValue)
				credits := streams.Cogroup(byPayee(s).GroupByKey(), addValue)
				return debits.And(credits).Aggregate(zeroValue, streams.Materialized("balances")).ToStream()
			},
			"merge before a processor": func(s, _ valueStream, isFixed bool) valueStream {
				return inProcessor(directBranch(s, isFixed).Merge(byPayee(s)), "folds")
			},
			"self-join before a lookup": func(s, other valueStream, isFixed bool) valueStream {
				window := streams.Within(20*time.Millisecond, streams.Grace(0))
				pairs := streams.Join(directBranch(s, isFixed), byPayee(s), window, pair, streams.Named("pairs"))
				return enrich(pairs, other.ToTable(streams.LoadByTime()))
			},
		},
		"Materialized": {
			"two lookups in a filtered table": func(s, other valueStream, isFixed bool) valueStream {
				var opts []streams.DerivedTableOption
				if isFixed {
					opts = append(opts, streams.Materialized("active"))
				}
				return enrichTwice(s,
					other.ToTable(streams.LoadByTime()).Filter(func(string, int64) bool { return true }, opts...))
			},
		},
		"without TimeToLive": {
			"two lookups in an expiring table": func(s, other valueStream, isFixed bool) valueStream {
				if isFixed {
					return enrichTwice(s, other.ToTable(streams.LoadByTime()))
				}
				return enrichTwice(s, other.ToTable(streams.TimeToLive(time.Hour), streams.LoadByTime()))
			},
		},
		"its own JoinTable": {
			"foreign-key join": func(s, other valueStream, isFixed bool) valueStream {
				rows := other.ToTable(streams.LoadByTime())
				if isFixed {
					return enrichTwice(s, rows)
				}
				return enrich(s, joinByPayee(rows, rows))
			},
			"join with the groups": func(s, other valueStream, isFixed bool) valueStream {
				rows := other.ToTable(streams.LoadByTime())
				if isFixed {
					return enrich(enrich(s, rows), groupSizes(rows))
				}
				return enrich(s, joinOwnGroups(rows))
			},
		},
	}
}

// expectNoTurns runs a topology that must build without AllowLoops.
func expectNoTurns(t *testing.T, topology func(s, other valueStream) valueStream) {
	in := newLoopInput(1, 500)
	in.b = streams.NewBuilder()
	r, _ := in.start(t, &generatedStream{Stream: topology(in.stream(2, 3, 4, 5).Stream, in.stream(0).Stream)})
	r.expectFewCommits(60)
	if len(r.read("out")) == 0 {
		t.Error("there is no output")
	}
}

func TestBuildNamesTheRemedyOfALoop(t *testing.T) {
	t.Parallel()
	for remedy, shapes := range loopShapesByRemedy() {
		for name, shape := range shapes {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				in := newLoopInput(1, 0)
				in.b = streams.NewBuilder()
				shape(in.stream().Stream, in.stream().Stream, false /* isFixed */).To("out")
				if _, err := in.b.Build(); err == nil || !strings.Contains(err.Error(), remedy) {
					t.Errorf("got %v, want an error with %q", err, remedy)
				}
				expectNoTurns(t, func(s, other valueStream) valueStream { return shape(s, other, true /* isFixed */) })
			})
		}
	}
}

func TestOrdinaryTopologiesHaveNoLoop(t *testing.T) {
	t.Parallel()
	for name, topology := range map[string]func(s, other valueStream) valueStream{
		"foreign-key join before a processor": func(s, other valueStream) valueStream {
			return inProcessor(joinByPayee(s.ToTable(), other.ToTable(streams.LoadByTime())).ToStream(), "folds")
		},
		"foreign-key join before an aggregation": func(s, other valueStream) valueStream {
			return sumsByPayee(joinByPayee(s.ToTable(), other.ToTable(streams.LoadByTime())).ToStream()).ToStream()
		},
		"foreign-key join before a lookup": func(s, other valueStream) valueStream {
			rows := s.ToTable()
			return enrich(joinByPayee(rows, rows).ToStream(), other.ToTable(streams.LoadByTime()))
		},
		"join with the groups before a processor": func(s, _ valueStream) valueStream {
			return inProcessor(joinOwnGroups(s.ToTable()).ToStream(), "folds")
		},
		"lookups in a table and its groups": func(s, other valueStream) valueStream {
			rows := other.ToTable(streams.LoadByTime())
			return enrich(byPayee(enrich(s, rows)), groupSizes(rows))
		},
		"merge with an enriched branch": func(s, other valueStream) valueStream {
			return s.Merge(enrich(byPayee(s), other.ToTable(streams.LoadByTime())))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			expectNoTurns(t, topology)
		})
	}
}
