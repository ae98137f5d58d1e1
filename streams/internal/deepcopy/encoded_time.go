package deepcopy

import (
	"reflect"
	"sync"
	"time"
)

// encodedTime is a time.Time with its location, which its own marshalers reduce to an offset. AddDate and
// Date depend on the location's rules. It lacks the monotonic clock, which is valid only in one process.
type encodedTime struct {
	Seconds     int64 // since 1970
	Nanoseconds int
	Location    string // "UTC", "Local", a name in the time zone database, or "" for a time.FixedZone
	Zone        string // such as "CEST"
	Offset      int    // in seconds east of UTC
}

// locations holds the *time.Location of each name, which is added on first use. Loading one reads a
// file, and the program may have its locations from elsewhere.
var locations sync.Map

// isTime reports whether t is time.Time, or is defined as that.
func isTime(t reflect.Type) bool { return t.ConvertibleTo(reflect.TypeFor[time.Time]()) }

func encodeTime(t time.Time) encodedTime {
	e := encodedTime{Seconds: t.Unix(), Nanoseconds: t.Nanosecond()}
	e.Zone, e.Offset = t.Zone()
	location := t.Location()
	start, end := t.ZoneBounds()
	isFixed := start.IsZero() && end.IsZero() && location.String() == e.Zone
	switch {
	case location == time.UTC:
		e.Location = "UTC"
	case location == time.Local:
		e.Location = "Local"
	case !isFixed:
		e.Location = location.String()
		locations.LoadOrStore(e.Location, location)
	}
	return e
}

// decode returns a time in a fixed zone if this process lacks the location, or has other rules for it.
func (e encodedTime) decode() time.Time {
	t := time.Unix(e.Seconds, int64(e.Nanoseconds))
	if location := findLocation(e.Location); location != nil {
		t = t.In(location)
		if zone, offset := t.Zone(); zone == e.Zone && offset == e.Offset {
			return t
		}
	}
	return t.In(time.FixedZone(e.Zone, e.Offset))
}

// findLocation returns nil if name is that of no location.
func findLocation(name string) *time.Location {
	if name == "" {
		return nil
	}
	if known, ok := locations.Load(name); ok {
		return known.(*time.Location)
	}
	location, err := time.LoadLocation(name) // also knows "UTC" and "Local"
	if err != nil {
		return nil
	}
	locations.Store(name, location)
	return location
}
