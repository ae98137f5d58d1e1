package streams

import (
	"math"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// Windows specifies the event-time windows of an aggregation. See Tumbling, Hopping, Months,
// Sliding and Unlimited.
type Windows struct {
	size       moldau.Timestamp // all lengths are in milliseconds
	advance    moldau.Timestamp // between window starts; 0 for sliding windows
	grace      moldau.Timestamp
	offset     moldau.Timestamp // of the window starts; less than advance
	zone       *time.Location   // nil if all windows are equally long
	months     int              // per window; 0 unless they are calendar months, whose size is an upper bound
	firstMonth int              // the month in which calendar window 0 starts; 0 is January 1970
	unlimited  bool             // a single window that starts at from
	from       moldau.Timestamp
	err        string // why the windows are invalid; Build reports it
}

func (w Windows) isSliding() bool { return w.advance == 0 }

// SessionWindows specifies sessions: runs of a key's records that are each within an inactivity gap
// of the previous one. See Session.
type SessionWindows struct {
	gap   moldau.Timestamp
	grace moldau.Timestamp
	err   string // why the sessions are invalid; Build reports it
}

// Grace sets how far records may be out of order, in event time. The default is zero.
//
// A window still accepts records for d after its end (ST-46).
//
// JoinTable and LeftJoinTable buffer each stream record until the watermarks of the stream and the
// table are d past its timestamp, so that table updates may be out of order by d (KIP-923). They
// join the records in timestamp order. A record is joined sooner if the table is about to expire its
// version. The table must be Versioned, with a history retention of at least d (ST-75).
//
// Deduplicate remembers each record for d longer, so that duplicates may be out of order by d.
// SortByTime holds each record for d longer.
func Grace(d time.Duration) interface {
	JoinTableOption
	DeduplicateByKeyOption
	DeduplicateOption
	SortOption
	WindowOption
} {
	return optionFunc(func(o *options) { o.grace = Some(d) })
}

// Offset makes Tumbling, Hopping and Months windows start d later; d may be negative. Windows count
// from 1970-01-01, a Thursday, so weeks start on Monday with an offset of four days. With InZone,
// the offset is on the local clock.
func Offset(d time.Duration) FixedWindowOption {
	return optionFunc(func(o *options) { o.offset = d })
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
	return optionFunc(func(o *options) { o.zone = Some(zone) })
}

// Tumbling returns adjacent, non-overlapping windows that start at multiples of size. Offset and
// InZone move them.
func Tumbling(size time.Duration, opts ...FixedWindowOption) Windows {
	return Hopping(size, size, opts...)
}

// Hopping returns windows of the given size that start at multiples of advance, so a timestamp can
// be in several windows.
func Hopping(size, advance time.Duration, opts ...FixedWindowOption) Windows {
	o := parseOptions(opts)
	w := Windows{size: milliseconds(size), advance: milliseconds(advance)}
	w.grace, w.err = o.windowGrace()
	switch {
	case w.size <= 0:
		w.err = "windows of " + size.String() + ": the size must be at least 1ms"
	case w.advance <= 0 || w.advance > w.size:
		w.err = "windows of " + size.String() + " every " + advance.String() + ": the advance must be at least 1ms " +
			"and at most the size"
	default:
		w.align(milliseconds(o.offset), o.zone.value) // applies Offset and InZone
	}
	return w
}

// Unlimited returns a single window that starts at from and never closes. Earlier records are
// dropped. Its end is math.MaxInt64 milliseconds after the Unix epoch (ST-46).
func Unlimited(from time.Time) Windows {
	w := Windows{unlimited: true, from: timestamp(from)}
	if w.from < 0 {
		w.err = "a window from " + from.String() + " on: the start must not be before 1970"
	}
	w.size = math.MaxInt64 - w.from
	w.advance = w.size
	return w
}

// Session returns session windows. A session starts with a record and extends while the next record
// is within gap.
func Session(gap time.Duration, opts ...WindowOption) SessionWindows {
	s := SessionWindows{gap: milliseconds(gap)}
	s.grace, s.err = parseOptions(opts).windowGrace()
	if s.gap <= 0 {
		s.err = "sessions with a gap of " + gap.String() + ": the gap must be at least 1ms"
	}
	return s
}

func milliseconds(d time.Duration) moldau.Timestamp { return moldau.Timestamp(d.Milliseconds()) }

func duration(ms moldau.Timestamp) time.Duration { return saturate.Millis(ms) }

// windowGrace returns the grace period of windows, and a message if their options are invalid.
func (o *options) windowGrace() (grace moldau.Timestamp, errMsg string) {
	switch {
	case o.grace.value < 0:
		errMsg = "the grace period must not be negative"
	case o.zone.ok && o.zone.value == nil:
		errMsg = "the time zone is nil: check the error of time.LoadLocation"
	}
	return milliseconds(o.grace.value), errMsg
}
