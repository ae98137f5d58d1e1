package batchtest

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// lookUpAs looks s up in a table that it feeds, as values of type V. values may be nil.
func lookUpAs[V any](s valueStream, convert func(int64) V, values serde.Serde[V]) *generatedStream {
	table := s.Repartition().GroupByKey().Reduce(sum)
	converted := streams.MapValues(s, convert)
	if values != nil {
		converted = converted.WithValueSerde(values)
	}
	return &generatedStream{Stream: streams.JoinTable(converted, table, func(_ V, row int64) int64 { return row })}
}

func hasDetourFor[V any](t *testing.T, values serde.Serde[V]) bool {
	in := newLoopInput(1, 0)
	in.b.UseJSON()
	lookUpAs(in.stream().Stream, func(int64) (v V) { return v }, values).To("out")
	return countDetours(build(t, in.b).Plan()) > 0
}

func TestNoDetourThatChangesValues(t *testing.T) {
	t.Parallel()
	type plain struct {
		Name  string
		Parts []*plain
	}
	type omitted struct {
		Name   string
		Secret string `json:"-"`
	}
	type dynamic struct{ Fields map[string]any }
	type zoned struct{ At time.Time }
	refuse := func([]byte, int64) ([]byte, error) { return nil, errors.New("only decodes") }
	for name, hasDetour := range map[string]bool{
		"a field tagged -":        hasDetourFor[omitted](t, nil),
		"an interface":            hasDetourFor[dynamic](t, nil),
		"an encoder that fails":   hasDetourFor(t, serde.Of(refuse, serde.Int64.Decode)),
		"a serde with no encoder": hasDetourFor(t, serde.Of(nil, serde.Int64.Decode)),
	} {
		if hasDetour {
			t.Errorf("a value with %s gets a detour", name)
		}
	}
	if !hasDetourFor[plain](t, nil) || !hasDetourFor(t, serde.JSON[zoned]()) {
		t.Error("a plain struct, or a time with a declared serde, gets no detour")
	}
	unreachable := func([]byte, int64) ([]byte, error) { return nil, serde.ErrTemporary }
	if !hasDetourFor(t, serde.Of(unreachable, serde.Int64.Decode)) {
		t.Error("an outage of a serde's service changes the topology")
	}
}

// payment has data that JSON would lose.
type payment struct {
	At    time.Time
	value int64
}

// lookUpOwnSumsAsPayments is like lookUpOwnSums for a stream of payments. values may be nil.
func (g *generator) lookUpOwnSumsAsPayments(s *generatedStream, values serde.Serde[payment]) *generatedStream {
	zone := time.FixedZone("IST", 19_800)
	toPayment := func(v int64) payment { return payment{At: time.UnixMilli(timeOf(v)).In(zone), value: v} }
	updates := g.rekey(withParity(s, 0))
	readers := withParity(s, 1)
	payments := streams.MapValues(readers.Stream, toPayment).WithValueSerde(values)
	joined := streams.JoinTable(payments, updates.GroupByKey().Reduce(sum), func(p payment, row int64) int64 {
		if p.At.String() != toPayment(p.value).At.String() {
			return 0
		}
		return pair(p.value, row)
	})
	return derive(joined, batchLookup(readers.want, batchFold(updates.want, sum), false), "ownSumsAsPayments", s)
}

// An application must keep the detour that it has, although one with another serde would do too.
func TestExactSerdeDoesNotReplaceADetour(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	s := in.stream().Stream
	sums := s.Repartition().GroupByKey().Reduce(sum)
	toPayment := func(v, _ int64) payment { return payment{value: v} }
	payments := streams.JoinTable(s, in.table(0).Table, toPayment, streams.Named("first"))
	streams.JoinTable(payments, sums, func(p payment, _ int64) int64 { return p.value }).To("out")
	isOfFirst := func(s taskrunner.Source) bool { return s.Topic == "first"+taskrunner.DetourTopicSuffix }
	if plan := build(t, in.b).Plan(); countDetours(plan) != 1 || !slices.ContainsFunc(plan.Subs[0].Sources, isOfFirst) {
		t.Errorf("the plan has the sources %v", plan.Subs[0].Sources)
	}
}

func keyOfPartition0() string {
	key := "a"
	for taskrunner.PartitionOf([]byte(key), generatedPartitions) != 0 {
		key += "a"
	}
	return key
}

// The results that an update of the right table causes have its headers, also if that table has a view.
func TestForeignKeyViewKeepsHeaders(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	// Unlike a table that stores a topic, a mapped one emits its updates with their headers.
	table := streams.MapTable(in.table(0).Table, func(v int64) int64 { return v }, streams.Materialized("staff"))
	bossOf := func(key string, _ int64) (string, bool) { return "boss", key != "boss" }
	joined := streams.JoinForeignKey(table, table, bossOf, pair)
	ordered := processWith(joined.ToStream(), func(c *valueContext, r valueRecord) error {
		c.Forward(r)
		return nil
	})
	r, plan := in.start(t, &generatedStream{Stream: ordered})
	hasMarkers := func(s taskrunner.Source) bool { return strings.HasSuffix(s.Topic, taskrunner.DetourTopicSuffix) }
	if !slices.ContainsFunc(plan.Subs[0].Sources, hasMarkers) {
		t.Fatal("the right table has no view")
	}
	r.send(inputEvent{topic: "in0", event: event{"worker", newValue(1000, 1)}})
	r.settle()
	update := event{"boss", newValue(2000, 2)}.record()
	update.Headers = []moldau.Header{{Key: []byte("trace"), Value: []byte("7")}}
	r.sendTo("in0", taskrunner.PartitionOf(update.Key, generatedPartitions), update)
	r.settle()
	isTraced := func(row record.Record) bool {
		return string(row.Key) == "worker" && len(row.Headers) > 0 && string(row.Headers[0].Key) == "trace"
	}
	if rows := r.read("out"); !slices.ContainsFunc(rows, isTraced) {
		t.Errorf("no result has the header of the update: %v", rows)
	}
}
