package batchtest

import (
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// boundSerde depends on its topic, as the serdes of a schema registry do.
type boundSerde struct {
	serde.Serde[string]
	schema string
}

func (s boundSerde) Bind(serde.Context) serde.Serde[string] { return s.Serde }

// A stream is looked up in a table that it feeds directly and through a repartition topic.
func TestConflictingDetoursAreOmitted(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		lookupName, lookupSchema string
		wantDetours              int
	}{
		"no conflict":       {lookupName: "lookup", lookupSchema: "payment", wantDetours: 1},
		"different schemas": {lookupName: "lookup", lookupSchema: "query"},
		"same name":         {lookupName: "balances-1", lookupSchema: "payment"}, // that of the cogroup's first input
	} {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder()
			in := textSource(b, "in").WithValueSerde(boundSerde{serde.String, "payment"})
			add := func(_, value, sum string) string { return sum + value }
			balances := streams.Cogroup(in.GroupByKey(), add).
				And(streams.Cogroup(in.Repartition().GroupByKey(), add)).
				Aggregate(func() string { return "" }, streams.Materialized("balances"))
			keep := func(value string, _ streams.Opt[string]) string { return value }
			queries := in.WithValueSerde(boundSerde{serde.String, c.lookupSchema})
			streams.LeftJoinTable(queries, balances, keep, streams.Named(c.lookupName)).To("out")
			if got := countDetours(build(t, b).Plan()); got != c.wantDetours {
				t.Errorf("the plan has %d detours, want %d", got, c.wantDetours)
			}
		})
	}
}
