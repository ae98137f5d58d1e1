package taskrunner

import (
	"slices"

	"github.com/moldau/moldau"
)

// recordWaiter is an operator's callback for the next record of its clock's inputs.
type recordWaiter struct {
	node  string
	clock *Clock
	f     func(at moldau.Timestamp) error
}

// BeforeNextRecord calls f once on behalf of the named operator, before the task processes the next
// record of an input that c waits for. at is the record's timestamp, or the time of c if the record is
// behind that.
func (t *Task) BeforeNextRecord(node string, c *Clock, f func(at moldau.Timestamp) error) {
	t.recordWaiters = append(t.recordWaiters, recordWaiter{node: node, clock: c, f: f})
}

// notifyRecordWaiters calls and removes the callbacks that wait for the current record of in.
func (t *Task) notifyRecordWaiters(in *Input) error {
	isWaiting := func(w recordWaiter) bool {
		return in.Time >= 0 && slices.Contains(w.clock.watermark.inputs, in.inputPartition)
	}
	if !slices.ContainsFunc(t.recordWaiters, isWaiting) { // the loop would allocate for each record
		return nil
	}
	waiters := t.recordWaiters
	t.recordWaiters = nil
	for _, w := range waiters {
		if !isWaiting(w) {
			t.recordWaiters = append(t.recordWaiters, w)
			continue
		}
		if err := t.runCallback(w.node, w.f, max(in.Time, w.clock.Now())); err != nil {
			return err
		}
	}
	return nil
}
