package streams

import (
	"time"

	"github.com/moldau/moldau"
)

// EmitEarly makes SuppressUntilWindowCloses also emit a window's result so far at each multiple of
// interval, counted from 1970, at which the row has changed. What has changed after the last such
// time is emitted when the window closes, so the last result of a row is always the final one.
//
// The interval is in event time. For tumbling and hopping windows over ordered input, an early
// result has exactly the records before its multiple, live and in a replay. A record that is out of
// order counts in a later result. For that, all upstream tables emit each update, as with EmitEach.
//
// If a later version of the topology adds or removes EmitEarly or changes the interval, the rows that
// are buffered keep their schedule once. They may skip early results, or have an additional one.
func EmitEarly(interval time.Duration) SuppressWindowsOption {
	return optionFunc(func(o *options) { o.earlyInterval = Some(interval) })
}

// earlyResults says when a suppression emits windows that are still open. The zero value means
// never.
type earlyResults struct {
	interval moldau.Timestamp
	grace    moldau.Timestamp // from the end of a window until it closes
}

// dueTime returns when to emit a row that changed at time ts, in a window with the given end. That
// is the next multiple of the interval, or the close of the window if that comes first. e must not
// be the zero value. Build rejects an interval below 1 ms.
func (e earlyResults) dueTime(ts, end moldau.Timestamp) moldau.Timestamp {
	return min(ts-floorMod(ts, e.interval)+e.interval, end+e.grace)
}
