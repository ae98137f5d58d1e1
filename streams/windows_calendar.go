package streams

import (
	"fmt"
	"time"

	"github.com/moldau/moldau"
)

// maxMonths is the longest calendar window, a century.
const maxMonths = 1200

// Months returns adjacent windows of n calendar months, counted from January 1970: 1 for months, 3
// for quarters and 12 for years. They start at midnight on the first day of a month, in UTC or
// InZone. Offset moves the boundaries on the local clock by less than 28 days, and FirstMonth moves
// them by whole months.
func Months(n int, opts ...MonthsOption) Windows {
	o := parseOptions(opts)
	w := Windows{size: dayMillis, advance: dayMillis}
	w.grace, w.err = o.windowGrace()
	first := time.January
	if o.firstMonth.ok {
		first = o.firstMonth.value
	}
	switch {
	case n < 1 || n > maxMonths:
		w.err = fmt.Sprintf("windows of %d months: the number must be from 1 to %d", n, maxMonths)
	case first < time.January || first > time.December:
		w.err = fmt.Sprintf("FirstMonth was given %d, which is not a month", first)
	case o.offset.Abs() >= duration(28*dayMillis):
		w.err = "the Offset of calendar months must be less than 28 days: use FirstMonth to move them further"
	default:
		w.months = n
		w.firstMonth = int(first-time.January) % n
		// This is an upper bound on the local clock: it assumes leap years and long months. An
		// aggregation adds maxClockChanges to the time that such a window stays open.
		w.size = moldau.Timestamp(n/12*366+n%12*31) * dayMillis
		w.advance = w.size
		w.offset = milliseconds(o.offset)
		w.zone = o.zone.value
	}
	return w
}

// FirstMonth makes Months count its windows from that month of 1970. A fiscal year from April is
// Months(12, FirstMonth(time.April)).
func FirstMonth(month time.Month) MonthsOption {
	return optionFunc(func(o *options) { o.firstMonth = Some(month) })
}

// calendarStart returns the start of the calendar window with the given number. Window 0 starts in
// 1970.
func (w Windows) calendarStart(number int) moldau.Timestamp {
	month := time.January + time.Month(w.firstMonth+number*w.months)
	local := timestamp(time.Date(1970, month, 1, 0, 0, 0, 0, time.UTC)) + w.offset
	if w.zone == nil {
		return local
	}
	return firstTimestampAt(w.zone, local) // when the zone's clock first shows that time
}

// calendarNumber returns the number of the calendar window that contains ts.
func (w Windows) calendarNumber(ts moldau.Timestamp) int {
	year, month, _ := timeOf(ts).UTC().Date()
	number := ((year-1970)*12 + int(month-time.January) - w.firstMonth) / w.months
	for w.calendarStart(number) > ts {
		number--
	}
	for w.calendarStart(number+1) <= ts {
		number++
	}
	return number
}

// maxShortfall returns by how much a window may be shorter than its size, if it has calendar
// months.
func (w Windows) maxShortfall() moldau.Timestamp {
	if w.months == 0 {
		return 0
	}
	minDays := w.months/12*365 + w.months%12*28 // no year or month is shorter
	_, setForward := w.maxClockChanges()
	return w.size - moldau.Timestamp(minDays)*dayMillis + setForward
}
