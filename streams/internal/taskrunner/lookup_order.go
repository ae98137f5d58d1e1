package taskrunner

import (
	"errors"
	"fmt"
	"slices"

	"github.com/moldau/moldau"
)

// KeepsTimestampOrder is false with Config.ArrivalOrder.
func (t *Task) KeepsTimestampOrder() bool { return !t.worker.instance.config.ArrivalOrder }

// IsRecordFromTask reports whether a task of this application or of another one writes the
// partition of the current record.
func (t *Task) IsRecordFromTask() bool {
	if t.In == nil {
		return false
	}
	return t.In.source.Internal || slices.ContainsFunc(t.In.clock.producers, (*producerTime).isSink)
}

// IsLookupOrderDefined is false in a wall-clock timer, and for a record of a detour that results from
// the expiry of a row. Their timestamps do not say which updates they should see.
func (t *Task) IsLookupOrderDefined() bool {
	startedBy := t.trigger()
	return startedBy == recordTrigger || startedBy == timerTrigger
}

// LookupEntry is like CommittedTime for a value that serves to count or to avoid wrong lookups. If the
// offset metadata has no room for it, the task logs a warning and runs without committing it.
func (t *Task) LookupEntry(name string) *moldau.Timestamp {
	return t.metadataEntry(hashedEntry(lookupEntryPrefix, name))
}

var errOutOfOrder = errors.New("a lookup has missed an update of its row or has seen a later one, or an aggregate " +
	"has ended at another time than in a batch job; a partition is out of order, a producer lags, or an operator " +
	"delays records; call Builder.SortInputs, or make the table Versioned and give its join a Grace, or put " +
	"SortByTime before the aggregation; look up a table before an operator that delays its updates; " +
	"in a backlog, a larger Config.CacheBytes also lets lookups search more of the table's topic")

// OutOfOrder counts a lookup or an update that comes after a later one which it should precede.
func (d *DropCounters) OutOfOrder() { d.countOutOfOrder(errOutOfOrder) }

func (d *DropCounters) countOutOfOrder(explanation error) {
	if d.lateOutOfOrder.Add(1) > 1 {
		return
	}
	cause := fmt.Errorf("%s: %w", d.task.describeFirstRecord(), explanation)
	d.task.worker.instance.log("results may be wrong because records are out of order", cause, "operator", d.node)
}
