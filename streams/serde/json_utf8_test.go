package serde

import (
	"encoding/hex"
	"encoding/json"
	"testing"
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
		isRejected bool
	}{
		"string":        {row: row{Content: "a\xff"}, isRejected: true},
		"item":          {row: row{Content: []*string{nil, new("\xc3")}}, isRejected: true},
		"map key":       {row: row{Content: map[string]int{"\xff": 1}}, isRejected: true},
		"marshaler":     {row: row{Content: wrappedText{"\xff"}}, isRejected: true},
		"beside an ID":  {row: row{Content: "\xff", ID: "\xff"}, isRejected: true},
		"valid":         {row: row{Content: "\ufffd \\ufffd"}},
		"raw":           {row: row{Content: json.RawMessage(`"\ufffd"`)}},
		"restored":      {row: row{Content: "\ufffd", ID: "\xff"}},
		"omitted":       {row: row{Content: "\ufffd", Omitted: "\xff", parent: &row{Content: "\xff"}}},
		"omitted cycle": {row: *cyclic},
	} {
		for _, usage := range []Usage{External, Repartition, Store, Transient} {
			_, err := Bind(JSON[row](), Context{Usage: usage}).Append(nil, c.row)
			wantsError := c.isRejected && usage != External
			if wantsError != (err != nil) {
				t.Errorf("%s, usage %d: Append returned %v", name, usage, err)
			}
		}
	}
}
