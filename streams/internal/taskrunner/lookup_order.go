package taskrunner

import (
	"errors"
	"fmt"

	"github.com/moldau/moldau"
)

// KeepsTimestampOrder is false with Config.ArrivalOrder.
func (t *Task) KeepsTimestampOrder() bool { return !t.worker.instance.config.ArrivalOrder }

// OptionalTime is like CommittedTime, but is committed only if the offset metadata has room.
func (t *Task) OptionalTime(name string) *moldau.Timestamp {
	return t.metadataEntry(hashedEntry(optionalTimeEntryPrefix, name))
}

var errOutOfOrder = errors.New("a lookup has missed an update of its row or has seen a later one, or an aggregate " +
	"has expired at another time than in a batch job; a partition is out of order, a producer lags, or an operator " +
	"delays records; make the table Versioned and give its join a Grace, or put SortByTime before the aggregation")

// OutOfOrder counts a lookup or an update that comes after a later one which it should precede.
func (d *DropCounters) OutOfOrder() {
	if d.lateOutOfOrder.Add(1) > 1 {
		return
	}
	cause := fmt.Errorf("%s: %w", d.task.describeFirstRecord(), errOutOfOrder)
	d.task.worker.instance.log("results may be wrong because records are out of order", cause, "operator", d.node)
}
