package batchtest

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// deploy restarts all instances with the topology of b.
func (r *generatedRun) deploy(b *streams.Builder) {
	plan := build(r.t, b).Plan()
	for _, i := range r.instances {
		i.kill()
		i.plan = plan
		i.restart()
	}
}

// The row of "a" is deleted while the topology has no store for the members of its group.
func TestReturningExpiryStoreStartsEmpty(t *testing.T) {
	t.Parallel()
	counts := func(in loopInput) generatedTable {
		rows := in.table(0, streams.TimeToLive(100*time.Millisecond))
		oneGroup := func(_ string, v int64) (string, int64) { return "a", v }
		return generatedTable{Table: streams.GroupTable(rows.Table, oneGroup).Count(streams.Materialized("counts"))}
	}
	withLookup := func(in loopInput) *generatedStream {
		table := counts(in)
		count := func(_, n int64) int64 { return n }
		return &generatedStream{Stream: streams.JoinTable(in.stream().Stream, table.Table, count)}
	}
	in := newLoopInput(1, 0)
	r, _ := in.start(t, withLookup(in))
	r.sendAt("in0", "a", 1000)
	r.sendAt("in1", "a", 1001)
	r.settle()

	without := newLoopInput(1, 0)
	counts(without)
	r.deploy(without.b)
	r.sendAt("in0", "b", 1200, 1200)
	r.settle()

	again := newLoopInput(1, 0)
	withLookup(again).To("out")
	r.deploy(again.b)
	r.sendAt("in1", "a", 1210)
	r.settle()
	for _, i := range r.instances { // the changelog must be empty too
		i.config.Engine = state.NewMemory()
	}
	r.deploy(again.b)
	r.sendAt("in1", "a", 1220)
	r.settle()
	if got, want := decodeEvents(r.read("out")), []event{{"a", 1}, {"a", 1}, {"a", 1}}; !slices.Equal(got, want) {
		t.Errorf("the lookups found %v, want %v", got, want)
	}
}

// The row of "a" is updated while its table has no store, so its first version must not expire later.
func TestReturningTimeToLiveForgetsOldRows(t *testing.T) {
	t.Parallel()
	ttl := streams.TimeToLive(100 * time.Millisecond)
	updates := func(in loopInput, opts ...streams.TableSourceOption) *generatedStream {
		return &generatedStream{Stream: in.table(0, opts...).ToStream()}
	}
	in := newLoopInput(1, 0)
	r, _ := in.start(t, updates(in, ttl))
	r.sendAt("in0", "a", 1000)
	r.settle()

	without := newLoopInput(1, 0)
	updates(without).To("out")
	r.deploy(without.b)
	r.sendAt("in0", "a", 1090)
	r.settle()

	again := newLoopInput(1, 0)
	updates(again, ttl).To("out")
	r.deploy(again.b)
	r.sendToAllPartitions("in0", 1150)
	r.settle()
	if got := r.matchTimes(); !slices.Equal(got, []int64{1000, 1090}) {
		t.Errorf("the key has updates at %v, want 1000 and 1090 and no tombstone", got)
	}
}

// A view keeps the name of its join. Here it first has the mapped values, and then those of their parent.
func TestPendingUpdatesOfAnotherTableAreRejected(t *testing.T) {
	t.Parallel()
	lookUpTwice := func(in loopInput, opts ...streams.DerivedTableOption) *generatedStream {
		mapped := streams.MapTable(in.table(0).Table, func(v int64) int64 { return v + 1 }, opts...)
		mapped = mapped.WithValueSerde(serde.Int64)
		first := streams.LeftJoinTable(in.stream().Stream, mapped, pairWithOptional)
		return &generatedStream{Stream: streams.JoinTable(first.Repartition(), mapped, pair)}
	}
	in := newLoopInput(1, 0)
	r, _ := in.start(t, lookUpTwice(in, streams.Materialized("mapped")))
	r.settle()
	// The updates stay pending, because the other instances have not committed the end of their lookups.
	r.sendToAllPartitions("in1", 1000)
	r.sendAt("in0", "a", 1010, 1020)
	owner := r.instances[taskrunner.PartitionOf([]byte("a"), generatedPartitions)]
	owner.runUntilIdle()

	changed := newLoopInput(1, 0)
	lookUpTwice(changed).To("out")
	owner.kill()
	owner.runner = taskrunner.New(owner, build(t, changed.b).Plan(), owner.config)
	err := owner.runner.StartManual(t.Context())
	if err == nil {
		err = owner.runner.RunUntilIdle(owner.now())
	}
	if !strings.Contains(fmt.Sprint(err), "pending updates of another table") {
		t.Errorf("the changed topology starts with the error %v, want one about its pending updates", err)
	}
}

func TestLateOfSelfJoinShiftsNoNames(t *testing.T) {
	t.Parallel()
	storesWith := func(lateCalls int) (names []string) {
		in := newLoopInput(1, 0)
		s := in.stream().Stream
		joined := streams.Join(s, s, streams.Within(time.Second), pair)
		for range lateCalls {
			s.Late(joined)
		}
		joined.GroupByKey().Count()
		for _, sub := range build(t, in.b).Plan().Subs {
			for _, store := range sub.Stores {
				names = append(names, store.Name)
			}
		}
		return names
	}
	if got, want := storesWith(2), storesWith(0); !slices.Equal(got, want) {
		t.Errorf("with Late the stores are %v, want %v", got, want)
	}
}

// A table that gets a store in a later version has no earlier rows in it.
func TestNewStoreIsReported(t *testing.T) {
	t.Parallel()
	describe := func(isGrouped bool, opts ...streams.DerivedTableOption) *streams.Builder {
		b := streams.NewBuilder()
		rows := streams.TableSource(b, "in0", serde.String, serde.Int64, streams.Materialized("rows"))
		rows.Filter(func(string, int64) bool { return false }, opts...).ToStream().To("out")
		if isGrouped {
			sumOfRows(rows)
		}
		return b
	}
	in := newLoopInput(1, 0)
	r, _ := in.start(t, in.stream())
	var warnings atomic.Int32
	for _, i := range r.instances {
		i.config.Logger = logtest.To(func(msg string, _ error) {
			if strings.Contains(msg, "lacks the input that was processed before") {
				warnings.Add(1)
			}
		})
	}
	for step, c := range []struct {
		topology     *streams.Builder
		wantWarnings int32
	}{
		{describe(false), 0},
		{describe(false, streams.Materialized("none")), generatedPartitions},
		{describe(false, streams.Materialized("none")), 0}, // the store is still empty
		{describe(true, streams.Materialized("none")), 1},  // the first instance creates the topic
		{describe(true, streams.Materialized("none")), 0},
	} {
		warnings.Store(0)
		r.deploy(c.topology)
		r.sendToAllPartitions("in0", 1000+int64(step))
		r.settle()
		if got := warnings.Load(); got != c.wantWarnings {
			t.Errorf("version %d has logged %d warnings, want %d", step, got, c.wantWarnings)
		}
	}
}
