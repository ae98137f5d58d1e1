package taskrunner

import (
	"github.com/moldau/moldau"
)

// A store without a changelog exists on one machine only. It records the sum of the task's input
// offsets as its position, which reveals missed updates: the task ran elsewhere in the meantime, or
// the process died between a commit and the write to the local store.

// inputOffsetSum returns the sum of the task's input positions.
func (t *Task) inputOffsetSum() (sum moldau.Offset) {
	for _, in := range t.inputs {
		sum += offsetSum(in.position, in.committedProgress)
	}
	return sum
}

// offsetSum returns a number that grows with each record that is processed from a partition. If the
// task reads the records of each upstream task (a lane) separately, it is the sum of the positions
// in all lanes. p.lanes holds how far each lane is ahead of position.
func offsetSum(position moldau.Offset, p inputProgress) moldau.Offset {
	sum := position * moldau.Offset(max(1, len(p.lanes))) // without lanes, the position counts once
	for _, ahead := range p.lanes {
		sum += ahead
	}
	return sum
}
