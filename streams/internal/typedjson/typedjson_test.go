package typedjson

import (
	"bytes"
	"encoding/json"
	"math"
	"math/big"
	"reflect"
	"testing"
	"time"
)

type (
	status string
	notes  struct{ Note any }
	order  struct {
		notes
		Status status
		Extra  *[1]any `json:",omitempty"`
		Secret any     `json:"-"`
	}
	redacted struct{ Secret any }
)

func (redacted) MarshalText() ([]byte, error) { return []byte("hidden"), nil }

func newSerde() Serde[any] {
	return Serde[any]{NewTypes([]reflect.Type{reflect.TypeFor[order](), reflect.TypeFor[redacted]()})}
}

func examples() []any {
	return []any{
		nil, true, "a\n\tb", 1.5, 0, float32(0.1), uint64(math.MaxUint64), json.Number("1.0"), big.NewInt(7),
		time.Unix(1, 2).UTC(), time.Second, []byte("a"), []any{1.0}, []any{}, []any(nil), (*int)(nil),
		map[string]any(nil), map[string]any{"a": map[string]any{"b": int8(1), "c": nil}},
		map[status][]*int{"a": {new(1)}}, []map[int]any{{1: status("a")}},
		json.RawMessage(`{"a": "<b>"}`), []json.RawMessage{nil, {}, []byte(" null")},
		"\xff", map[string]any{"\xff": status("\xfe"), "\xfe": "\ufffdff"},
		&order{notes: notes{Note: 1}, Extra: &[1]any{order{Status: "new"}}},
	}
}

func TestRoundTrip(t *testing.T) {
	s := newSerde()
	for i, v := range examples() {
		encoded, err := s.Append(nil, v)
		if err != nil {
			t.Fatalf("%#v: %v", v, err)
		}
		want := examples()[i]
		if !reflect.DeepEqual(v, want) {
			t.Errorf("Append changes %#v to %#v", want, v)
		}
		if got, err := s.Decode(encoded); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %#v and error %v, want %#v", encoded, got, err, want)
		}
	}
}

func TestHiddenDataIsNotWritten(t *testing.T) {
	encoded, err := newSerde().Append(nil, []any{order{Secret: 4711}, &redacted{Secret: 4711}})
	if err != nil || bytes.Contains(encoded, []byte("4711")) {
		t.Errorf("got %q and error %v", encoded, err)
	}
}

func TestUnsupportedValues(t *testing.T) {
	type status int // has the name of a known type
	cycle := make(map[string]any)
	cycle["self"] = cycle
	for i, v := range []any{status(1), struct{ N int }{}, cycle, math.NaN()} {
		if _, err := newSerde().Append(nil, v); err == nil {
			t.Errorf("value %d is encoded", i)
		}
	}
}

func FuzzDecode(f *testing.F) {
	s := newSerde()
	for _, v := range examples() {
		encoded, _ := s.Append(nil, v)
		f.Add(encoded)
	}
	f.Add([]byte("[1]\n[]interface {}\t[[1],[1]]"))
	f.Add([]byte("[1]\ninterface {}\tnull"))
	f.Fuzz(func(_ *testing.T, b []byte) { _, _ = s.Decode(b) })
}
