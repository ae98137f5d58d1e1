package window

import (
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/data"
)

// maxMonths is the longest calendar window, a century.
const maxMonths = 1200

// Months implements streams.Months.
func Months(n int, o Options) Spec {
	w := Spec{Size: dayMillis, advance: dayMillis}
	w.Grace, w.Err = o.RequireGrace("Months")
	first := time.January
	if o.FirstMonth.OK {
		first = o.FirstMonth.Value
	}
	switch {
	case n < 1 || n > maxMonths:
		w.Err = fmt.Sprintf("windows of %d months: the number must be from 1 to %d", n, maxMonths)
	case first < time.January || first > time.December:
		w.Err = fmt.Sprintf("FirstMonth was given %d, which is not a month", first)
	case o.Offset.Abs() >= data.Duration(28*dayMillis):
		w.Err = "the Offset of calendar months must be less than 28 days: use FirstMonth to move them further"
	default:
		w.months = n
		w.firstMonth = int(first-time.January) % n
		// This is an upper bound on the local clock: it assumes leap years and long months. An
		// aggregation adds MaxClockChanges to the time that such a window stays open.
		w.Size = moldau.Timestamp(n/12*366+n%12*31) * dayMillis
		w.advance = w.Size
		w.offset = data.Milliseconds(o.Offset)
		w.zone = o.Zone.Value
	}
	return w
}

// calendarStart returns the start of the calendar window with the given number. Window 0 starts in
// 1970.
func (s Spec) calendarStart(number int) moldau.Timestamp {
	month := time.January + time.Month(s.firstMonth+number*s.months)
	local := data.TimestampOf(time.Date(1970, month, 1, 0, 0, 0, 0, time.UTC)) + s.offset
	if s.zone == nil {
		return local
	}
	return firstTimestampAt(s.zone, local) // when the zone's clock first shows that time
}

// calendarNumber returns the number of the calendar window that contains ts.
func (s Spec) calendarNumber(ts moldau.Timestamp) int {
	year, month, _ := data.TimeOf(ts).UTC().Date()
	number := ((year-1970)*12 + int(month-time.January) - s.firstMonth) / s.months
	for s.calendarStart(number) > ts {
		number--
	}
	for s.calendarStart(number+1) <= ts {
		number++
	}
	return number
}

// MaxShortfall returns by how much a window may be shorter than its size, if it has calendar
// months.
func (s Spec) MaxShortfall() moldau.Timestamp {
	if s.months == 0 {
		return 0
	}
	minDays := s.months/12*365 + s.months%12*28 // no year or month is shorter
	_, setForward := s.MaxClockChanges()
	return s.Size - moldau.Timestamp(minDays)*dayMillis + setForward
}
