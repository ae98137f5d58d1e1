package avro

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/moldau/moldau/streams/serde/registry"
)

// field returns the schema of a record whose one field, f, has the given type.
func field(schema string) string {
	return `{"type":"record","name":"R","namespace":"n","fields":[{"name":"f","type":` + schema + `}]}`
}

func logical(base, name string) string { return `{"type":"` + base + `","logicalType":"` + name + `"}` }

const (
	decimal    = `{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}`
	twoRecords = `[{"type":"record","name":"A","fields":[{"name":"x","type":"int"}]},
		{"type":"record","name":"B","fields":[{"name":"x","type":"int"}]}]`
)

func newCodec(t testing.TB, schema string) registry.JSONCodec {
	t.Helper()
	codec, err := NewJSONCodec(registry.Schema{Text: schema})
	if err != nil {
		t.Fatal(err)
	}
	return codec
}

func fromJSON(codec registry.JSONCodec, s registry.Selector, text string) ([]byte, error) {
	write, err := codec.Writer(s)
	if err != nil {
		return nil, err
	}
	return write([]byte(text))
}

var jsonCases = []struct{ schema, payload, text string }{
	{decimal, "04697f", `270.07`},
	{decimal, "02ff", `-0.01`},
	{decimal, "040080", `1.28`},
	{decimal, "0280", `-1.28`},
	{decimal, "0200", `0.00`},
	{`["null",{"type":"bytes","logicalType":"decimal","precision":24,"scale":16}]`,
		"020e2af76dcde9e000", `1.2094000000000000`},
	{`{"type":"fixed","name":"D","size":4,"logicalType":"decimal","precision":9,"scale":1}`, "fffffffb", `-0.5`},
	{logical("int", "date"), "01", `"1969-12-31"`},
	{logical("int", "date"), "feffffff0f", `2147483647`},
	{logical("int", "time-millis"), "d20f", `"00:00:01.001"`},
	{logical("int", "time-millis"), "01", `-1`},
	{logical("long", "time-micros"), "02", `"00:00:00.000001"`},
	{logical("long", "timestamp-millis"), "01", `"1969-12-31T23:59:59.999Z"`},
	{logical("long", "timestamp-millis"), "feffffffffffffffff01", `9223372036854775807`},
	{logical("long", "timestamp-nanos"), "02", `"1970-01-01T00:00:00.000000001Z"`},
	{logical("long", "timestamp-nanos"), "ffffffffffffffffff01", `"1677-09-21T00:12:43.145224192Z"`},
	{logical("long", "local-timestamp-micros"), "02", `"1970-01-01T00:00:00.000001"`},
	{logical("long", "unknown-millis"), "02", `1`},
	{logical("string", "uuid"), "0278", `"x"`},
	{`{"type":"fixed","name":"U","size":16,"logicalType":"uuid"}`, "000102030405060708090a0b0c0d0e0f",
		`"00010203-0405-0607-0809-0a0b0c0d0e0f"`},
	{`{"type":"fixed","name":"P","size":12,"logicalType":"duration"}`, "0100000002000000bc0b0000", `"P1M2DT3.004S"`},
	{`"bytes"`, "04ff00", `"/wA="`},
	{`"string"`, "0a22c3a93c0a", `"\"é<\n"`},
	{`"float"`, "cdcccc3d", `0.1`},
	{`["null","double"]`, "02000000000000f0ff", `"-Infinity"`},
	{`["string","double"]`, "02000000000000f07f", `{"double":"Infinity"}`},
	{`["int","long"]`, "0202", `{"long":1}`},
	{`["null","string","long"]`, "0402", `1`},
	{`["null",{"type":"map","values":{"type":"map","values":"int"}}]`, "0202066d61700000", `{"map":{"map":{}}}`},
	{twoRecords, "0202", `{"n.B":{"x":1}}`},
	{`["null","R"]`, "0200", `{"f":null}`},
	{`{"type":"array","items":{"type":"enum","name":"E","symbols":["A","B"]}}`, "04020000", `["B","A"]`},
}

func TestJSONBothWays(t *testing.T) {
	for _, c := range jsonCases {
		codec := newCodec(t, field(c.schema))
		payload, _ := hex.DecodeString(c.payload)
		want := `{"f":` + c.text + `}`
		if text, _, err := codec.ToJSON(payload); err != nil || string(text) != want {
			t.Errorf("%s: read %s as %s, %v, want %s", c.schema, c.payload, text, err, want)
		}
		if got, err := fromJSON(codec, registry.Selector{}, want); err != nil || string(got) != string(payload) {
			t.Errorf("%s: wrote %s as %x, %v, want %s", c.schema, want, got, err, c.payload)
		}
	}
}

func TestJSONInput(t *testing.T) {
	const defaults = `{"type":"record","name":"D","fields":[{"name":"a","type":["null","int"],"default":null},
		{"name":"b","type":` + decimal + `,"default":"\u00ff"},{"name":"c","type":"float","default":1},
		{"name":"d","type":{"type":"array","items":"long"},"default":[1]}]}`
	for _, c := range []struct {
		schema, text string
		isAvroJSON   bool
		want         string // the payload, or a part of the error
	}{
		{`"long"`, `3.00`, false, "06"},
		{`"long"`, `3.01`, false, "not a valid long"},
		{`["long","float"]`, `1.0`, false, "020000803f"},
		{`"string"`, "\"M\xfcller\"", false, "not valid UTF-8"},
		{logical("long", "timestamp-millis"), `"1970-01-01 00:00:00.001Z"`, false, "02"},
		{logical("long", "timestamp-millis"), `"2010-12-01 08:26:00"`, false, "needs a zone"},
		{decimal, `"5.0000"`, false, "0401f4"},
		{decimal, `"12"`, true, "if these bytes are meant, their value 125.94"},
		{decimal, `125.94`, true, "043132"},
		{decimal, `"1e"`, true, "043165"},
		{decimal, `"270.07"`, true, "looks like a number"},
		{decimal, `"-1e2"`, true, "looks like a number"},
		{`["null",` + decimal + `]`, `{"bytes":"9.5"}`, true, "looks like a number"},
		{`{"type":"fixed","name":"F","size":12,"logicalType":"duration"}`, `"P1M2DT3.000S"`, true, "looks like a duration"},
		{decimal, `""`, true, "do not fit decimal(9,2)"},
		{decimal, `270.07`, true, "04697f"},
		{decimal, `";\u009a\u00c9\u00ff"`, true, "083b9ac9ff"},
		{decimal, `";\u009a\u00ca\u0000"`, true, "do not fit decimal(9,2)"},
		{twoRecords, `{"B":{"x":1}}`, false, "0202"},
		{decimal, `1.005`, false, "does not fit decimal(9,2)"},
		{decimal, `10000000`, false, "does not fit decimal(9,2)"},
		{decimal, `1e999999`, false, "not a valid decimal"},
		{decimal, `"1/4"`, false, "not a valid decimal"},
		{`"bytes"`, `"\u00ff"`, true, "02ff"},
		{`["null","string"]`, `"x"`, false, "020278"},
		{`["null","string"]`, `{"string":"x"}`, true, "020278"},
		{`["int","long"]`, `4294967296`, false, "028080808020"},
		{`"int"`, `4294967296`, false, "field .f: 4294967296 is not a valid int"},
		{`"long"`, `1.5`, false, "not a valid long"},
		{`"float"`, `1e39`, false, "not a valid float"},
		{logical("long", "timestamp-millis"), `"1970-01-01T01:00:01+01:00"`, false, "d00f"},
		{logical("long", "timestamp-millis"), `1000`, false, "d00f"},
		{logical("long", "timestamp-millis"), `"1970-01-01T00:00:00.0001Z"`, false, "not a valid timestamp-millis"},
		{logical("long", "timestamp-nanos"), `"2300-01-01T00:00:00Z"`, false, "not a valid timestamp-nanos"},
		{defaults, `{}`, false, "0002ff0000803f020200"},
		{defaults, `{"typo":1}`, false, `n.D has no field "typo"`},
		{defaults, `{"d":[1,"x"]}`, false, "field .f.d[1]: expected long, got a string"},
		{twoRecords, `{}`, false, "field .f.x: it is missing"},
	} {
		selector := registry.Selector{AvroJSON: c.isAvroJSON}
		got, err := fromJSON(newCodec(t, field(c.schema)), selector, `{"f":`+c.text+`}`)
		if hex.EncodeToString(got) != c.want && !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: wrote %s as %x, %v, want %s", c.schema, c.text, got, err, c.want)
		}
	}
}

func TestJSONWithReferences(t *testing.T) {
	money := registry.Schema{Text: `{"type":"record","name":"m.Money","fields":[{"name":"v","type":` + decimal + `}]}`}
	codec, err := NewJSONCodec(registry.Schema{
		Text:       `{"type":"record","name":"R","fields":[{"name":"a","type":"m.Money"},{"name":"b","type":"m.Money"}]}`,
		References: []registry.Reference{{Name: "m.Money", Schema: money}},
	})
	if err != nil {
		t.Fatal(err)
	}
	if text, _, err := codec.ToJSON([]byte{2, 1, 2, 2}); err != nil || string(text) != `{"a":{"v":0.01},"b":{"v":0.02}}` {
		t.Errorf("got %s, %v", text, err)
	}
}

func TestJSONIsBounded(t *testing.T) {
	for _, c := range []struct{ schema, payload, want string }{
		{`{"type":"array","items":"null"}`, "feffffffffffffff7f00", "bytes as JSON"},
		{`["null","R"]`, strings.Repeat("02", 5000), "nested"},
		{`"string"`, "feffffffff7f", "truncated"},
		{`"int"`, "0202", "bytes follow"},
	} {
		payload, _ := hex.DecodeString(c.payload)
		if _, _, err := newCodec(t, field(c.schema)).ToJSON(payload); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: error %v, want %q", c.schema, err, c.want)
		}
	}
	// Each level has two branches that fail only at the innermost value.
	codec := newCodec(t, field(`["R",{"type":"record","name":"S","fields":[{"name":"f","type":["R","S"]}]}]`))
	_, err := fromJSON(codec, registry.Selector{}, strings.Repeat(`{"f":`, 100)+"1"+strings.Repeat("}", 100))
	if !strings.Contains(fmt.Sprint(err), "ambiguous") {
		t.Errorf("an exponential search ended with %v", err)
	}
}

// FuzzJSON checks that whatever is read is valid JSON, which can be written and read again.
func FuzzJSON(f *testing.F) {
	var codecs []registry.JSONCodec
	for i, c := range jsonCases {
		codecs = append(codecs, newCodec(f, field(c.schema)))
		payload, _ := hex.DecodeString(c.payload)
		f.Add(uint8(i), payload)
	}
	f.Fuzz(func(t *testing.T, index uint8, payload []byte) {
		codec := codecs[int(index)%len(codecs)]
		_, _ = fromJSON(codec, registry.Selector{}, string(payload)) // it must not panic
		text, _, err := codec.ToJSON(payload)
		if err != nil {
			return
		}
		if !json.Valid(text) {
			t.Fatalf("%x is read as %q", payload, text)
		}
		written, err := fromJSON(codec, registry.Selector{}, string(text))
		if err != nil && !strings.Contains(err.Error(), "decimal") { // stored data can exceed its precision
			t.Fatalf("%s cannot be written: %v", text, err)
		}
		if _, _, readErr := codec.ToJSON(written); err == nil && readErr != nil {
			t.Fatalf("%s is written as %x: %v", text, written, readErr)
		}
	})
}
