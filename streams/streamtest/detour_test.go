package streamtest_test

import (
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

// JSON cannot encode a map with struct keys, so Build must not send such values through a detour.
func TestNoDetourForMapWithStructKeys(t *testing.T) {
	t.Parallel()
	type point struct{ X int }
	toMap := func(v string) map[point]string { return map[point]string{{X: 1}: v} }
	b := streams.NewBuilder().UseJSON()
	in := streams.Source(b, "in", serde.String, serde.String)
	merged := streams.MapValues(in, toMap).Merge(streams.MapValues(in.Repartition(), toMap))
	values := streams.MapValues(merged, func(m map[point]string) string { return m[point{X: 1}] })
	values.GroupByKey().Reduce(func(sum, next string) string { return sum + next }).ToStream().To("out")
	d := streamtest.New(t, build(t, b))
	streamtest.Input(d, "in", serde.String, serde.String).Send("a", "x")
	if got := streamtest.Latest(streamtest.Output(d, "out", serde.String, serde.String)); got["a"] != "xx" {
		t.Errorf("got the rows %q", got)
	}
}
