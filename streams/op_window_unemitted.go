package streams

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// A lookup in a table with EmitFinal finds the open windows too, although the table emits none of
// their updates. A join whose records return to their own task through a repartition topic lags
// behind the table. It reads a delayedView, which hides the latest updates by keeping the values
// that they replaced. The table reports those values through a second output,
// Table.withheldUpdates.

// replacedValueFunc is called before a record with the timestamp at changes, creates or removes a
// window. replaced is the window's value so far, and is not retained.
type replacedValueFunc[K, V any] func(key K, start, end moldau.Timestamp, replaced Opt[V], at moldau.Timestamp)

// openReplacedValueReporter returns the function that reports the updates which t does not emit, or
// nil if no view needs them. Its changes have only an old value.
func openReplacedValueReporter[K, V any](t Table[Windowed[K], V], task *taskrunner.Task) replacedValueFunc[K, V] {
	if t.withheldUpdates == nil || len(t.withheldUpdates.children) == 0 {
		return nil
	}
	next := t.withheldUpdates.openChildren(task)
	out := new(Record[Windowed[K], Change[V]])
	return func(key K, start, end moldau.Timestamp, replaced Opt[V], at moldau.Timestamp) {
		*out = Record[Windowed[K], Change[V]]{Key: newWindowed(key, start, end), Timestamp: at}
		out.Value.Old = replaced
		next(out)
	}
}
