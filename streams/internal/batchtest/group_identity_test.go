package batchtest

import (
	"math"
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

// Zero and negative zero are equal in Go, but are different keys in a store.
func TestRowMovesBetweenEqualGroupsWithDifferentBytes(t *testing.T) {
	t.Parallel()
	type cell struct{ Position [2]float64 }
	expectOneGroupedRow(t, math.Round)
	expectOneGroupedRow(t, func(degrees float64) cell { return cell{[2]float64{51, math.Round(degrees)}} })
}

func expectOneGroupedRow[G comparable](t *testing.T, groupOf func(degrees float64) G) {
	t.Helper()
	b := streams.NewBuilder().UseJSON()
	readings := streams.TableSource(b, "in", serde.String, serde.Float64)
	byDegree := func(sensor string, degrees float64) (G, string) { return groupOf(degrees), sensor }
	streams.GroupTable(readings, byDegree).Count(streams.Materialized("n"))
	d := streamtest.New(t, build(t, b))
	in := streamtest.Input(d, "in", serde.String, serde.Float64)
	for _, degrees := range []float64{0.3, -0.3, -1} {
		in.Send("a", degrees)
		total := int64(0)
		for _, n := range streamtest.Store(d, "n", serde.String, serde.Int64) {
			total += n
		}
		if total != 1 {
			t.Errorf("at %v degrees, the groups have %d rows, want 1", degrees, total)
		}
	}
}
