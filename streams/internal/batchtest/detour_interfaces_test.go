package batchtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
)

// documentOf has dynamic types that JSON alone would change.
func documentOf(p payment) map[string]any {
	return map[string]any{
		"value":   p.Value,
		"payment": p,
		"parts":   []any{1, 1.0, "1", nil, []byte("1"), map[string]any{"at": p.At}},
	}
}

// lookUpOwnSumsAsDocuments is like lookUpOwnSums for values that have interfaces and no declared serde.
func lookUpOwnSumsAsDocuments(in loopInput) *generatedStream {
	in.b.UseJSON()
	s := in.stream(2, 3, 4, 5)
	zone := time.FixedZone("IST", 19_800)
	toPayment := func(v int64) payment { return payment{At: time.UnixMilli(timeOf(v)).In(zone), Value: v} }
	sums := in.sumsByNewKey(withParity(s, 0))
	readers := withParity(s, 1)
	documents := streams.MapValues(streams.MapValues(readers.Stream, toPayment), documentOf)
	joined := streams.JoinTable(documents, sums.Table, func(document map[string]any, row int64) int64 {
		v, _ := document["value"].(int64)
		if fmt.Sprintf("%#v", document) != fmt.Sprintf("%#v", documentOf(toPayment(v))) {
			return 0
		}
		return pair(v, row)
	})
	return derive(joined, batchLookup(readers.want, sums.updates, false), "ownSumsAsDocuments", s)
}

func TestDetourStopsAtUnknownDynamicType(t *testing.T) {
	t.Parallel()
	type unknown int64
	in := newLoopInput(1, 0)
	in.b.UseJSON()
	r, _ := in.start(t, lookUpAs(in.stream().Stream, func(v int64) []any { return []any{unknown(v)} }, nil))
	r.handleFailures(skipAll)
	r.sendCounting()
	r.expectInternalLoss("batchtest.unknown")
}

func TestDetourKeepsInvalidUTF8InAnInterface(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	in.b.UseJSON()
	convert := func(int64) []any { return []any{"\xff", []string{"\xfe", "\ufffdfe"}} }
	r, _ := in.start(t, lookUpAs(in.stream().Stream, convert, nil))
	r.sendCounting()
	r.settle() // the detour fails if a value changes
}
