package batchtest

import (
	"fmt"
	"math"
	"slices"
	"testing"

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

// A held record is ordered behind the highest timestamp in its detour, which must leave room for that.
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

// The order of a record and its copies rests on their timestamps, which a processor can change.
func TestNoDetourIfTimestampsCanChange(t *testing.T) {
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
