package streams

import (
	"time"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// addGraceBuffer makes the stream-table join n buffer each record of s before it looks it up. It wraps
// openJoin, so that the join's handler receives the records from that buffer.
func addGraceBuffer[K, V, T any](s Stream[K, V], t Table[K, T], n *node, period time.Duration,
	openJoin func(*taskrunner.Task) func(*Record[K, V])) func(*taskrunner.Task) func(*Record[K, V]) {
	grace := milliseconds(period)
	switch {
	case t.versions == nil:
		s.b.addError("Grace requires a table with the option Versioned")
	case period < 0 || grace > t.versions.retention:
		s.b.addError("the grace period %v must be between zero and the table's history retention, %v",
			period, duration(t.versions.retention))
	}
	openBuffer := addRecordBuffer(s, n, n.name+"-Buffer", grace)
	return func(task *taskrunner.Task) func(*Record[K, V]) {
		join := openJoin(task)
		buffer := openBuffer(task, join)
		// Records are also released before the table's history for their timestamps expires.
		versions := t.versions.open(task)
		versions.onExpiry(buffer.records.emitExpired)
		return failOnError(task, n, func(r *Record[K, V]) error {
			needsLookup := !r.NullKey && !r.NullValue
			// The history waits for a stream that lags, but not for the records in the buffer.
			if !needsLookup || versions.isPastRetention(r.Timestamp) {
				join(r)
				return nil
			}
			return buffer.process(r)
		})
	}
}
