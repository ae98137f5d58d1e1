package serde

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"
)

// binaryID is a string whose marshaler keeps any bytes.
type binaryID string

func (id binaryID) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, []byte(id)), nil }

func (id *binaryID) UnmarshalText(text []byte) error {
	b, err := hex.DecodeString(string(text))
	*id = binaryID(b)
	return err
}

type wrappedText struct{ text string }

func (w wrappedText) MarshalJSON() ([]byte, error) { return json.Marshal(w.text) }

func (w *wrappedText) UnmarshalJSON(b []byte) error { return json.Unmarshal(b, &w.text) }

type upperText string

func (u upperText) MarshalText() ([]byte, error) { return []byte(strings.ToUpper(string(u))), nil }

func TestJSONWithInvalidUTF8(t *testing.T) {
	t.Parallel()
	type row struct {
		Content any
		ID      binaryID
		Omitted string `json:"-"`
		parent  *row
	}
	cyclic := &row{Content: "\ufffd"}
	cyclic.parent = cyclic
	for name, c := range map[string]struct {
		row        row
		isEscaped  bool
		isRejected bool
	}{
		"string":        {row: row{Content: "a\xff"}, isEscaped: true},
		"item":          {row: row{Content: []*string{nil, new("\xc3")}}, isEscaped: true},
		"map key":       {row: row{Content: map[string]int{"\xff": 1}}, isEscaped: true},
		"marshaler":     {row: row{Content: wrappedText{"\xff"}}, isEscaped: true},
		"lossy":         {row: row{Content: upperText("a\xff")}, isRejected: true},
		"beside an ID":  {row: row{Content: "\xff", ID: "\xff"}, isEscaped: true},
		"valid":         {row: row{Content: "\ufffd \\ufffd"}},
		"raw":           {row: row{Content: json.RawMessage(`"\ufffd"`)}},
		"restored":      {row: row{Content: "\ufffd", ID: "\xff"}},
		"omitted":       {row: row{Content: "\ufffd", Omitted: "\xff", parent: &row{Content: "\xff"}}},
		"omitted cycle": {row: *cyclic},
	} {
		for _, usage := range []Usage{External, Repartition, Store, Transient} {
			got, err := Bind(JSON[row](), Context{Usage: usage}).Append(nil, c.row)
			wantsError := c.isRejected && usage != External
			if wantsError != (err != nil) {
				t.Errorf("%s, usage %d: Append returned %v", name, usage, err)
			}
			plain, _ := JSON[row]().Append(nil, c.row)
			wantsPlain := !c.isEscaped || usage == External
			if err == nil && wantsPlain != bytes.Equal(got, plain) {
				t.Errorf("%s, usage %d: Append wrote %q", name, usage, got)
			}
		}
	}
}

func TestEscapedJSONFormat(t *testing.T) {
	t.Parallel()
	const want = "\"a\ufffdff\ufffdef\ufffdbf\ufffdbd\"\t \r\t"
	got, err := Bind(JSON[string](), Context{Usage: Store}).Append(nil, "a\xff\ufffd")
	if err != nil || string(got) != want {
		t.Errorf("Append returned %q, %v, want %q", got, err, want)
	}
}

func FuzzInternalJSONKeepsStrings(f *testing.F) {
	type embedded struct{ Pair [2]string }
	type row struct {
		embedded
		Items   []*string
		Members map[string]any
		Wrapped wrappedText
		ID      binaryID
		Time    time.Time
	}
	newRow := func(a, b string) row {
		return row{
			embedded: embedded{[2]string{a, b}},
			Items:    []*string{&a, nil},
			Members:  map[string]any{a: b, b: []any{a, nil}},
			Wrapped:  wrappedText{a},
			ID:       binaryID(b),
		}
	}
	f.Add("\xff", "\xfe")
	f.Add("\xff", "\ufffdff")
	f.Add("\ufffd", "\ufffdff")
	f.Add("é\xef\xbf", `{"ID":"efbfbd"}`+"\t \r\t")
	s := Bind(JSON[row](), Context{Usage: Store})
	f.Fuzz(func(t *testing.T, a, b string) {
		_, _ = s.Decode([]byte(b)) // must not panic
		v := newRow(a, b)
		encoded, err := s.Append([]byte("x"), v)
		if err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(v, newRow(a, b)) {
			t.Errorf("Append changed its argument to %#v", v)
		}
		if got, err := s.Decode(encoded[1:]); err != nil || !reflect.DeepEqual(got, v) {
			t.Errorf("decoded %#v, %v, want %#v", got, err, v)
		}
	})
}

// byteText has no string that could be escaped.
type byteText []byte

func (b byteText) MarshalText() ([]byte, error) { return b, nil }

func (b *byteText) UnmarshalText(text []byte) error {
	*b = bytes.Clone(text)
	return nil
}

func TestJSONKeyThatLosesBytesInItsMarshaler(t *testing.T) {
	t.Parallel()
	s := Bind(JSON[byteText](), Context{Usage: Store, Key: true})
	for key, isRejected := range map[string]bool{"\xff": true, "\\ufffd\xfe": true, "\ufffd": false, `\ufffd`: false} {
		if got, err := s.Append(nil, byteText(key)); isRejected != (err != nil) {
			t.Errorf("Append(%q) returned %q, %v", key, got, err)
		}
	}
}
