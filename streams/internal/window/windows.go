package window

import (
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/data"
)

// Spec specifies the event-time windows of an aggregation. It implements streams.Windows.
type Spec struct {
	Size       moldau.Timestamp // all lengths are in milliseconds
	advance    moldau.Timestamp // between window starts; 0 for sliding windows
	Grace      moldau.Timestamp
	offset     moldau.Timestamp // of the window starts; less than advance
	zone       *time.Location   // nil if all windows are equally long
	months     int              // per window; 0 unless they are calendar months, whose size is an upper bound
	firstMonth int              // the month in which calendar window 0 starts; 0 is January 1970
	Err        string           // why the windows are invalid; Build reports it
}

// IsSliding reports whether the windows depend on the timestamps of each key's records.
func (s Spec) IsSliding() bool { return s.advance == 0 }

// Sessions specifies sessions: runs of a key's records that are each within an inactivity gap of
// the previous one. It implements streams.SessionWindows.
type Sessions struct {
	Gap   moldau.Timestamp
	Grace moldau.Timestamp
	Err   string // why the sessions are invalid; Build reports it
}

// Hopping implements streams.Hopping.
func Hopping(size, advance time.Duration, o Options) Spec {
	w := Spec{Size: data.Milliseconds(size), advance: data.Milliseconds(advance)}
	function := "Hopping"
	if size == advance {
		function = "Tumbling"
	}
	w.Grace, w.Err = o.RequireGrace(function)
	switch {
	case w.Size <= 0:
		w.Err = "windows of " + size.String() + ": the size must be at least 1ms"
	case w.advance <= 0 || w.advance > w.Size:
		w.Err = "windows of " + size.String() + " every " + advance.String() + ": the advance must be at least 1ms " +
			"and at most the size"
	default:
		w.align(data.Milliseconds(o.Offset), o.Zone.Value) // applies Offset and InZone
	}
	return w
}

// Session implements streams.Session.
func Session(gap time.Duration, o Options) Sessions {
	s := Sessions{Gap: data.Milliseconds(gap)}
	s.Grace, s.Err = o.RequireGrace("Session")
	if s.Gap <= 0 {
		s.Err = "sessions with a gap of " + gap.String() + ": the gap must be at least 1ms"
	}
	return s
}

// Options holds the options Grace, Offset, InZone and FirstMonth.
type Options struct {
	Grace      data.Opt[time.Duration]
	Offset     time.Duration
	Zone       data.Opt[*time.Location]
	FirstMonth data.Opt[time.Month]
}

// RequireGrace is like Validate for the named function of package streams, whose caller must choose a
// grace period. Any default would lose the records of some producers, or delay the results of all.
func (o Options) RequireGrace(function string) (grace moldau.Timestamp, errMsg string) {
	if !o.Grace.OK {
		return 0, function + " needs to know how far records may be out of order: add an option such as " +
			"streams.Grace(time.Minute), or streams.Grace(0) if each partition is in timestamp order"
	}
	return o.Validate()
}

// Validate returns the grace period, and a message if the options are invalid.
func (o Options) Validate() (grace moldau.Timestamp, errMsg string) {
	switch {
	case o.Grace.Value < 0:
		errMsg = "the grace period must not be negative"
	case o.Zone.OK && o.Zone.Value == nil:
		errMsg = "the time zone is nil: check the error of time.LoadLocation"
	}
	return data.Milliseconds(o.Grace.Value), errMsg
}

// Sliding implements streams.Sliding.
func Sliding(difference time.Duration, o Options) Spec {
	w := Spec{Size: data.Milliseconds(difference)}
	w.Grace, w.Err = o.RequireGrace("Sliding")
	if w.Size <= 0 {
		w.Err = "sliding windows of " + difference.String() + ": the time difference must be at least 1ms"
	}
	return w
}

// LayoutName returns the layout of the store of an aggregation. Rows are only meaningful for the
// window bounds that they were computed with, whereas the grace period may change.
func (s Spec) LayoutName() string {
	if s.IsSliding() {
		return fmt.Sprintf("sliding windows of %d ms", s.Size)
	}
	name := fmt.Sprintf("windows of %d ms every %d ms", s.Size, s.advance)
	if s.months > 0 {
		name = fmt.Sprintf("windows of %d months from month %d", s.months, s.firstMonth+1) // January is 0
	}
	if s.offset != 0 {
		name += fmt.Sprintf(" with an offset of %d ms", s.offset)
	}
	if s.zone != nil {
		name += " in zone " + s.zone.String()
	}
	return name
}

// ZoneOffsets describes a time zone whose name does not identify it: the machine's local zone, or a
// fixed one, which can have any name. It returns "" for other zones. The hash of the text is
// committed. Its dates are long past, so that an update of the time zone database does not change it.
func (s Spec) ZoneOffsets() string {
	if s.zone == nil {
		return ""
	}
	january := time.Date(2015, time.January, 1, 0, 0, 0, 0, time.UTC)
	july := january.AddDate(0, 6, 0)
	start, end := january.In(s.zone).ZoneBounds()
	isFixed := start.IsZero() && end.IsZero()
	if !isFixed && s.zone.String() != "Local" {
		return ""
	}
	return fmt.Sprintf("the UTC offsets %d ms in January and %d ms in July 2015",
		utcOffset(s.zone, data.TimestampOf(january)), utcOffset(s.zone, data.TimestampOf(july)))
}
