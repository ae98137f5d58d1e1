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
	unlimited bool // a single window that starts at from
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
type WindowOption struct{ grace time.Duration }

// Grace sets how long after its end, in stream time, a window still accepts out-of-order records.
// By default a window closes as soon as stream time reaches its end (S-46).
func Grace(d time.Duration) WindowOption { return WindowOption{grace: d} }

// Tumbling returns adjacent, non-overlapping windows that start at multiples of size.
func Tumbling(size time.Duration, opts ...WindowOption) Windows { return Hopping(size, size, opts...) }

// Hopping returns windows of the given size that start at multiples of advance, so a timestamp can
// be in several windows.
func Hopping(size, advance time.Duration, opts ...WindowOption) Windows {
	w := Windows{size: milliseconds(size), advance: milliseconds(advance)}
	w.grace, w.err = parseGrace(opts)
	switch {
	case w.size <= 0:
		w.err = "windows of " + size.String() + ": the size must be at least 1ms"
	case w.advance <= 0 || w.advance > w.size:
		w.err = "windows of " + size.String() + " every " + advance.String() + ": the advance must be at least 1ms and at most the size"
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

// parseGrace returns the grace period that opts set, and an error message if it is invalid.
func parseGrace(opts []WindowOption) (grace moldau.Timestamp, errMsg string) {
	for _, o := range opts {
		grace = milliseconds(o.grace)
	}
	if grace < 0 {
		errMsg = "the grace period must not be negative"
	}
	return grace, errMsg
}

// firstStartContaining returns the start of the earliest window that contains ts. The others follow
// at intervals of advance, up to ts. No window starts before 0 (S-40).
func (w Windows) firstStartContaining(ts moldau.Timestamp) moldau.Timestamp {
	if w.unlimited {
		return w.from
	}
	return max(0, ts-w.size+w.advance) / w.advance * w.advance
}

// firstStartFrom returns the earliest window start at or after ts.
func (w Windows) firstStartFrom(ts moldau.Timestamp) moldau.Timestamp {
	switch {
	case !w.unlimited:
		return (ts + w.advance - 1) / w.advance * w.advance
	case ts <= w.from:
		return w.from
	}
	return math.MaxInt64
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
