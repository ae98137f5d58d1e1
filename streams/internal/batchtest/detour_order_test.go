package batchtest

import (
	"context"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// keyOfPosition returns the key of a record whose value has its position in the input as its hash.
func keyOfPosition(_ string, v int64) string { return keyOf(mix(uint32(v), 1), loopKeys) }

// lookUpOwnCopies returns the records of s that find their own copy, or that of a later record, in a table
// that s feeds. Some records are only looked up, and some are only copied. With viaOtherTask, the copies
// pass two repartition topics.
func (in loopInput) lookUpOwnCopies(s *generatedStream, viaOtherTask bool) *generatedStream {
	copies := filterStream(s, func(v int64) bool { return uint32(v)%3 != 0 })
	if viaOtherTask {
		copies = in.repartitionByNewKey(copies)
	}
	latest := streams.SelectKey(copies.Stream, keyOfPosition).GroupByKey().Reduce(func(a, b int64) int64 {
		if uint32(a) > uint32(b) {
			return a
		}
		return b
	})
	readers := s.Filter(func(_ string, v int64) bool { return uint32(v)%2 == 0 })
	if in.IntN(3) == 0 { // a record then enters the detour after the copies of later ones are written
		readers = streams.AsyncMapValues(readers, 8, func(_ context.Context, _ string, v int64) (int64, error) {
			return v, nil
		})
	}
	ahead := streams.JoinTable(readers, latest, func(v, row int64) int64 {
		if uint32(row) >= uint32(v) {
			return v
		}
		return 0
	})
	return &generatedStream{Stream: ahead.Filter(func(_ string, v int64) bool { return v != 0 })}
}

// addDisorderedInput adds records whose timestamps often decrease, some of them by a lot.
func (in loopInput) addDisorderedInput(count uint32) {
	for position := range count {
		at := 1000 + 3*int64(position) + in.Int64N(20)
		if in.IntN(20) == 0 {
			at = 1 + in.Int64N(5000)
		}
		value := newValue(at, 1+position)
		in.addInput("in0", event{keyOfPosition("", value), value}, int64(position))
	}
}

func (r *generatedRun) restartWithArrivalOrder(arrivalOrder bool) {
	for _, i := range r.instances {
		i.kill()
		i.config.ArrivalOrder = arrivalOrder
		i.restart()
	}
}

// expectNothingLeft checks that the tasks have processed all records of their inputs.
func (r *generatedRun) expectNothingLeft() {
	offsets, err := r.cluster.AllOffsets(r.t.Context(), application)
	if err != nil {
		r.t.Fatal(err)
	}
	for _, o := range offsets {
		if left, _, err := r.cluster.Committed(o.TopicPartition, o.Offset); err != nil || len(left) > 0 {
			r.t.Errorf("%v has %d unprocessed records, error %v", o.TopicPartition, len(left), err)
		}
	}
}

// A stream that asks "seen before?" must not find its own update, whatever the timestamps are.
func TestRecordPrecedesItsCopies(t *testing.T) {
	t.Parallel()
	for _, order := range []string{"timestamps", "arrival", "changing"} {
		for seed := range max(4, *loopSeeds/3) {
			t.Run(fmt.Sprint(order, "/", seed), func(t *testing.T) {
				t.Parallel()
				in := newLoopInput(seed, 0)
				s := in.stream()
				isRepartitioned := seed%4 >= 2 // the detour's records then come from several tasks
				if isRepartitioned {
					s = derive(s.Repartition(), nil, "repartition")
				}
				in.addDisorderedInput(120)
				r, plan := in.start(t, in.lookUpOwnCopies(s, seed%2 == 1))
				if countDetours(plan) != 1 {
					t.Fatalf("the plan has %d detours, want 1", countDetours(plan))
				}
				r.restartWithArrivalOrder(order == "arrival")
				for part := range slices.Chunk(in.input, 20) {
					for _, e := range part {
						if isRepartitioned {
							r.sendTo(e.topic, int32(e.key[0])%generatedPartitions, e.record())
						} else {
							r.send(e)
						}
					}
					r.takeRandomStep()
					r.takeRandomStep()
					if order == "changing" {
						r.restartWithArrivalOrder(r.IntN(2) == 0)
					}
				}
				if order == "changing" { // a run to the end of the input must drain the detours too
					for _, i := range r.instances {
						i.config.Bounded = true
					}
					r.restartWithArrivalOrder(r.IntN(2) == 0)
				}
				r.settle()
				if err := r.compare(true, r.read); err != nil {
					t.Error(err)
				}
				r.expectNothingLeft()
			})
		}
	}
}

// A backlog whose timestamps often decrease must not take a commit for each decrease.
func TestDisorderedLoopsNeedFewCommits(t *testing.T) {
	t.Parallel()
	for _, viaOtherTask := range []bool{false, true} {
		in := newLoopInput(1, 0)
		s := in.stream()
		in.addDisorderedInput(1000)
		r, _ := in.start(t, in.lookUpOwnCopies(s, viaOtherTask))
		r.expectFewCommits(60)
		if err := r.compare(true, r.read); err != nil {
			t.Error(err)
		}
		r.expectNothingLeft()
	}
	for name, topology := range loops() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := newLoopInput(1, 500)
			s := topology(in)
			for n := range in.input {
				in.input[n].arrival += in.Int64N(30)
			}
			r, _ := in.start(t, s)
			r.expectFewCommits(60)
			r.expectNothingLeft()
		})
	}
}

// A detour must not change the order in which one task processes a disordered backlog and its copies.
func TestDetourKeepsOrderOfDisorderedInput(t *testing.T) {
	t.Parallel()
	latest := func(_, v int64) int64 { return v }
	isCopied := func(_ string, v int64) bool { return uint32(v)%2 == 0 }
	// The updates of an aggregate have the highest timestamp so far, which must not count.
	for _, isAggregated := range []bool{false, true} {
		in := newLoopInput(1, 0)
		s := in.stream().Stream
		in.addDisorderedInput(300)
		var want, pending []event
		var row int64
		for n := range in.input {
			e := &in.input[n].event
			e.key = "a"
			for len(pending) > 0 && timeOf(pending[0].value) < timeOf(e.value) {
				row = pending[0].value
				pending = pending[1:]
			}
			want = append(want, event{e.key, pair(e.value, row)})
			if isCopied(e.key, e.value) {
				pending = append(pending, *e)
			}
		}
		table := s.Filter(isCopied).Repartition().GroupByKey().Reduce(latest)
		if isAggregated {
			s = s.GroupByKey().Reduce(latest).ToStream()
		}
		r, plan := in.start(t, derive(streams.LeftJoinTable(s, table, pairWithOptional), want, "lookup"))
		r.expectFewCommits(20)
		if err := r.compare(true, r.read); err != nil || countDetours(plan) != 1 {
			t.Errorf("aggregated %v: the plan has %d detours, want 1; error %v", isAggregated, countDetours(plan), err)
		}
	}
}

// Without transactions, a crash leaves records in the detour, and copies whose records never reached it.
// They must not stop the task, or let a new record find its copy.
func TestDetourAtLeastOnce(t *testing.T) {
	t.Parallel()
	for seed := range max(6, *loopSeeds/2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			in := newLoopInput(seed, 0)
			s := in.stream()
			in.addDisorderedInput(240)
			in.passThroughProcessor(s).To("all")
			in.topics = append(in.topics, "all")
			r, _ := in.start(t, in.lookUpOwnCopies(s, seed%2 == 1))
			for _, i := range r.instances {
				i.config.ExactlyOnce = false
			}
			r.restartWithArrivalOrder(false)
			r.settle() // earlier versions committed a checkpoint before they processed anything
			repeated, fresh := in.input[:200], in.input[200:]
			for part := range slices.Chunk(repeated, 50) {
				for _, e := range part {
					r.send(e)
				}
				r.elapsed += time.Second
				for _, i := range r.instances {
					i.crash(1 + r.Int32N(80))
					i.restart()
				}
			}
			for _, e := range fresh {
				r.send(e)
			}
			r.settle()
			r.expectNothingLeft()
			passed := decodeEvents(r.read("all"))
			for _, e := range in.input {
				if !slices.ContainsFunc(passed, func(p event) bool { return p.value == e.value }) {
					t.Errorf("the record at position %d is lost", uint32(e.value))
				}
			}
			for _, e := range decodeEvents(r.read("out")) {
				if position := int(uint32(e.value)); position > len(repeated) {
					t.Errorf("the record at position %d finds its copy", position)
				}
			}
		})
	}
}

// predecessorRun is a loop in which each record looks up the highest position among the copies so far.
type predecessorRun struct {
	*generatedRun
	owner *instance // of the only key
	sent  uint32
}

func startPredecessorRun(t *testing.T) *predecessorRun {
	in := newLoopInput(1, 0)
	s := in.stream()
	table := s.Repartition().GroupByKey().Reduce(func(a, b int64) int64 { return max(a, b) })
	positions := streams.LeftJoinTable(s.Stream, table, func(v int64, row streams.Opt[int64]) int64 {
		return v<<32 | int64(uint32(orZero(row)))
	})
	r, _ := in.start(t, &generatedStream{Stream: positions})
	owner := r.instances[taskrunner.PartitionOf([]byte("a"), generatedPartitions)]
	return &predecessorRun{generatedRun: r, owner: owner}
}

func (r *predecessorRun) sendNext(count int) {
	for range count {
		r.sent++
		r.send(inputEvent{topic: "in0", event: event{"a", newValue(1000+int64(r.sent), r.sent)}})
	}
}

// results returns the position of each record that was looked up, and the one that it has found.
func (r *predecessorRun) results() (positions, found []uint32) {
	for _, e := range decodeEvents(r.read("out")) {
		positions = append(positions, uint32(e.value>>32))
		found = append(found, uint32(e.value))
	}
	return positions, found
}

// The copies from a run that has committed nothing have steps that the next run has not taken. They must
// not delay later copies, or wait forever if the next run has an earlier wall clock.
func TestDetourAfterUncommittedSteps(t *testing.T) {
	t.Parallel()
	for _, clockChange := range []time.Duration{time.Second, -time.Hour} {
		r := startPredecessorRun(t)
		for _, i := range r.instances {
			i.config.ExactlyOnce = false
		}
		r.restartWithArrivalOrder(false)
		r.owner.slowDetour.Store(true)
		r.sendNext(100)
		r.settle()

		r.elapsed += time.Second
		r.owner.slowDetour.Store(false)
		r.owner.losesCommits.Store(true)
		r.owner.rejects = func(topic string) bool { return topic == offsetCopiesTopic } // they follow the commit
		r.restartWithArrivalOrder(false)
		r.settle()
		r.sendNext(10)
		r.settle()

		r.elapsed += clockChange
		r.owner.slowDetour.Store(true)
		r.owner.losesCommits.Store(false)
		r.owner.rejects = nil
		r.restartWithArrivalOrder(false)
		r.sendNext(30)
		r.settle()
		r.owner.slowDetour.Store(false)
		r.settle()
		r.expectNothingLeft()
		positions, found := r.results()
		if last := len(positions) - 1; clockChange > 0 && (positions[last] != 140 || found[last] != 139) {
			t.Errorf("the last record has the position %d and finds %d, want 140 and 139", positions[last], found[last])
		}
	}
}

// With ArrivalOrder, new records must not overtake those that are left in a detour.
func TestBypassWaitsForDetour(t *testing.T) {
	t.Parallel()
	r := startPredecessorRun(t)
	r.owner.slowDetour.Store(true)
	r.sendNext(10)
	r.settle()
	r.restartWithArrivalOrder(true)
	r.sendNext(10)
	r.settle()
	r.owner.slowDetour.Store(false)
	r.settle()
	if positions, _ := r.results(); len(positions) != 20 || !slices.IsSorted(positions) {
		t.Errorf("the records are processed in the order %v", positions)
	}
}

// The highest timestamp must not be mistaken for an input that has no record.
func TestDetourPassesExtremeTimestamps(t *testing.T) {
	t.Parallel()
	for _, outlier := range []moldau.Timestamp{1 << 50, math.MaxInt64 - 1, math.MaxInt64} {
		in := newLoopInput(1, 0)
		r, _ := in.start(t, in.lookUpOwnCopies(in.stream(), false /* viaOtherTask */))
		for position := range uint32(24) {
			value := newValue(1000+int64(position), 1+position)
			e := event{keyOfPosition("", value), value}
			written := e.record()
			if position%8 == 3 {
				written.Timestamp = outlier
			}
			r.sendTo("in0", taskrunner.PartitionOf(written.Key, generatedPartitions), written)
			if position == 15 {
				r.settle()
				r.restartWithArrivalOrder(false)
			}
		}
		r.settle()
		if got := r.read("out"); len(got) > 0 {
			t.Errorf("with the timestamp %d, %d records find their copies", outlier, len(got))
		}
		r.expectNothingLeft()
	}
}

// A broker may deliver the copies before the records in the detour. Even ArrivalOrder must then wait.
func TestCopiesWaitForSlowDetour(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 0)
	s := in.stream()
	for position := range uint32(60) {
		value := newValue(1000+int64(position), 1+position)
		in.addInput("in0", event{keyOfPosition("", value), value}, int64(position))
	}
	r, _ := in.start(t, in.lookUpOwnCopies(s, false /* viaOtherTask */))
	for _, e := range in.input {
		r.send(e)
	}
	for _, i := range r.instances {
		i.slowDetour.Store(true)
	}
	r.settle()
	r.restartWithArrivalOrder(true)
	r.settle()
	for _, i := range r.instances {
		i.slowDetour.Store(false)
	}
	r.settle()
	if err := r.compare(true, r.read); err != nil {
		t.Error(err)
	}
	r.expectNothingLeft()
}

// With ArrivalOrder, the records that are left in a detour go first, and no others enter it.
func TestArrivalOrderBypassesDetour(t *testing.T) {
	t.Parallel()
	in := newLoopInput(1, 200)
	r, plan := in.start(t, in.passThroughProcessor(in.stream(2, 3, 4, 5)))
	half := len(in.input) / 2
	for _, e := range in.input[:half] {
		r.send(e)
	}
	for _, i := range r.instances { // the records in the detours wait for the later instances
		i.runUntilIdle()
	}
	r.restartWithArrivalOrder(true)
	before := r.countDetourRecords(plan)
	for _, e := range in.input[half:] {
		r.send(e)
	}
	r.settle()
	if err := r.compare(true, r.read); err != nil {
		t.Error(err)
	}
	if after := r.countDetourRecords(plan); after > before {
		t.Errorf("the detour has grown from %d to %d records", before, after)
	}
}

// A record must also precede a copy to which a processor has given an earlier timestamp.
func TestRecordPrecedesCopyWithOtherTimestamp(t *testing.T) {
	t.Parallel()
	shift := func(s valueStream, ms int64) valueStream {
		return processWith(s, func(c *valueContext, r valueRecord) error {
			r.Timestamp += moldau.Timestamp(ms)
			c.Forward(r)
			return nil
		})
	}
	for _, path := range []string{"direct", "copies"} {
		in := newLoopInput(1, 0)
		direct := in.stream().Stream
		copies := direct
		if path == "direct" {
			direct = shift(direct, 1)
		} else {
			copies = shift(copies, -1)
		}
		table := copies.WithValueSerde(serde.Int64).Repartition().GroupByKey().Reduce(sum)
		r, _ := in.start(t, &generatedStream{Stream: streams.JoinTable(direct, table, pair)})
		r.send(inputEvent{topic: "in0", event: event{"a", newValue(1000, 1)}})
		r.settle()
		if got := r.read("out"); len(got) > 0 {
			t.Errorf("with a processor on the path of the %s records, the only record finds its copy", path)
		}
	}
}

// If a processor raises the timestamps of a backlog, an update takes effect at its new timestamp, whereas a
// lookup happens when its input record is processed. A detour must not change that.
func TestDetourWithRaisedTimestamps(t *testing.T) {
	t.Parallel()
	const shift = 50
	in := newLoopInput(1, 500)
	s := shiftTimestamps(in.stream(2, 3, 4, 5), shift)
	updates := in.rekey(withParity(s, 0))
	readers := withParity(s, 1)
	rows := batchFold(updates.want, sum)
	var want []event
	for _, e := range readers.want {
		if row := rowAt(rows, e.key, timeOf(e.value)-shift); row != 0 {
			want = append(want, event{e.key, pair(e.value, row)})
		}
	}
	joined := streams.JoinTable(readers.Stream, updates.GroupByKey().Reduce(sum), pair)
	r, _ := in.start(t, derive(joined, want, "delayedSums"))
	r.expectFewCommits(60)
	if err := r.compare(true, r.read); err != nil {
		t.Error(err)
	}
}

// The copies may pass state in the task itself, or in another one.
func TestDetourWithAggregatedCopies(t *testing.T) {
	t.Parallel()
	for _, isInOtherTask := range []bool{false, true} {
		in := newLoopInput(1, 0)
		s := in.stream()
		in.addDisorderedInput(60)
		copies := s.Stream
		if isInOtherTask {
			copies = copies.Repartition()
		}
		latest := func(_, v int64) int64 { return v }
		windows := streams.Tumbling(time.Second, streams.Grace(time.Hour))
		updates := streams.ReduceWindows(copies.GroupByKey(), windows, latest).ToStream()
		byKey := streams.SelectKey(updates, func(w streams.Windowed[string], _ int64) string { return w.Key })
		table := byKey.WithKeySerde(serde.String).GroupByKey().Reduce(latest)
		found := streams.JoinTable(s.Stream, table, func(v, row int64) bool { return uint32(row) >= uint32(v) })
		ahead := streams.MapValues(found.Filter(func(_ string, isAhead bool) bool { return isAhead }),
			func(bool) int64 { return 1 })
		r, plan := in.start(t, &generatedStream{Stream: ahead})
		if takesTurns(plan) {
			t.Errorf("with the state in another task: %v, the plan takes turns: %v", isInOtherTask, takesTurns(plan))
		}
		r.sendWithFaults()
		if err := r.compare(true, r.read); err != nil {
			t.Error(err)
		}
	}
}

// countDetourRecords returns the sum of the end offsets of the detours.
func (r *generatedRun) countDetourRecords(plan *taskrunner.Plan) (count moldau.Offset) {
	var partitions []moldau.TopicPartition
	for _, sub := range plan.Subs {
		for _, source := range sub.Sources {
			for p := int32(0); source.Flow.IsDetour && p < generatedPartitions; p++ {
				topic := application + "-" + source.Topic
				partitions = append(partitions, moldau.TopicPartition{Topic: topic, Partition: p})
			}
		}
	}
	bounds, err := r.cluster.Bounds(r.t.Context(), partitions)
	if err != nil || len(bounds) == 0 {
		r.t.Fatalf("the detours have %d partitions, error %v", len(bounds), err)
	}
	for _, b := range bounds {
		count += b.HighWatermark
	}
	return count
}
