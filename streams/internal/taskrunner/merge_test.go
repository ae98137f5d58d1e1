package taskrunner

import (
	"testing"

	"github.com/moldau/moldau/streams/internal/cluster/memory"
)

// Only the root of the heap may lack a record. Anywhere else, the input would later be chosen with
// the record that it has skipped.
func TestInputStaysAtTheRootAfterSkippingAPoisonRecord(t *testing.T) {
	t.Parallel()
	task := &Task{worker: &Worker{instance: New(memory.New(), &Plan{}, Config{})}}
	skipped := &Input{inputPartition: new(inputPartition), key: mergeKey{time: 2}}
	task.merge.heads = []*Input{skipped}
	task.merge.parked = []*Input{{ready: true, key: mergeKey{time: 1}}}
	task.uncommitted.poisonHandled = true
	if err := task.startRound(); err != nil {
		t.Fatal(err)
	}
	if task.merge.heads[0] != skipped {
		t.Error("an input without a record has left the root")
	}
}
