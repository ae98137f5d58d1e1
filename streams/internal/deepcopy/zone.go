package deepcopy

import (
	"fmt"
	"time"
)

// zone describes the location of one time to another process.
type zone struct {
	kind    zoneKind
	name    string
	offsets zoneOffsets
}

type zoneKind uint8

const (
	namedZone zoneKind = iota // time.LoadLocation finds it, as it does UTC and Local
	fixedZone
)

// zoneOffsets has the seconds east of UTC at a time, and in January and July of its year. They reveal that
// a name, such as Local, means something else to the reader. Comparing all rules would stop an
// application at most updates of the time zone database.
type zoneOffsets struct{ Current, January, July int32 }

func offsetsAt(at time.Time) zoneOffsets {
	offsetOf := func(t time.Time) int32 {
		_, offset := t.In(at.Location()).Zone()
		return int32(offset)
	}
	return zoneOffsets{
		Current: offsetOf(at),
		January: offsetOf(time.Date(at.Year(), time.January, 1, 0, 0, 0, 0, time.UTC)),
		July:    offsetOf(time.Date(at.Year(), time.July, 1, 0, 0, 0, 0, time.UTC)),
	}
}

// withOffsetSeconds undoes the loss of the seconds in the offset of a time, which RFC 3339 cannot express.
// Most zones have such an offset before 1900, and so at the zero time.
func withOffsetSeconds(decoded time.Time, offset int) time.Time {
	lost := offset % 60
	_, kept := decoded.Zone()
	if lost == 0 || kept != offset-lost {
		return decoded
	}
	return decoded.Add(-time.Duration(lost) * time.Second).In(time.FixedZone("", offset))
}

// zoneCache has the locations that were loaded or created. The times of one zone share a location, so
// that == still works between them.
type zoneCache map[zone]*cachedZone

type cachedZone struct {
	location *time.Location
	verified *time.Location // the last location that was found to have the same rules
}

// maxCachedZones exceeds the size of the time zone database. Fixed zones may have any name.
const maxCachedZones = 1024

// zoneOf describes the location of a time. It fails if the description would stand for other rules.
func (c zoneCache) zoneOf(at time.Time) (zone, error) {
	location := at.Location()
	z := zone{kind: namedZone, name: location.String(), offsets: offsetsAt(at)}
	abbreviation, _ := at.Zone()
	start, end := at.ZoneBounds()
	neverChanges := start.IsZero() && end.IsZero()
	switch {
	case location == time.UTC:
		return z, nil
	case location == time.Local:
		z.name = "Local" // the variable TZ gives it another name
		return z, nil
	case neverChanges && abbreviation == z.name:
		z.kind = fixedZone
		return z, nil
	}
	cached, err := c.load(z)
	if err != nil {
		return z, err
	}
	if cached.verified != location && !haveSameRules(location, cached.location) {
		return z, fmt.Errorf("the time zone %q differs from the one that time.LoadLocation returns", z.name)
	}
	cached.verified = location
	return z, nil
}

// restore returns a decoded time in the location that z describes.
func (c zoneCache) restore(z zone, decoded time.Time) (*time.Time, error) {
	cached, err := c.load(z)
	if err != nil {
		return nil, err
	}
	restored := withOffsetSeconds(decoded, int(z.offsets.Current)).In(cached.location)
	if own := offsetsAt(restored); own != z.offsets {
		return nil, fmt.Errorf("the time zone %q has the offsets %+v, but had %+v for the writer of the record: "+
			"give all instances the same TZ and time zone database", z.name, own, z.offsets)
	}
	return &restored, nil
}

func (c zoneCache) load(z zone) (_ *cachedZone, err error) {
	if z.kind == namedZone {
		z.offsets = zoneOffsets{} // one location serves all times
	}
	if cached := c[z]; cached != nil {
		return cached, nil
	}
	cached := new(cachedZone)
	if z.kind == fixedZone {
		cached.location = time.FixedZone(z.name, int(z.offsets.Current))
	} else {
		cached.location, err = time.LoadLocation(z.name)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: use a zone of the time zone database, and import time/tzdata", err)
	}
	if len(c) == maxCachedZones {
		clear(c)
	}
	c[z] = cached
	return cached, nil
}

// haveSameRules compares two locations at each of their clock changes from 1970 to 2040.
func haveSameRules(a, b *time.Location) bool {
	const lastYear = 2040
	for _, location := range []*time.Location{a, b} {
		for at := time.Unix(0, 0); at.Year() <= lastYear; {
			_, offsetA := at.In(a).Zone()
			_, offsetB := at.In(b).Zone()
			if offsetA != offsetB {
				return false
			}
			_, end := at.In(location).ZoneBounds()
			if end.IsZero() {
				break
			}
			if !end.After(at) { // ZoneBounds may not advance on the last day of a leap year
				end = at.Add(24 * time.Hour)
			}
			at = end
		}
	}
	return true
}
