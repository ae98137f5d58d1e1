package source

import (
	"encoding/hex"
	"encoding/json"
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
		col := field{base: c.base, isArray: c.isArray, modifier: -1}
		if got := jsonAppender(col)(nil, []byte(c.text)); string(got) != c.json {
			t.Errorf("%s as JSON: got %s, want %s", c.text, got, c.json)
		}
		if got := debeziumAppender(col)(nil, []byte(c.text)); string(got) != c.debezium {
			t.Errorf("%s in the envelope: got %s, want %s", c.text, got, c.debezium)
		}
	}
}

func TestRowsDoNotAllocate(t *testing.T) {
	columns := []field{
		{name: "id", base: pgtype.Int8OID},
		{name: "at", base: pgtype.TimestamptzOID},
		{name: "tags", base: pgtype.TextOID, isArray: true},
	}
	message := []byte("\x00\x03t\x00\x00\x00\x017t\x00\x00\x00\x162026-01-02 03:04:05+00t\x00\x00\x00\x07{\"a b\"}")
	all, isKept := []int{0, 1, 2}, []bool{true, true, true}
	for name, appendRow := range map[Encoding]func([]byte, row) []byte{
		JSON:     jsonObject(columns, all, jsonAppender),
		Debezium: jsonObject(columns, all, debeziumAppender),
		Avro:     newAvroValue(&table{Topic: "t"}, columns).appendRow,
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

func TestAvroDatesStayReadable(t *testing.T) {
	t.Parallel()
	date := avroTypeOf(field{base: pgtype.DateOID})
	for text, want := range map[string]string{
		"9999-12-31":    "9999-12-31",
		"20251-01-01":   "9999-12-31",
		"infinity":      "9999-12-31",
		"-infinity":     "0001-01-01",
		"0044-03-15 BC": "0001-01-01",
	} {
		if got, isReplaced := date.fit([]byte(text)); string(got) != want || isReplaced != (text != want) {
			t.Errorf("%s: got %s, %t", text, got, isReplaced)
		}
	}
}

func TestDecimals(t *testing.T) {
	t.Parallel()
	appendDecimal := avroTypeOf(numeric(30, 2)).append
	for text, want := range map[string]string{
		"0.00":                  "00",
		"1.27":                  "7f",
		"1.28":                  "0080",
		"-0.01":                 "ff",
		"-1.28":                 "80",
		"-1.29":                 "ff7f",
		"184467440737095516.16": "010000000000000000",
	} {
		if got := hex.EncodeToString(appendDecimal(nil, []byte(text))[1:]); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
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
		if text := appendString(nil, data); !json.Valid(text) {
			t.Errorf("invalid JSON: %s", text)
		}
	})
}
