package streams

import (
	"time"

	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/operator"
	"github.com/moldau/moldau/streams/internal/window"
)

// Windows specifies the event-time windows of an aggregation. See Tumbling, Hopping, Months and
// Sliding, which all require the option Grace.
type Windows struct{ w window.Spec }

// SessionWindows specifies sessions: runs of a key's records that are each within an inactivity gap
// of the previous one. See Session.
type SessionWindows struct{ w window.Sessions }

// Grace sets how far the records of a partition may be out of order, in event time. Build requires it
// for all windows, sessions, joins of streams and deduplications. Choose 0 only if each partition is in
// timestamp order, which two producers do not achieve even with one clock. For a join with a table and
// for TimeToLive, it is optional.
//
// A window still accepts records for d after its end. That delays only results that wait for it to close.
//
// JoinTable and LeftJoinTable buffer each stream record until the watermarks of the stream and the
// table are d past its timestamp, so that table updates may be out of order by d (KIP-923). They
// join the records in timestamp order. A record is joined sooner if the table is about to expire its
// version. The table must be Versioned, with a history retention of at least d.
//
// Deduplicate remembers each record for d longer, so that duplicates may be out of order by d.
func Grace(d time.Duration) interface {
	JoinTableOption
	DeduplicateByKeyOption
	DeduplicateOption
	WindowOption
} {
	return optionFunc(func(o *operator.Options) { o.Windows.Grace = data.Some(d) })
}

// Offset makes Tumbling, Hopping and Months windows start d later; d may be negative. Windows count
// from 1970-01-01, a Thursday, so weeks start on Monday with an offset of four days. With InZone,
// the offset is on the local clock.
func Offset(d time.Duration) FixedWindowOption {
	return optionFunc(func(o *operator.Options) { o.Windows.Offset = d })
}

// InZone makes Tumbling, Hopping and Months windows follow the clock of a time zone instead of UTC.
// Windows of 24 hours are then calendar days, which last 23 or 25 hours when daylight saving time
// starts or ends. A boundary that the clock shows twice is at its first occurrence, and one that
// the clock skips is at the moment of the change.
//
// If the advance divides an hour, all windows keep their size, and the zone only aligns them with
// its full hours in January 2025. On Lord Howe Island, whose clocks change by 30 minutes, hourly
// windows thus start at half past in winter. All instances need the same rules for the zone; see
// package time/tzdata.
func InZone(zone *time.Location) FixedWindowOption {
	return optionFunc(func(o *operator.Options) { o.Windows.Zone = data.Some(zone) })
}

// Tumbling returns adjacent, non-overlapping windows that start at multiples of size. Offset and
// InZone move them.
func Tumbling(size time.Duration, opts ...FixedWindowOption) Windows {
	return Hopping(size, size, opts...)
}

// Hopping returns windows of the given size that start at multiples of advance, so a timestamp can
// be in several windows.
func Hopping(size, advance time.Duration, opts ...FixedWindowOption) Windows {
	return Windows{window.Hopping(size, advance, parseOptions(opts).Windows)}
}

// Session returns session windows. A session starts with a record and extends while the next record
// is within gap. The option Grace is required.
func Session(gap time.Duration, opts ...WindowOption) SessionWindows {
	return SessionWindows{window.Session(gap, parseOptions(opts).Windows)}
}

// Sliding returns windows for each distinct set of a key's records that are at most difference
// apart. Each record defines a window that ends at its timestamp, and one that starts just after it
// if that window contains other records. Both bounds are inclusive. Windows that would start before
// time 0 are combined into one that starts at 0.
func Sliding(difference time.Duration, opts ...WindowOption) Windows {
	return Windows{window.Sliding(difference, parseOptions(opts).Windows)}
}

// Months returns adjacent windows of n calendar months, counted from January 1970: 1 for months, 3
// for quarters and 12 for years. They start at midnight on the first day of a month, in UTC or
// InZone. Offset moves the boundaries on the local clock by less than 28 days, and FirstMonth moves
// them by whole months.
func Months(n int, opts ...MonthsOption) Windows {
	return Windows{window.Months(n, parseOptions(opts).Windows)}
}

// FirstMonth makes Months count its windows from that month of 1970. A fiscal year from April is
// Months(12, FirstMonth(time.April), Grace(time.Hour)).
func FirstMonth(month time.Month) MonthsOption {
	return optionFunc(func(o *operator.Options) { o.Windows.FirstMonth = data.Some(month) })
}
