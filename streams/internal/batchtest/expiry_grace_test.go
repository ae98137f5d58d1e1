package batchtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

type plainTable = streams.Table[string, int64]

// sendAt sends a record of key for each of the times.
func (r *generatedRun) sendAt(topic, key string, times ...int64) {
	for _, at := range times {
		r.send(inputEvent{topic: topic, event: event{key, newValue(at, 1)}})
	}
}

// sendToAllPartitions moves the watermark of a topic to a time, with keys other than "a".
func (r *generatedRun) sendToAllPartitions(topic string, at int64) {
	sent := make(map[int32]bool)
	for n := 0; len(sent) < generatedPartitions; n++ {
		key := fmt.Sprint("filler", n)
		if partition := taskrunner.PartitionOf([]byte(key), generatedPartitions); !sent[partition] {
			sent[partition] = true
			r.sendAt(topic, key, at)
		}
	}
}

// neverIdle restarts the instances with an idle timeout that the test does not reach.
func (r *generatedRun) neverIdle() {
	for _, i := range r.instances {
		i.config.IdleTimeout = time.Hour
		i.restart()
	}
}

// matchTimes returns the timestamps of the results for the key "a".
func (r *generatedRun) matchTimes() (times []int64) {
	for _, result := range r.read("out") {
		if string(result.Key) == "a" {
			times = append(times, int64(result.Timestamp))
		}
	}
	return times
}

// countByKey returns a table that has the value 1 for each row of t, behind a repartition topic.
func countByKey(t plainTable) plainTable {
	counts := streams.GroupTable(t, func(key string, v int64) (string, int64) { return key, v }).Count()
	return counts.Filter(func(_ string, n int64) bool { return n != 0 })
}

type expiringLookup = func(in loopInput, s *generatedStream, expiring plainTable) *generatedStream

// lookupsOfExpiringRows has topologies that find a record's key if expiring has it. The topic in2 has a
// table that does not expire.
func lookupsOfExpiringRows() map[string]expiringLookup {
	sameKey := func(key string, _ int64) (string, bool) { return key, true }
	lookUpIn := func(s *generatedStream, t plainTable) *generatedStream { return lookUp(s, generatedTable{Table: t}) }
	return map[string]expiringLookup{
		"groups": func(_ loopInput, s *generatedStream, t plainTable) *generatedStream {
			return lookUpIn(s, countByKey(t))
		},
		"top rows": func(_ loopInput, s *generatedStream, t plainTable) *generatedStream {
			rank := func(key string, v int64) (string, int64) { return key, v }
			top := streams.TopN(t, 1, rank).WithValueSerde(serde.JSON[[]streams.KeyValue[string, int64]]())
			return lookUpIn(s, streams.MapTable(top, hashOfTop))
		},
		"left of a foreign key": func(in loopInput, s *generatedStream, t plainTable) *generatedStream {
			return lookUpIn(s, streams.JoinForeignKey(t, in.table(0).Table, sameKey, pair))
		},
		"right of a foreign key": func(in loopInput, s *generatedStream, t plainTable) *generatedStream {
			return lookUpIn(s, streams.JoinForeignKey(in.table(0).Table, t, sameKey, pair))
		},
		"view": func(_ loopInput, s *generatedStream, t plainTable) *generatedStream {
			first := streams.LeftJoinTable(s.Stream, t, pairWithOptional)
			return lookUpIn(&generatedStream{Stream: first.Repartition()}, t)
		},
	}
}

// The row of "a" expires at 1100. The lookup at 1095 follows that at 1105, within the grace period.
func TestGraceProtectsLookups(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes a second")
	}
	lookups := func(r *generatedRun) { r.sendAt("in1", "a", 1105, 1095) }
	advanceTables := (*generatedRun).advanceTables
	update := func(r *generatedRun) { r.sendAt("in0", "a", 1900) }
	settle := (*generatedRun).settle
	for order, steps := range map[string][]func(*generatedRun){
		"live":                  {settle, lookups, settle, advanceTables},
		"lagging lookups":       {settle, advanceTables, settle, lookups},
		"replay":                {lookups, advanceTables},
		"replay with an update": {lookups, update, advanceTables},
	} {
		for name, topology := range lookupsOfExpiringRows() {
			t.Run(name+"/"+order, func(t *testing.T) {
				t.Parallel()
				r := startExpiringLookup(t, topology)
				for _, step := range steps {
					step(r)
				}
				r.sendToAllPartitions("in1", 2000)
				r.settle()
				if got := r.matchTimes(); !slices.Equal(got, []int64{1095}) {
					t.Errorf("the lookups at %v found the row, want only that at 1095", got)
				}
				r.expectLate(0)
			})
		}
	}
}
