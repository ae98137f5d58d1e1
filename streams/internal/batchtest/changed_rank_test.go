package batchtest

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/serde"
)

// TopN finds a row in its ranking by the row's old value, which a MapTable without a store computes again.
func TestChangedFunctionBeforeTopNIsReported(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		laterFactor  int64
		store        streams.DerivedTableOption
		wantWarnings int32
	}{
		"unchanged":    {laterFactor: 1},
		"changed":      {laterFactor: 2, wantWarnings: 1},
		"materialized": {laterFactor: 2, store: streams.Materialized("scores")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			topOf := func(in loopInput, factor int64) *generatedStream {
				scores := streams.MapTable(in.table(0).Table, func(v int64) int64 { return v * factor }, c.store)
				top := streams.TopN(scores.WithValueSerde(serde.Int64), 2, sameRow)
				top = top.WithValueSerde(serde.JSON[[]streams.KeyValue[string, int64]]())
				return &generatedStream{Stream: streams.MapTable(top, hashOfTop).ToStream()}
			}
			in := newLoopInput(1, 0)
			r, _ := in.start(t, topOf(in, 1))
			r.sendAt("in0", "a", 1000)
			r.settle()

			var warnings atomic.Int32
			for _, i := range r.instances {
				i.config.Logger = logtest.To(func(msg string, _ error) {
					if strings.Contains(msg, "lacks the previous value of a row") {
						warnings.Add(1)
					}
				})
			}
			later := newLoopInput(1, 0)
			topOf(later, c.laterFactor).To("out")
			r.deploy(later.b)
			r.sendAt("in0", "a", 1010)
			r.sendAt("in0", "b", 1010)
			r.settle()
			if got := warnings.Load(); got != c.wantWarnings {
				t.Errorf("the instances have logged %d warnings, want %d", got, c.wantWarnings)
			}
		})
	}
}

func TestChangedFunctionBeforeAggregateIsReported(t *testing.T) {
	t.Parallel()
	type version struct {
		factor int64  // of a MapTable
		group  string // of all rows
	}
	first := version{factor: 1, group: "a"}
	const ofValue, ofGroup = "subtracts another value", "subtracts from a group"
	for name, c := range map[string]struct {
		later     version
		store     streams.DerivedTableOption
		warning   string
		isWarning bool
	}{
		"unchanged":    {later: first, warning: "subtracts"},
		"value":        {later: version{factor: 2, group: "a"}, warning: ofValue, isWarning: true},
		"group":        {later: version{factor: 1, group: "b"}, warning: ofValue, isWarning: true},
		"empty group":  {later: version{factor: 1, group: "b"}, warning: ofGroup, isWarning: true},
		"materialized": {later: version{factor: 2, group: "a"}, store: streams.Materialized("m"), warning: "subtracts"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sumOf := func(in loopInput, v version) *generatedStream {
				mapped := streams.MapTable(in.table(0).Table, func(n int64) int64 { return n * v.factor }, c.store)
				regroup := func(_ string, n int64) (string, int64) { return v.group, n }
				grouped := streams.GroupTable(mapped.WithValueSerde(serde.Int64), regroup)
				return &generatedStream{Stream: grouped.Reduce(plusValue, minusValue).ToStream()}
			}
			in := newLoopInput(1, 0)
			r, _ := in.start(t, sumOf(in, first))
			r.sendAt("in0", "a", 1000, 1001)
			r.settle()

			warnings := r.countWarnings(c.warning)
			later := newLoopInput(1, 0)
			sumOf(later, c.later).To("out")
			r.deploy(later.b)
			r.sendAt("in0", "a", 1010, 1011)
			r.settle()
			if got := warnings.Load(); (got > 0) != c.isWarning {
				t.Errorf("the instances have logged %d warnings, want any: %t", got, c.isWarning)
			}
		})
	}
}
