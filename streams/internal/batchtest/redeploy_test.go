package batchtest

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/serde"
)

// deploy restarts all instances with the topology of b.
func (r *generatedRun) deploy(b *streams.Builder) {
	plan := buildPlan(r.t, b)
	for _, i := range r.instances {
		i.kill()
		i.plan = plan
		i.restart()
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

func TestLateOfSelfJoinShiftsNoNames(t *testing.T) {
	t.Parallel()
	storesWith := func(lateCalls int) (names []string) {
		in := newLoopInput(1, 0)
		s := in.stream().Stream
		joined := streams.Join(s, s, streams.Within(time.Second, streams.Grace(0)), pair)
		for range lateCalls {
			s.Late(joined)
		}
		joined.GroupByKey().Count()
		for _, sub := range buildPlan(t, in.b).Subs {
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

func TestRestartFetchesAllChangelogsTogether(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	r, _ := in.start(t, &generatedStream{Stream: in.stream().GroupByKey().Reduce(sum).ToStream()})
	r.sendToAllPartitions("in0", 1000)
	r.settle()
	for _, i := range r.instances {
		i.changelogFetches.Store(0)
	}
	r.deploy(in.b)
	r.settle()
	var fetches int32
	for _, i := range r.instances {
		fetches += i.changelogFetches.Load()
	}
	if fetches == 0 || int(fetches) > len(r.instances) {
		t.Errorf("%d instances have fetched their changelogs %d times", len(r.instances), fetches)
	}
}
