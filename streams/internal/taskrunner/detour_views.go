package taskrunner

import "slices"

// The feeders of a detour may also update a table that runs ahead, and that the copies read through
// a view, as the responses of a foreign-key join read its left table. A view shows the updates up
// to the reader's timestamp. If timestamps decrease, that includes those of records that are still
// in the detour, which would then find their own update in the result. Such a view therefore also
// hides each update until the detour has passed its step.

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
	return slices.ContainsFunc(t.In.copiedDetours, func(d *detour) bool {
		if d.isBypassed || !slices.Contains(d.flow.Views, store) {
			return false
		}
		cause, _ := findCause(t.In.causes, d.id, t.ID.Partition)
		return step(number) > cause && !t.hasPassed(d, step(number))
	})
}
