package taskrunner

import (
	"errors"
	"fmt"

	"github.com/moldau/moldau"
)

// A finding is a number that a check has learned from a record, and still needs after the record is
// committed. It is an optional entry of the offset metadata, so the task's next owners have it
// too, and a reset deletes it.

// Finding returns the value that this task or an earlier owner has passed to SetFinding.
func (t *Task) Finding(name string) (value int64, ok bool) {
	entry := t.metadata[hashedEntry(findingEntryPrefix, name)]
	if entry == nil {
		return 0, false
	}
	return int64(*entry), true
}

// SetFinding commits a value, which must not be negative, with the task's next commit.
func (t *Task) SetFinding(name string, value int64) {
	if !t.TrySetFinding(name, value) {
		t.Warn("offset metadata has no room for the result of a check, so a restart forgets it",
			errors.New("split the sub-topology with Repartition"), "check", name)
	}
}

// TrySetFinding is like SetFinding, but reports a lack of room instead of logging it.
func (t *Task) TrySetFinding(name string, value int64) (hasRoom bool) {
	entry := hashedEntry(findingEntryPrefix, name)
	isOpening := t.budget == nil
	if !isOpening && !t.budget.reserveOptional(entry) {
		return false
	}
	*t.metadataEntry(entry) = moldau.Timestamp(value)
	t.commitNeeded = true
	if isOpening {
		t.unusedEntries[entry] = true // makes it an optional entry
	}
	return true
}

// HasCommittedFinding reports whether any task with the store had committed a finding when the group's
// offsets were last polled.
func (i *Instance) HasCommittedFinding(store, name string) (bool, error) {
	latest := i.poller.latest.Load()
	if latest == nil {
		return false, fmt.Errorf("%w: the instance has not read the group's offsets yet", ErrStoreUnavailable)
	}
	_, sub := i.plan.findStore(store)
	return latest.highestEntry(sub, hashedEntry(findingEntryPrefix, name)) != moldau.NoTimestamp, nil
}

// DeleteFinding removes a value with the task's next commit.
func (t *Task) DeleteFinding(name string) {
	delete(t.metadata, hashedEntry(findingEntryPrefix, name))
	t.commitNeeded = true
}

// Warn logs a problem that a check has found.
func (t *Task) Warn(msg string, err error, attrs ...any) {
	t.worker.instance.log(msg, err, append(attrs, "task", t.ID)...)
}
