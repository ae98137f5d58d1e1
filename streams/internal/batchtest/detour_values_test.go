package batchtest

import (
	"encoding/json"
	"errors"
	"math/big"
	"net/netip"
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
	type unexported struct {
		Name  string
		count int
	}
	type dynamic struct{ Payload any }
	type standard struct {
		At     *time.Time
		From   netip.Addr
		Amount *big.Int
	}
	type shadowed struct {
		plain
		Name string
	}
	_ = unexported{}.count
	refuse := func([]byte, int64) ([]byte, error) { return nil, errors.New("only decodes") }
	for name, hasDetour := range map[string]bool{
		"a field tagged -":        hasDetourFor[omitted](t, nil),
		"an unexported field":     hasDetourFor(t, serde.JSON[unexported]()),
		"an interface":            hasDetourFor[dynamic](t, nil),
		"interfaces with methods": hasDetourFor(t, serde.JSON[[]error]()),
		"times as map keys":       hasDetourFor[map[time.Time]int](t, nil),
		"raw JSON":                hasDetourFor[json.RawMessage](t, nil),
		"a shadowed field":        hasDetourFor[shadowed](t, nil),
		"an encoder that fails":   hasDetourFor(t, serde.Of(refuse, serde.Int64.Decode)),
		"a serde with no encoder": hasDetourFor(t, serde.Of(nil, serde.Int64.Decode)),
	} {
		if hasDetour {
			t.Errorf("a value with %s gets a detour", name)
		}
	}
	if !hasDetourFor[plain](t, nil) || !hasDetourFor[standard](t, nil) {
		t.Error("a plain struct, or one with standard types, gets no detour")
	}
	if !hasDetourFor(t, serde.JSON[dynamic]()) {
		t.Error("a struct with an interface gets no detour although JSON is declared for it")
	}
	unreachable := func([]byte, int64) ([]byte, error) { return nil, serde.ErrTemporary }
	if !hasDetourFor(t, serde.Of(unreachable, serde.Int64.Decode)) {
		t.Error("an outage of a serde's service changes the topology")
	}
}

// payment has a time, whose location JSON does not keep.
type payment struct {
	At    time.Time
	Value int64
}

// lookUpOwnSumsAsPayments is like lookUpOwnSums for a stream of payments. values may be nil.
func (g *generator) lookUpOwnSumsAsPayments(s *generatedStream, values serde.Serde[payment]) *generatedStream {
	zone := time.FixedZone("IST", 19_800)
	toPayment := func(v int64) payment { return payment{At: time.UnixMilli(timeOf(v)).In(zone), Value: v} }
	updates := g.rekey(withParity(s, 0))
	readers := withParity(s, 1)
	payments := streams.MapValues(readers.Stream, toPayment).WithValueSerde(values)
	joined := streams.JoinTable(payments, updates.GroupByKey().Reduce(sum), func(p payment, row int64) int64 {
		if p.At.String() != toPayment(p.Value).At.String() {
			return 0
		}
		return pair(p.Value, row)
	})
	return derive(joined, batchLookup(readers.want, batchFold(updates.want, sum), false), "ownSumsAsPayments", s)
}

func TestValuesWithTimeTakeNoTurns(t *testing.T) {
	t.Parallel()
	for _, values := range []serde.Serde[payment]{nil, serde.JSON[payment]()} {
		in := newLoopInput(1, 100)
		in.b.UseJSON()
		r, plan := in.start(t, in.lookUpOwnSumsAsPayments(in.stream(2, 3, 4, 5), values))
		if takesTurns(plan) {
			t.Errorf("with a declared serde: %v, the plan takes turns", values != nil)
		}
		r.sendWithFaults()
		if err := r.compare(true, r.read); err != nil {
			t.Error(err)
		}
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
