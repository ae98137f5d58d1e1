package streams

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// memberView is one instance's view of a cluster whose partitions are shared among several
// instances.
type memberView struct {
	cluster.Cluster
	member     cluster.Member // the only member that the underlying cluster knows
	generation int32
	owns       func(partition int32) bool
}

func (v *memberView) Join(_ context.Context, r cluster.JoinRequest) (cluster.Joined, error) {
	r.ID = "partner"
	v.generation++
	r.Generation = v.generation
	return cluster.Joined{Member: r.Member, Leader: true, Members: []cluster.Subscription{{ID: r.ID}}}, nil
}

func (v *memberView) Sync(
	_ context.Context, by cluster.Member, assignments map[string]cluster.Assignment,
) (cluster.Assignment, error) {
	return cluster.Assignment{
		Partitions: slices.DeleteFunc(assignments[by.ID].Partitions, func(p moldau.TopicPartition) bool {
			return !v.owns(p.Partition)
		}),
	}, nil
}

func (v *memberView) Heartbeat(context.Context, cluster.Member) error { return nil }

func (v *memberView) CommitOffsets(
	ctx context.Context, t cluster.Transaction, _ cluster.Member, offsets []cluster.Offset,
) error {
	return v.Cluster.CommitOffsets(ctx, t, v.member, offsets)
}

// startInstances starts n instances of the topology. owner maps a partition to its instance and may
// change over time.
func (ta *testApp) startInstances(n int, owner func(partition int32) int) (all []*testApp) {
	ta.t.Helper()
	joined, err := ta.cluster.Join(ta.t.Context(), cluster.JoinRequest{Member: cluster.Member{Group: application}})
	if err != nil {
		ta.t.Fatal(err)
	}
	for i := range n {
		instance := *ta
		instance.config.InstanceID = fmt.Sprint("partner-", i)
		instance.config.Engine = state.NewMemory()
		instance.client = &memberView{Cluster: ta.cluster, member: joined.Member, owns: func(
			p int32,
		) bool {
			return owner(p) == i
		}}
		instance.restart()
		all = append(all, &instance)
	}
	return all
}

// timeOrderedTopologies depend on timestamp order downstream of a repartition topic. Their result
// for a backlog must not depend on the instances' relative progress.
var timeOrderedTopologies = map[string]func(*Builder){
	"windows": func(b *Builder) {
		grouped := rekeyedSource(b, "in").GroupByKey()
		counts := CountWindows(grouped, Tumbling(10*time.Millisecond, Grace(0)), EmitEach()).ToStream()
		Map(counts,
			func(w Windowed[string], n int64) (string, int64) { return w.Key, n }).WithKeySerde(
			serde.String).WithValueSerde(serde.Int64).To("out")
	},
	"final windows": func(b *Builder) {
		grouped := rekeyedSource(b, "in").GroupByKey()
		CountWindows(grouped, Tumbling(10*time.Millisecond, Grace(0)), EmitFinal()).ToStream().To("out")
	},
	"final sliding windows": func(b *Builder) {
		grouped := rekeyedSource(b, "in").GroupByKey()
		CountWindows(grouped, Sliding(10*time.Millisecond, Grace(0)), EmitFinal()).ToStream().To("out")
	},
	"final sessions": func(b *Builder) {
		grouped := rekeyedSource(b, "in").GroupByKey()
		CountSessions(grouped, Session(3*time.Millisecond, Grace(0)), EmitFinal()).ToStream().To("out")
	},
	"suppressed windows": func(b *Builder) {
		grouped := rekeyedSource(b, "in").GroupByKey()
		SuppressUntilWindowCloses(CountWindows(grouped,
			Tumbling(10*time.Millisecond, Grace(0)))).ToStream().To("out")
	},
	"windows of windows": func(b *Builder) {
		grouped := rekeyedSource(b, "in").GroupByKey()
		counts := CountWindows(grouped, Tumbling(10*time.Millisecond, Grace(0)), EmitFinal())
		all := Map(counts.ToStream(), func(w Windowed[string], n int64) (string, int64) { return "all", n })
		sums := ReduceWindows(all.WithKeySerde(serde.String).WithValueSerde(serde.Int64).GroupByKey(),
			Tumbling(50*time.Millisecond, Grace(0)), func(a, b int64) int64 { return a + b }, EmitFinal())
		sums.ToStream().To("out")
	},
	"unmatched": func(b *Builder) {
		left, right := rekeyedSource(b, "in"), rekeyedSource(b, "other")
		LeftJoin(left, right, Within(2*time.Millisecond, Grace(0)), func(l string, r Opt[string]) string {
			return l + fmt.Sprint(r.Get())
		}).To("out")
	},
}

// rekeyedSource reads a topic, changes the keys and repartitions it.
func rekeyedSource(b *Builder, topic string) Stream[string, string] {
	return SelectKey(stringSource(b, topic), func(_, v string) string { return v[:1] }).Repartition()
}

// TestInstancesCatchUpTogether checks that several instances produce the same result from a backlog
// as one, however far one lags. No record may be late, even without a grace period, and deferred
// results must be emitted once.
func TestInstancesCatchUpTogether(t *testing.T) {
	t.Parallel()
	const partitions, perPartition = 4, 200
	shared := func(p int32) int { return int(p) % 2 }
	all := func(int32) int { return 0 }
	for scenario, owners := range map[string][2]func(int32) int{
		"together":   {shared, shared},
		"one joins":  {all, shared},
		"one leaves": {shared, all},
	} {
		for name, build := range timeOrderedTopologies {
			t.Run(name+", "+scenario, func(t *testing.T) {
				t.Parallel()
				start := func() *testApp {
					b := NewBuilder()
					build(b)
					return newTestApp(t, b, partitions, "in", "other", "out")
				}
				alone := start()
				fillPartitions(alone, partitions, 0, perPartition)
				alone.processAll()
				want := sortedOutput(alone)

				s := start()
				owner := owners[0]
				processes := s.startInstances(2, func(p int32) int { return owner(p) })
				fillPartitions(s, partitions, 0, perPartition/2)
				processes[0].processAll()
				fillPartitions(s, partitions, perPartition/2, perPartition)
				processes[0].processAll()
				processes[0].restart() // simulate a crash
				owner = owners[1]
				for _, instance := range processes {
					if err := instance.app.Rebalance(s.now); err != nil {
						t.Fatal(err)
					}
				}
				for range 4 {
					processes[0].processAll()
					processes[1].processAll()
				}
				if got := sortedOutput(s); !slices.Equal(got, want) {
					t.Errorf("%d instead of %d:\n%v\n%v", len(got), len(want), got, want)
				}
			})
		}
	}
}

// fillPartitions sends records with each timestamp in [from, to) to every partition.
func fillPartitions(s *testApp, partitions int32, from, to int) {
	for at := from; at < to; at++ {
		r := rand.New(rand.NewPCG(1, uint64(at)))
		for p := range partitions {
			s.send("in", p, parseRecord(fmt.Sprintf("k=%c%d@%d", 'a'+r.IntN(8), p, at)))
			if r.IntN(3) == 0 {
				s.send("other", p, parseRecord(fmt.Sprintf("k=%c%d@%d", 'a'+r.IntN(8), p, at)))
			}
		}
	}
}

// sortedOutput returns the records of the topic out, sorted.
func sortedOutput(s *testApp) (all []string) {
	for _, r := range s.read("out") {
		all = append(all, fmt.Sprintf("%q=%q", r.Key, r.Value))
	}
	slices.Sort(all)
	return all
}
