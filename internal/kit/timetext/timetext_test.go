package timetext

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func TestUsualSpellings(t *testing.T) {
	want := time.Date(2026, time.March, 4, 13, 5, 0, 0, time.UTC)
	p := Parser{Zone: time.FixedZone("", 3600), Order: MonthFirst}
	for _, text := range []string{
		"2026-03-04T13:05:00Z", "2026-03-04 13:05:00.000Z", "2026-03-04T14:05:00+0100", "2026-03-04 15:05:00+02",
		"2026-03-04t13:05z", "2026-03-04 13:05:00 UTC", "2026-03-04 13:05:00 +0000 UTC", " 2026/3/4  14:05 ",
		"03.04.2026 14:05", "3/4/2026 2:05 pm", "3/4/2026, 2:05:00\u202fPM", "04-Mar-2026 14:05:00",
		"March 4, 2026 2:05 PM", "Wed, 04 Mar 2026 13:05:00 GMT", "04/Mar/2026:06:05:00 -0700",
	} {
		for range 2 { // the second time with the remembered layout
			if got, err := p.Instant(text); err != nil || !got.Equal(want) {
				t.Errorf("%q: %v, %v", text, got, err)
			}
		}
	}
}

func TestNothingIsGuessed(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	p := Parser{Zone: berlin}
	for text, want := range map[string]string{
		"2026-07-01 12:00":        "2026-07-01 10:00:00",
		"2026-10-25 01:59":        "2026-10-24 23:59:00",
		"2026-10-25 03:00":        "2026-10-25 02:00:00",
		"2026-10-25 02:30":        "occurs twice",
		"2026-03-29 02:30":        "does not exist",
		"03/04/2026":              "ambiguous",
		"13/04/2026":              "ambiguous",
		"04.03.26":                "four digits",
		"2026-02-30":              "not a date",
		"2026-03-04 13:05:00 EST": "not a date",
		"46085":                   "not a date",
		"":                        "not a date",
	} {
		got, err := p.Instant(text)
		result := got.UTC().String()
		if err != nil {
			result = err.Error()
		}
		if !strings.Contains(result, want) {
			t.Errorf("%q: %s, want %s", text, result, want)
		}
	}
	if _, err := new(Parser).Instant("2026-03-04 13:05"); !errors.Is(err, ErrNoZone) {
		t.Errorf("without a zone: %v", err)
	}
	if _, err := p.Local("2026-03-04 13:05Z"); !strings.Contains(fmt.Sprint(err), "has a zone") {
		t.Errorf("a local time with a zone: %v", err)
	}
}
