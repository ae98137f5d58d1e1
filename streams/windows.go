package streams

import (
	"math"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// Windows are spans of event time, each of them an aggregate of its own: see Tumbling, Hopping, Sliding and Unlimited.
type Windows struct {
	size      moldau.Timestamp // lengths are in milliseconds, as times are
	advance   moldau.Timestamp // from one start to the next; 0 for sliding windows
	grace     moldau.Timestamp
	unlimited bool // there is one window, which begins at from
	from      moldau.Timestamp
	err       string
}

// SessionWindows are spans of event time that records of a key make, each within a gap of the one before.
type SessionWindows struct {
	gap   moldau.Timestamp
	grace moldau.Timestamp
	err   string
}

// WindowOption is an option of windows and sessions.
type WindowOption struct{ grace time.Duration }

// Grace is how much later than a window's end a record may come and still count, by the time of the records. Without it a window is
// closed as soon as a record comes that is at its end or later. (S-46)
func Grace(d time.Duration) WindowOption { return WindowOption{grace: d} }

// Tumbling windows follow one another: each time is in one. They begin at multiples of their size.
func Tumbling(size time.Duration, opts ...WindowOption) Windows { return Hopping(size, size, opts...) }

// Hopping windows begin every advance and have the same size, so that a time is in several.
func Hopping(size, advance time.Duration, opts ...WindowOption) Windows {
	w := Windows{size: milliseconds(size), advance: milliseconds(advance)}
	w.grace, w.err = parseGrace(opts)
	switch {
	case w.size <= 0:
		w.err = "windows of " + size.String() + ": they have to have a millisecond at least"
	case w.advance <= 0 || w.advance > w.size:
		w.err = "windows of " + size.String() + " every " + advance.String() + ": the advance has to be a millisecond at least and no more than the size"
	}
	return w
}

// Unlimited is one window, from a time on. It never closes, and what was before it is left out. Its end is the last millisecond that an int64 can count,
// which time.Time does not write as JSON. (S-46)
func Unlimited(from time.Time) Windows {
	w := Windows{unlimited: true, from: timestamp(from)}
	if w.from < 0 {
		w.err = "a window from " + from.String() + " on: it has to begin in 1970 or later"
	}
	w.size = math.MaxInt64 - w.from
	w.advance = w.size
	return w
}

// Session begins with a record and goes on as long as the next one is within gap.
func Session(gap time.Duration, opts ...WindowOption) SessionWindows {
	s := SessionWindows{gap: milliseconds(gap)}
	s.grace, s.err = parseGrace(opts)
	if s.gap <= 0 {
		s.err = "sessions with a gap of " + gap.String() + ": it has to be a millisecond at least"
	}
	return s
}

func milliseconds(d time.Duration) moldau.Timestamp { return moldau.Timestamp(d.Milliseconds()) }

func duration(ms moldau.Timestamp) time.Duration { return saturate.Millis(ms) }

// parseGrace is the grace that options name, and what is wrong with it.
func parseGrace(opts []WindowOption) (grace moldau.Timestamp, errMsg string) {
	for _, o := range opts {
		grace = milliseconds(o.grace)
	}
	if grace < 0 {
		errMsg = "a grace below zero"
	}
	return grace, errMsg
}

// firstStartContaining is the start of the first window that has a time. The others begin each advance later, up to the time itself. None begins
// before 0. (S-40)
func (w Windows) firstStartContaining(ts moldau.Timestamp) moldau.Timestamp {
	if w.unlimited {
		return w.from
	}
	return max(0, ts-w.size+w.advance) / w.advance * w.advance
}

// firstStartFrom is the start of the first window that begins at a time or later.
func (w Windows) firstStartFrom(ts moldau.Timestamp) moldau.Timestamp {
	switch {
	case !w.unlimited:
		return (ts + w.advance - 1) / w.advance * w.advance
	case ts <= w.from:
		return w.from
	}
	return math.MaxInt64
}

// Windowed is a key within a window.
type Windowed[K any] struct {
	Key K
	// Start and End are milliseconds since 1970. A window has the times from its start on and before its end; a session the time of its
	// last record too, which is its end.
	Start, End moldau.Timestamp
}

// Times are the window's start and end.
func (w Windowed[K]) Times() (start, end time.Time) {
	return timeOf(w.Start), timeOf(w.End)
}

func (w Windowed[K]) start() moldau.Timestamp { return w.Start }

// windowStart is when the window of a key begins, for those who do not know that it is a Windowed one.
func windowStart[K any](key K) moldau.Timestamp {
	return any(key).(interface{ start() moldau.Timestamp }).start()
}
