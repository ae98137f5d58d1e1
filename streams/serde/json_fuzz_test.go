package serde_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams/serde"
)

// fuzzedRecord has the kinds of fields that applications use. The names are short, so that the fuzzer
// finds them.
type fuzzedRecord struct {
	fuzzedHeader
	*FuzzedTrailer
	A       any                `json:"a"`
	B       bool               `json:"b,omitempty"`
	C       []byte             `json:"c"`
	D       time.Time          `json:"d,omitzero"`
	E       [2]int16           `json:"e"`
	F       float64            `json:"f"`
	G       *big.Int           `json:"g"`
	I       int64              `json:"i"`
	J       json.Number        `json:"j,omitempty"`
	K       map[int32]string   `json:"k"`
	L       []fuzzedRecord     `json:"l,omitempty"`
	M       map[string]*uint64 `json:"m"`
	N       *fuzzedRecord      `json:"n,omitempty"`
	O       netip.Addr         `json:"o"`
	P       map[netip.Addr]int `json:"p"`
	R       json.RawMessage    `json:"r,omitempty"`
	S       string             `json:"s"`
	U       uint8              `json:"u"`
	Omitted int                `json:"-"`
	OrderID string
}

type fuzzedHeader struct {
	H []string
	S int `json:"s"` // fuzzedRecord.S hides it
}

// FuzzedTrailer is exported, because JSON cannot set an embedded pointer otherwise.
type FuzzedTrailer struct{ T *string }

type quotedFields struct {
	B bool    `json:"b,string"`
	F float64 `json:"f,string"`
	I int64   `json:"i,string"`
	S string  `json:"s,string"`
	U *uint8  `json:"u,string"`
}

// FuzzJSON checks that the serde has the values, the errors and the output of encoding/json.
func FuzzJSON(f *testing.F) {
	for _, seed := range []string{
		`{"a":[1,"x",{"y":null}],"b":true,"c":"AQID","d":"2026-03-01T12:00:00.5+01:00","e":[1,2,3],"f":-1.5e-7}`,
		`{"g":123456789012345678901234567890,"h":["<&>"],"i":-9223372036854775808,"j":1e400,"k":{"-1":"x","2":""}}`,
		`{"l":[{"i":1},{"s":"x"}],"l":[{"u":2}],"m":{"b":18446744073709551615,"a":null},"n":{"n":{"t":"x"}}}`,
		`{"o":"::1","p":{"10.0.0.1":1},"r": [1, {"a" : 2}],"s":"\u00e9\ud83d\ude00\ud800\u2028\n\/","ORDERid":"x"}`,
		`{"b":"true","f":"1.5","i":"12","s":"\"x\"","u":"null"}`, `{"i":"+1"}`, `{"f":"NaN"}`,
		`{"f":7.038531e-26}`, `{"f":3.4028235e38}`, `{"f":1e999}`, `{"f":-0}`, `{"u":256}`, `{"i":1.0}`, `{"i":1e2}`,
		`{"i":9223372036854775808}`, `{"s":1}`, `{"\u0069":1,"I":2}`, "{\"s\":\"\xff\"}", `null`, `"x"`, `12`,
		// These are malformed, some only in a field that is skipped.
		``, `{`, `{"i":1,}`, `{"i":01}`, `{"i":1}x`, `{}{}`, "{}\x00", `{"z":[1,,2]}`, `{"z":tru}`, `{"z":"\q"}`,
		`{"z":1.}`, `{"z":{"a"}}`, "{\"s\":\"\n\"}", "\ufeff{}", `{"z":` + strings.Repeat("[", 20_000),
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		compareDecoding[fuzzedRecord](t, text)
		compareDecoding[*fuzzedRecord](t, text)
		compareDecoding[quotedFields](t, text)
		compareDecoding[struct{ F *float32 }](t, text)
		compareDecoding[struct{}](t, text)
		compareDecoding[any](t, text)
		compareDecoding[int](t, text)
		compareEncoding(t, map[string]string{string(text): string(text), "a": ""})
	})
}

func compareDecoding[T any](t *testing.T, text []byte) {
	t.Helper()
	var want T
	wantErr := json.Unmarshal(text, &want)
	reused := bytes.Clone(text)
	got, err := serde.JSON[T]().Decode(reused)
	clear(reused) // the value must not alias it
	if fmt.Sprintf("%T %[1]v", err) != fmt.Sprintf("%T %[1]v", wantErr) {
		t.Fatalf("%q as %T: got the error %v, want %v", text, want, err, wantErr)
	}
	if err != nil {
		return
	}
	if quoted, ok := any(got).(quotedFields); ok && math.IsNaN(quoted.F) && math.IsNaN(any(want).(quotedFields).F) {
		return // NaN equals nothing, and has no encoding
	}
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%q: got %#v, want %#v", text, got, want)
	}
	compareEncoding(t, got)
}

func compareEncoding[T any](t *testing.T, v T) {
	t.Helper()
	want := bytes.NewBufferString("prefix")
	standard := json.NewEncoder(want)
	standard.SetEscapeHTML(false)
	wantErr := standard.Encode(v)
	got, err := serde.JSON[T]().Append([]byte("prefix"), v)
	if fmt.Sprint(err) != fmt.Sprint(wantErr) {
		t.Fatalf("%#v: got the error %v, want %v", v, err, wantErr)
	}
	if err == nil && string(got)+"\n" != want.String() {
		t.Fatalf("got %q, want %q", got, want)
	}
}
