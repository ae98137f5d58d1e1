package source

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgtype"
)

func TestValues(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		base                 uint32
		isArray              bool
		text, json, debezium string
	}{
		{pgtype.TextOID, false, "a\"\\\n\x01é", `"a\"\\\n\u0001é"`, `"a\"\\\n\u0001é"`},
		{pgtype.NumericOID, false, "1.10", `1.10`, `"1.10"`},
		{pgtype.NumericOID, false, "NaN", `"NaN"`, `"NAN"`},
		{pgtype.ByteaOID, false, `\x00ff`, `"\\x00ff"`, `"AP8="`},
		{pgtype.DateOID, false, "1969-12-31", `"1969-12-31"`, `-1`},
		{pgtype.TimestampOID, false, "1970-01-01 00:00:01.5", `"1970-01-01T00:00:01.5"`, `1500000`},
		{pgtype.TimestampOID, false, "0001-01-01 00:00:00 BC", `"0001-01-01 00:00:00 BC"`, `-62167219200000000`},
		{
			pgtype.TimestamptzOID, false, "2026-01-02 03:04:05+00",
			`"2026-01-02T03:04:05Z"`, `"2026-01-02T03:04:05.000000Z"`,
		},
		{pgtype.TimetzOID, false, "01:00:00.5+05:30", `"01:00:00.5+05:30"`, `"19:30:00.5Z"`},
		{pgtype.IntervalOID, false, "P1MT2.5S", `"P1MT2.5S"`, `"P0Y1M0DT0H0M2.5S"`},
		{pgtype.TextOID, true, `{{NULL,"NULL"},{"\"},"}}`, `[[null,"NULL"],["\"},"]]`, `[[null,"NULL"],["\"},"]]`},
		{pgtype.Int4OID, true, `[0:1]={1,2}`, `"[0:1]={1,2}"`, `"[0:1]={1,2}"`},
	} {
		col := column{Base: c.base, IsArray: c.isArray}
		if got := jsonAppender(col)(nil, []byte(c.text)); string(got) != c.json {
			t.Errorf("%s as JSON: got %s, want %s", c.text, got, c.json)
		}
		if got := debeziumAppender(col)(nil, []byte(c.text)); string(got) != c.debezium {
			t.Errorf("%s in the envelope: got %s, want %s", c.text, got, c.debezium)
		}
	}
}

func TestRowsDoNotAllocate(t *testing.T) {
	columns := []column{
		{Number: 1, Name: "id", Base: pgtype.Int8OID},
		{Number: 2, Name: "at", Base: pgtype.TimestamptzOID},
		{Number: 3, Name: "tags", Base: pgtype.TextOID, IsArray: true},
	}
	message := []byte("\x00\x03t\x00\x00\x00\x017t\x00\x00\x00\x162026-01-02 03:04:05+00t\x00\x00\x00\x07{\"a b\"}")
	all, isKept := []int{0, 1, 2}, []bool{true, true, true}
	for name, appendRow := range map[Encoding]func([]byte, row) []byte{
		JSON:     jsonObject(columns, all, jsonAppender),
		Debezium: jsonObject(columns, all, debeziumAppender),
		Avro:     avroRecord{columns: columns, indexes: all}.appender(1),
	} {
		var values row
		var buffer []byte
		allocations := testing.AllocsPerRun(10, func() {
			values, _ = (&cursor{rest: message}).tuple(values[:0], isKept, nil)
			buffer = appendRow(buffer[:0], values)
		})
		if allocations > 0 {
			t.Errorf("%s: %v allocations per row", name, allocations)
		}
	}
}

// enumInEverything has the enum 1 with the label x, which transaction 5 has added, and a type around it of each kind.
func enumInEverything() *column {
	return &column{
		EnumValues: map[string]enumValue{"9": {Type: 1, Label: "x", LabeledBy: 5}},
		Types: map[uint32]containedType{
			1: {Kind: kindEnum},
			2: {Kind: kindArray, Parts: []uint32{1}},
			3: {Kind: kindRange, Parts: []uint32{1}},
			4: {Kind: kindMultirange, Parts: []uint32{1}},
			5: {Kind: kindComposite, Parts: []uint32{pgtype.TextOID, 1, 2}},
			6: {Kind: kindDomain, Parts: []uint32{5}},
		},
	}
}

func TestLabels(t *testing.T) {
	t.Parallel()
	for oid, text := range map[uint32]string{
		1: `@`,
		2: `[0:1][1:1]={{NULL},{@}}`,
		3: `(,@]`,
		4: `{(,x),["@",)}`,
		5: `("a"",)",@,)`,
		6: `(y,,"{x,""@""}")`,
	} {
		check := enumInEverything().newLabelCheck(oid)
		with := func(label string) []byte { return []byte(strings.ReplaceAll(text, "@", label)) }
		if !check(with("x"), 6) || check(with("y"), 6) || check(with("x"), 5) {
			t.Errorf("%s must pass only with the label x, and only after transaction 5", text)
		}
	}
}

func FuzzMessages(f *testing.F) {
	f.Add([]byte("\x00\x02t\x00\x00\x00\x01xu"))
	f.Add([]byte(`{"a\`))
	f.Fuzz(func(t *testing.T, data []byte) {
		(&cursor{rest: data}).relation()
		(&cursor{rest: data}).tuple(nil, []bool{true, true}, row{nil, data})
		arrayAppender(appendString)(nil, data)
		c := enumInEverything()
		for oid := range c.Types {
			c.newLabelCheck(oid)(data, 6 /* transaction */)
		}
		if text := appendString(nil, data); !json.Valid(text) {
			t.Errorf("invalid JSON: %s", text)
		}
	})
}
