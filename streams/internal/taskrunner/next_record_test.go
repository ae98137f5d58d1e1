package taskrunner

import "testing"

func TestWaiterForOtherInputsDoesNotAllocate(t *testing.T) {
	task := new(Task)
	task.BeforeNextRecord("node", new(Clock), nil)
	in := new(Input)
	notify := func() {
		if err := task.notifyRecordWaiters(in); err != nil {
			t.Fatal(err)
		}
	}
	if n := testing.AllocsPerRun(10, notify); n != 0 || len(task.recordWaiters) != 1 {
		t.Errorf("got %v allocations and %d waiters, want 0 and 1", n, len(task.recordWaiters))
	}
}
