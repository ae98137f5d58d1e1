package deepcopy

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func winterIn(t testing.TB, name string) time.Time {
	location, err := time.LoadLocation(name)
	if err != nil {
		t.Fatal(err)
	}
	return time.Date(2024, time.February, 1, 12, 0, 0, 0, time.UTC).In(location)
}

func describeJSON[T any](t testing.TB, original T) (decoded T, description []byte) {
	encoded, _ := json.Marshal(original)
	if err := json.Unmarshal(encoded, &decoded); err != nil {
		t.Fatal(err)
	}
	description, err := NewLocations[T]().Describe(nil, original, decoded)
	if err != nil {
		t.Fatal(err)
	}
	return decoded, description
}

func inSummer(at time.Time) string { return fmt.Sprint(at.AddDate(0, 6, 0), at.Location()) }

func TestLocationsAreRestored(t *testing.T) {
	t.Parallel()
	type event struct {
		Pointer *time.Time
		List    []time.Time
		ByHost  map[netip.Addr]time.Time
		ByTime  map[time.Time]int
	}
	utc := winterIn(t, "UTC")
	host := netip.IPv6Loopback()
	summarize := func(e event) (all []string) {
		for at := range e.ByTime {
			all = append(all, inSummer(at))
		}
		for _, at := range append(e.List, *e.Pointer, e.ByHost[host], e.ByHost[host.Next()]) {
			all = append(all, inSummer(at))
		}
		return all
	}
	for _, at := range []time.Time{
		utc,
		utc.Local(),
		utc.In(time.FixedZone("CET", 3600)), // the database has other rules for this name
		utc.In(time.FixedZone("", 19_800)),
		winterIn(t, "Europe/London"), // it has the same encoding as utc
		winterIn(t, "Australia/Sydney"),
		winterIn(t, "Etc/GMT+5"),
	} {
		original := event{
			Pointer: &at,
			List:    []time.Time{utc, at, {}},
			ByHost:  map[netip.Addr]time.Time{host: at, host.Next(): utc},
			ByTime:  map[time.Time]int{at: 1},
		}
		decoded, description := describeJSON(t, original)
		err := NewLocations[event]().Restore(&decoded, description)
		if err != nil || !slices.Equal(summarize(decoded), summarize(original)) {
			t.Errorf("got %q, want %q; error %v", summarize(decoded), summarize(original), err)
		}
		if isUTC := at.Location() == time.UTC; isUTC != (len(description) == 0) {
			t.Errorf("%v has a description of %d bytes", at, len(description))
		}
	}
}

func TestHiddenLocationIsRestored(t *testing.T) {
	t.Parallel()
	type date time.Time
	type cycle struct {
		next *cycle
		at   any
	}
	hide := func(at time.Time) *cycle {
		c := &cycle{at: date(at)}
		c.next = c
		return c
	}
	at := winterIn(t, "Europe/London")
	decoded := hide(at.UTC())
	description, _ := NewLocations[*cycle]().Describe(nil, hide(at), decoded)
	err := NewLocations[*cycle]().Restore(&decoded, description)
	if got := inSummer(time.Time(decoded.at.(date))); err != nil || got != inSummer(at) {
		t.Errorf("got %s, want %s; error %v", got, inSummer(at), err)
	}
}

func TestLocationThatReaderCannotRestore(t *testing.T) {
	t.Parallel()
	decoded, description := describeJSON(t, winterIn(t, "Europe/Paris"))
	_, ofField := describeJSON(t, struct{ At time.Time }{winterIn(t, "Europe/Paris")})
	rename := func(to string) []byte { return bytes.ReplaceAll(description, []byte("Europe/Paris"), []byte(to)) }
	for want, description := range map[string][]byte{
		"time/tzdata": rename("Europe/Other"),
		"same TZ":     rename("Africa/Lagos"), // it differs only in summer
		"truncated":   description[:len(description)-1],
		"renamed":     ofField,
	} {
		if err := NewLocations[time.Time]().Restore(&decoded, description); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got the error %v, want %q", err, want)
		}
	}
}

func TestLocationThatWriterCannotDescribe(t *testing.T) {
	t.Parallel()
	// This file has a single zone, CET, with an offset of one hour.
	data := "TZif" + strings.Repeat("\x00", 35) + "\x01\x00\x00\x00\x04\x00\x00\x0e\x10\x00\x00CET\x00"
	for name, want := range map[string]string{"Office": "unknown time zone", "Europe/Berlin": "differs"} {
		location, err := time.LoadLocationFromTZData(name, []byte(data))
		if err != nil {
			t.Fatal(err)
		}
		at := winterIn(t, "UTC").In(location)
		if _, err := NewLocations[time.Time]().Describe(nil, at, at); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got the error %v, want %q", err, want)
		}
	}
}

type timesByName map[string][]struct{ At time.Time }

// A later version reads the descriptions that this one has left in a topic.
func TestDescriptionKeepsItsFormat(t *testing.T) {
	t.Parallel()
	const want = "0a57ee76e1be0ef00000000e1000000e1000001c200000000c4575726f70652f5061726973"
	_, description := describeJSON(t, timesByName{"a": {{winterIn(t, "Europe/Paris")}}})
	if got := hex.EncodeToString(description); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func BenchmarkLocations(b *testing.B) {
	type payment struct {
		ID, Payer, Payee string
		At               time.Time
		Tags             []string
	}
	for _, name := range []string{"UTC", "Europe/Paris"} {
		b.Run(name, func(b *testing.B) {
			original := payment{At: winterIn(b, name)}
			decoded, description := describeJSON(b, original)
			locations := NewLocations[payment]()
			for b.Loop() {
				description, _ = locations.Describe(description[:0], original, decoded)
				if len(description) > 0 {
					locations.Restore(new(decoded), description)
				}
			}
		})
	}
}

func FuzzRestoreLocations(f *testing.F) {
	_, description := describeJSON(f, winterIn(f, "Europe/Paris"))
	f.Add(description)
	f.Fuzz(func(t *testing.T, description []byte) {
		at := winterIn(t, "UTC")
		NewLocations[time.Time]().Restore(&at, description)
		if !at.Equal(winterIn(t, "UTC")) {
			t.Errorf("the instant changes to %v", at)
		}
	})
}

func TestOffsetWithSecondsSurvivesJSON(t *testing.T) {
	for _, name := range []string{"Europe/Berlin", "America/New_York", "Africa/Monrovia"} {
		location, err := time.LoadLocation(name)
		if err != nil {
			t.Fatal(err)
		}
		original := time.Time{}.In(location)
		var decoded time.Time
		if err := decoded.UnmarshalText([]byte(original.Format(time.RFC3339Nano))); err != nil {
			t.Fatal(err)
		}
		if change := FindChange(original, decoded); change != "" {
			t.Errorf("%s: %s", name, change)
		}
		locations := NewLocations[time.Time]()
		description, err := locations.Describe(nil, original, decoded)
		if err == nil {
			err = locations.Restore(&decoded, description)
		}
		if err != nil || decoded.String() != original.String() {
			t.Errorf("restored %v as %v: %v", original, decoded, err)
		}
	}
}
