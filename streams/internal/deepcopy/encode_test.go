package deepcopy

import (
	"math"
	"math/big"
	"net/netip"
	"reflect"
	"sync"
	"testing"
	"time"
	_ "time/tzdata"
)

func throughBytes[To, From any](t *testing.T, v From) (To, error) {
	t.Helper()
	if !CanEncode[From]() {
		t.Fatalf("%T cannot be encoded", v)
	}
	encoded, err := Append(nil, v)
	if err != nil {
		t.Fatal(err)
	}
	return Decode[To](encoded)
}

type encodedPart struct {
	text  string
	parts []encodedPart
}

type encodedDate time.Time

type encodedValue struct {
	encodedPart
	Text         string `json:"renamed"`
	Bytes, Empty []byte
	ID           [2]byte
	lowest       int64
	highest      uint64
	Ratio        float32
	Infinity     float64
	Yes          bool
	Amount       big.Int
	ToNil        *[]int
	Absent       *int
	ByPoint      map[struct{ x, y int }][1]encodedPart
	At           *encodedDate
}

func newEncodedValue() encodedValue {
	at := encodedDate(time.Unix(1_700_000_000, 5).UTC())
	return encodedValue{
		encodedPart: encodedPart{text: "\xff", parts: []encodedPart{{parts: []encodedPart{}}}},
		Text:        "é",
		Bytes:       []byte{0, 255},
		Empty:       []byte{},
		ID:          [2]byte{1, 2},
		lowest:      math.MinInt64,
		highest:     math.MaxUint64,
		Ratio:       0.1,
		Infinity:    math.Inf(-1),
		Yes:         true,
		Amount:      *big.NewInt(-7),
		ToNil:       new([]int),
		ByPoint:     map[struct{ x, y int }][1]encodedPart{{x: 1, y: 2}: {{text: "a"}}},
		At:          &at,
	}
}

// storedValue is the encoding of newEncodedValue, which later versions must still decode.
const storedValue = `{"Absent":null,"Amount":{"abs":[7],"neg":true},` +
	`"At":{"Location":"UTC","Nanoseconds":5,"Offset":0,"Seconds":1700000000,"Zone":"UTC"},` +
	`"ByPoint":[{"x":1,"y":2},[{"parts":null,"text":"a"}]],"Bytes":"AP8=","Empty":"","ID":[1,2],` +
	`"Infinity":"-Inf","Ratio":0.1,"Text":"é","ToNil":[null],"Yes":true,` +
	`"encodedPart":{"parts":[{"parts":[],"text":""}],"text":["/w=="]},` +
	`"highest":18446744073709551615,"lowest":-9223372036854775808}`

func TestEncodingKeepsValues(t *testing.T) {
	t.Parallel()
	for _, want := range []encodedValue{{}, newEncodedValue()} {
		if got, err := throughBytes[encodedValue](t, want); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v; error %v", got, want, err)
		}
	}
	if got, err := Append(nil, newEncodedValue()); err != nil || string(got) != storedValue {
		t.Errorf("got the encoding %s, error %v", got, err)
	}
	if got, err := throughBytes[float64](t, math.NaN()); err != nil || !math.IsNaN(got) {
		t.Errorf("NaN becomes %v, error %v", got, err)
	}
}

func TestEncodingKeepsLocations(t *testing.T) {
	t.Parallel()
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	winter := time.Date(2026, time.January, 5, 12, 0, 0, 1, time.UTC)
	for _, want := range []time.Time{
		{},
		winter,
		winter.Local(),
		winter.In(berlin),
		winter.In(time.FixedZone("CET", 3600)), // a location with that name has summer time
		winter.In(time.FixedZone("", -30)),
		winter.AddDate(20_000, 0, 0),
	} {
		got, err := throughBytes[time.Time](t, want)
		inSummer := func(at time.Time) string { return at.AddDate(0, 6, 0).String() }
		if err != nil || !reflect.DeepEqual(got, want) || inSummer(got) != inSummer(want) {
			t.Errorf("got %#v, want %#v; error %v", got, want, err)
		}
	}
	for location, want := range map[string]string{"Asia/Tokyo": "Asia/Tokyo", "Asia/Dubai": "JST", "Nowhere": "JST"} {
		got := encodedTime{Seconds: winter.Unix(), Location: location, Zone: "JST", Offset: 9 * 3600}.decode()
		if got.Location().String() != want || got.Hour() != 21 {
			t.Errorf("a time that another process has encoded in %s becomes %#v", location, got)
		}
	}
}

func TestDecodeChangedType(t *testing.T) {
	t.Parallel()
	type before struct{ A, B int }
	v := before{A: 1, B: 300}
	if got, err := throughBytes[struct{ C, B, A int }](t, v); err != nil || got.A != 1 || got.B != 300 {
		t.Errorf("with another field, got %v, error %v", got, err)
	}
	if got, err := throughBytes[struct{ B int }](t, v); err != nil || got.B != 300 {
		t.Errorf("without a field, got %v, error %v", got, err)
	}
	if _, err := throughBytes[struct{ A, C int }](t, v); err == nil {
		t.Error("a renamed field is accepted")
	}
	if _, err := throughBytes[struct{ A, B int8 }](t, v); err == nil {
		t.Error("a field that is too small is accepted")
	}
	if _, err := throughBytes[struct{ A, B string }](t, v); err == nil {
		t.Error("a field of another kind is accepted")
	}
}

func TestCannotEncode(t *testing.T) {
	t.Parallel()
	type list struct{ Next *list }
	type secret struct {
		Password string `json:"-"`
	}
	for name, canEncode := range map[string]bool{
		"an interface":       CanEncode[map[string]any](),
		"a function":         CanEncode[struct{ F func() }](),
		"a cycle":            CanEncode[list](),
		"a field tagged -":   CanEncode[[]secret](),
		"a lock":             CanEncode[*sync.Mutex](),
		"a unique handle":    CanEncode[netip.Addr](),
		"a pointer as a key": CanEncode[map[*int]int](),
		"a time as a key":    CanEncode[map[time.Time]int](),
	} {
		if canEncode {
			t.Errorf("a type with %s is accepted", name)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte(storedValue))
	f.Fuzz(func(t *testing.T, b []byte) {
		if v, err := Decode[encodedValue](b); err == nil {
			if _, err := throughBytes[encodedValue](t, v); err != nil {
				t.Error(err)
			}
		}
	})
}
