// Package timetext reads dates and times as people and exports write them. It guesses nothing: neither a
// zone, nor a century, nor whether 01/02/2026 is in January.
package timetext

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Order says whether the day or the month comes first in a date such as 01/02/2026.
type Order string

// The orders. The empty one rejects such dates.
const (
	DayFirst   Order = "dmy"
	MonthFirst Order = "mdy"
)

// The errors that an option of the Parser prevents.
var (
	ErrNoZone  = errors.New("it has no zone")
	ErrNoOrder = errors.New("the order of day and month is not known for its format")
)

// Parser is not safe for concurrent use. Its zero value reads the times that need no option.
type Parser struct {
	Zone  *time.Location // of the times that name none; nil rejects them
	Order Order

	last layout // is tried first
}

type layout struct {
	text    string
	hasZone bool
}

// Instant reads a date or a time. A date stands for its midnight.
func (p *Parser) Instant(text string) (time.Time, error) {
	t, hasZone, err := p.parse(text)
	switch {
	case err != nil || hasZone:
		return t, err
	case p.Zone == nil:
		return t, fmt.Errorf("%.40q is not a point in time: %w", text, ErrNoZone)
	}
	instant, count := inZone(t, p.Zone)
	if count != 1 {
		occurs := []string{0: "does not exist", 2: "occurs twice"}[count]
		return t, fmt.Errorf("%.40q %s in %v, because the clocks change; add its offset from UTC", text, occurs, p.Zone)
	}
	return instant, nil
}

// Local reads a date or a time that has no zone, and returns the time in UTC whose clock shows the same.
func (p *Parser) Local(text string) (time.Time, error) {
	t, hasZone, err := p.parse(text)
	if err == nil && hasZone {
		err = fmt.Errorf("%.40q has a zone, which a local time cannot keep", text)
	}
	return t, err
}

// inZone returns an instant at which the clocks of zone show what clock shows in UTC, and how many there are.
func inZone(clock time.Time, zone *time.Location) (instant time.Time, count int) {
	for _, distance := range []time.Duration{-24 * time.Hour, 24 * time.Hour} {
		_, offset := clock.Add(distance).In(zone).Zone()
		candidate := clock.Add(-time.Duration(offset) * time.Second).In(zone)
		_, actual := candidate.Zone()
		if actual == offset && (count == 0 || !candidate.Equal(instant)) {
			instant = candidate
			count++
		}
	}
	return instant, count
}

func (p *Parser) parse(text string) (t time.Time, hasZone bool, err error) {
	if t, err := time.Parse(p.last.text, text); err == nil && text != "" {
		return t, p.last.hasZone, nil
	}
	// Spreadsheets put a narrow space before PM, and people write it in lower case.
	cleaned := strings.ToUpper(strings.Join(strings.Fields(text), " "))
	if t, l, ok := parseAny(cleaned, slices.Concat(clearDates, orderedDates(p.Order))); ok {
		p.last = l
		return t, l.hasZone, nil
	}
	if p.Order == "" {
		if _, _, ok := parseAny(cleaned, slices.Concat(orderedDates(DayFirst), orderedDates(MonthFirst))); ok {
			return t, false, fmt.Errorf("%.40q is ambiguous: %w", text, ErrNoOrder)
		}
	}
	return t, false, fmt.Errorf("%.40q is not a date that exists, with a year of four digits and any zone as an "+
		"offset, such as 2026-01-31 15:04:05+01:00", text)
}

// These are parts of layouts of package time, which also accepts a fraction after the seconds.
var (
	clearDates = []string{
		"2006-1-2", "2006/1/2", "2006.1.2", "20060102",
		"2 Jan 2006", "2-Jan-2006", "2/Jan/2006", "2 January 2006", "Jan 2, 2006", "Jan 2 2006", "January 2, 2006",
		"Mon, 2 Jan 2006", "Monday, January 2, 2006", "Monday, 2 January 2006",
	}
	separators = []string{"T", " ", ", ", ":"}
	clocks     = []string{"15:04:05", "15:04", "3:04:05 PM", "3:04 PM", "3:04:05PM", "3:04PM"}
	zones      = []string{"Z07:00", "", "Z0700", "Z07", " Z07:00", " Z0700", " Z07", " UTC", " GMT", " Z0700 UTC"}
)

func orderedDates(order Order) []string {
	switch order {
	case DayFirst:
		return []string{"2/1/2006", "2-1-2006", "2.1.2006"}
	case MonthFirst:
		return []string{"1/2/2006", "1-2-2006", "1.2.2006"}
	}
	return []string{"2.1.2006"} // nearly all who write dots put the day first
}

func parseAny(text string, dates []string) (time.Time, layout, bool) {
	for _, date := range dates {
		t, err := time.Parse(date, text)
		if err == nil {
			return t, layout{text: date}, true
		}
		// The error for text that follows a date names no part of the layout.
		if e, ok := errors.AsType[*time.ParseError](err); !ok || e.LayoutElem != "" {
			continue
		}
		for _, separator := range separators {
			for _, clock := range clocks {
				for _, zone := range zones {
					l := layout{text: date + separator + clock + zone, hasZone: zone != ""}
					if t, err := time.Parse(l.text, text); err == nil {
						return t, l, true
					}
				}
			}
		}
	}
	return time.Time{}, layout{}, false
}
