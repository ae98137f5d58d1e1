package taskrunner

import "slices"

// The feeders of a detour may also update a table that runs ahead, and that the copies read through
// a view, as the responses of a foreign-key join read its left table. A view shows the updates up
// to the reader's timestamp. If timestamps decrease, that includes those of records that are still
// in the detour, which would then find their own update in the result. Such a view therefore also
// hides each update until the detour has passed its step.
//
// So does the view of a foreign-key join's right table. The subscriptions and markers that read it
// do not wait for the detour, but pass their causes on to the responses, which do.

// StepOfViewUpdate returns the step that the view with the given store must keep with the current
// update, or 0 if it needs none.
func (t *Task) StepOfViewUpdate(store string) int64 {
	for _, d := range t.detours {
		if !d.isBypassed && slices.Contains(d.flow.Views, store) {
			return int64(t.step)
		}
	}
	return 0
}

// HidesViewUpdate reports whether the current record must not see an update that has the given
// result of StepOfViewUpdate. The marker and the other copies of an update always see it.
func (t *Task) HidesViewUpdate(store string, number int64) bool {
	if number == 0 || t.In == nil {
		return false
	}
	return slices.ContainsFunc(t.detours, func(d *detour) bool {
		if d.isBypassed || !slices.Contains(d.flow.Views, store) || !d.hasCopyIn(t.In) {
			return false
		}
		cause, _ := findCause(t.In.causes, d.id, t.ID.Partition)
		return step(number) > cause && !t.hasPassed(d, step(number))
	})
}

// hasCopyIn reports whether in is among the Copies of d, or its record leads to one. A marker from
// before the detour was renamed does not, because it must still show its update.
func (d *detour) hasCopyIn(in *Input) bool {
	if slices.Contains(in.copiedDetours, d) {
		return true
	}
	for rest := in.causes; len(rest) >= causeBytes; rest = rest[causeBytes:] {
		if id, _, _ := decodeCause(rest); id == d.id {
			return d.lane != nil
		}
	}
	return false
}
