package batchtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/streamstopic"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/state"
)

func causesStores(plan *taskrunner.Plan) (names []string) {
	for _, sub := range plan.Subs {
		for _, store := range sub.Stores {
			if strings.HasSuffix(store.Name, taskrunner.CausesStoreSuffix) {
				names = append(names, store.Name)
			}
		}
	}
	return names
}

func TestDescribeShowsStoresOfCauses(t *testing.T) {
	t.Parallel()
	count := 0
	for name, loop := range loopsThroughState() {
		in := newLoopInput(1, 0)
		loop(in)
		topology := build(t, in.b)
		for _, store := range causesStores(topology.Plan()) {
			count++
			if !strings.Contains(topology.Describe(), store) || !strings.Contains(topology.Mermaid(), store) {
				t.Errorf("%s: the description or the diagram lacks %s", name, store)
			}
		}
	}
	if count == 0 {
		t.Error("no loop has a store of causes")
	}
}

// A processor between two topics needs no store for its causes if it has none of its own.
func TestProcessorWithoutStoresStaysStateless(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 200)
	s := in.stream(2, 3, 4, 5)
	sums := in.sumsByNewKey(forwardInProcessor(in.repartitionByNewKey(withParity(s, 0))))
	r, plan := in.start(t, lookUp(withParity(s, 1), sums))
	if stores := causesStores(plan); len(stores) > 0 || takesTurns(plan) {
		t.Errorf("the plan takes turns: %v, and has the stores %q", takesTurns(plan), stores)
	}
	r.sendWithFaults()
	if err := r.compare(true, r.read); err != nil {
		t.Error(err)
	}
}

// Without its causes, state could show a record its own update. The task must stop, as for any
// other store, and a reset must help.
func TestLostChangelogOfCausesAndReset(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 200)
	r, plan := in.start(t, loopsThroughState()["own groups of sums"](in))
	r.sendWithFaults()
	for _, i := range r.instances {
		i.kill()
	}
	owner := r.instances[r.owners[0]]
	changelog := taskrunner.ChangelogName(application, causesStores(plan)[0])
	owner.check(r.cluster.Truncate(moldau.TopicPartition{Topic: changelog}, 0))
	owner.config.Engine = state.NewMemory()
	owner.restart()
	if err := owner.runner.RunUntilIdle(owner.now()); !strings.Contains(fmt.Sprint(err), changelog) {
		t.Fatalf("got the error %v, want one about %s", err, changelog)
	}
	owner.kill()

	// The other instances keep their local stores.
	topics, err := r.cluster.Topics(t.Context())
	owner.check(err)
	for _, topic := range topics {
		if streamstopic.IsInternal(application, topic) {
			r.cluster.DeleteTopic(topic)
		}
	}
	r.cluster.ExpireOffsets(application)
	r.restartWithArrivalOrder(false)
	r.settle()
	r.outputs[0].want = slices.Repeat(r.outputs[0].want, 2)
	if err := r.compare(true, r.read); err != nil {
		t.Error(err)
	}
}

// One task has state from all tasks of the detour, and its results pass a further topic.
func TestCausesOfManyPartitions(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	partitions := 100
	if *wideSeeds > 1 { // takes most of a minute
		partitions = widePartitions
	}
	partitionOf := func(key string) int32 { return taskrunner.PartitionOf([]byte(key), int32(partitions)) }
	in := newLoopInput(1, 0)
	in.partitions = int32(partitions)
	in.streamTopics = []string{"in0"}
	s := in.stream()
	keys := make([]string, partitions) // by partition
	for n := range 20 * partitions {
		key := fmt.Sprint(n)
		keys[partitionOf(key)] = key
	}
	for n := range int64(partitions) {
		s.want = append(s.want, event{keys[n], newValue(1000+2*n, in.Uint32())})
		s.want = append(s.want, event{keys[0], newValue(1001+2*n, in.Uint32())})
	}
	toFirstKey := func(s *generatedStream, partitions int) *generatedStream {
		first := func(string, int64) string { return keys[0] }
		moved := streams.SelectKey(s.Stream, first).Repartition(streams.Partitions(partitions))
		return derive(moved, batchRekey(s.want, first), "toFirstKey", s)
	}
	folds := in.foldByKey(toFirstKey(withParity(s, 0), 1))
	rows := toFirstKey(toFirstKey(folds, 1), partitions)
	r, plan := in.start(t, lookUp(withParity(s, 1), generatedTable{Table: rows.ToTable(), updates: rows.want}))
	for half := range slices.Chunk(s.want, partitions) {
		for _, e := range half {
			r.sendTo("in0", partitionOf(e.key), e.record())
		}
		r.instances[0].crash(100)
		r.instances[0].config.Engine = state.NewMemory()
		r.instances[0].restart()
		r.settle()
	}
	if err := r.compare(true, r.read); err != nil || len(causesStores(plan)) != 1 {
		t.Errorf("the plan has the stores %q; error %v", causesStores(plan), err)
	}
}
