package streams

import (
	"math"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// Windows specifies the event-time windows of an aggregation. See Tumbling, Hopping, Sliding and
// Unlimited.
type Windows struct {
	size      moldau.Timestamp // all lengths are in milliseconds
	advance   moldau.Timestamp // between window starts; 0 for sliding windows
	grace     moldau.Timestamp
	offset    moldau.Timestamp // of the window starts; less than advance
	zone      *time.Location   // nil if all windows are equally long
	unlimited bool             // a single window that starts at from
	from      moldau.Timestamp
	err       string
}

// SessionWindows specifies sessions: runs of a key's records that are each within an inactivity gap
// of the previous one. See Session.
type SessionWindows struct {
	gap   moldau.Timestamp
	grace moldau.Timestamp
	err   string
}

// WindowOption configures Windows, SessionWindows or JoinWindows.
type WindowOption struct{ set func(*windowOptions) }

type windowOptions struct {
	grace, offset moldau.Timestamp
	zone          *time.Location
	aligned       bool // Offset or InZone was given
	err           string
}

// Grace sets how long after its end, in stream time, a window still accepts out-of-order records.
// By default a window closes as soon as stream time reaches its end (S-46).
func Grace(d time.Duration) WindowOption {
	return WindowOption{func(o *windowOptions) { o.grace = milliseconds(d) }}
}

// Offset makes Tumbling and Hopping windows start d later; d may be negative. Windows are counted
// from 1970-01-01, a Thursday, so weeks start on Monday with an offset of four days. With InZone,
// the offset is on the local clock.
func Offset(d time.Duration) WindowOption {
	return WindowOption{func(o *windowOptions) { o.offset, o.aligned = milliseconds(d), true }}
}

// InZone makes Tumbling and Hopping windows follow the local clock of a time zone instead of UTC.
// Windows of 24 hours are then calendar days, which last 23 or 25 hours when daylight saving time
// starts or ends. A boundary that the clock shows twice is at its first occurrence, and one that
// the clock skips is at the moment of the change.
//
// If the advance divides an hour, all windows keep their size, and the zone only aligns them with
// its full hours. All instances need the same rules for the zone; see package time/tzdata.
func InZone(zone *time.Location) WindowOption {
	return WindowOption{func(o *windowOptions) {
		if o.zone, o.aligned = zone, true; zone == nil {
			o.err = "the time zone is nil: check the error of time.LoadLocation"
		}
	}}
}

// Tumbling returns adjacent, non-overlapping windows that start at multiples of size. Offset and
// InZone move them.
func Tumbling(size time.Duration, opts ...WindowOption) Windows { return Hopping(size, size, opts...) }

// Hopping returns windows of the given size that start at multiples of advance, so a timestamp can
// be in several windows.
func Hopping(size, advance time.Duration, opts ...WindowOption) Windows {
	o := parseWindowOptions(opts)
	w := Windows{size: milliseconds(size), advance: milliseconds(advance), grace: o.grace, err: o.err}
	switch {
	case w.size <= 0:
		w.err = "windows of " + size.String() + ": the size must be at least 1ms"
	case w.advance <= 0 || w.advance > w.size:
		w.err = "windows of " + size.String() + " every " + advance.String() + ": the advance must be at least 1ms and at most the size"
	default:
		w.align(o.offset, o.zone)
	}
	return w
}

// Unlimited returns a single window that starts at from and never closes. Earlier records are
// dropped. Its end is math.MaxInt64 milliseconds, which time.Time cannot marshal as JSON (S-46).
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
	s.grace, s.err = parseGrace(opts)
	if s.gap <= 0 {
		s.err = "sessions with a gap of " + gap.String() + ": the gap must be at least 1ms"
	}
	return s
}

func milliseconds(d time.Duration) moldau.Timestamp { return moldau.Timestamp(d.Milliseconds()) }

func duration(ms moldau.Timestamp) time.Duration { return saturate.Millis(ms) }

func parseWindowOptions(opts []WindowOption) (o windowOptions) {
	for _, opt := range opts {
		if opt.set != nil {
			opt.set(&o)
		}
	}
	if o.grace < 0 {
		o.err = "the grace period must not be negative"
	}
	return o
}

// parseGrace returns the grace period of windows whose bounds depend on the records, and an error
// message if opts are invalid for them.
func parseGrace(opts []WindowOption) (grace moldau.Timestamp, errMsg string) {
	o := parseWindowOptions(opts)
	if o.aligned {
		o.err = "Offset and InZone apply only to Tumbling and Hopping windows"
	}
	return o.grace, o.err
}

// Windowed is a key together with its window.
type Windowed[K any] struct {
	Key K
	// Start and End are in milliseconds since the Unix epoch. End is exclusive, except for sessions
	// and sliding windows. A session's End is the timestamp of its last record.
	Start, End moldau.Timestamp
}

// Times returns the window's start and end as time.Time values.
func (w Windowed[K]) Times() (start, end time.Time) {
	return timeOf(w.Start), timeOf(w.End)
}

func (w Windowed[K]) start() moldau.Timestamp { return w.Start }

// windowStart returns the start of key's window, for generic code in which K is a Windowed type.
func windowStart[K any](key K) moldau.Timestamp {
	return any(key).(interface{ start() moldau.Timestamp }).start()
}
