package schemaformat

import (
	"fmt"
	"testing"
)

func decimal(precision, scale int) string {
	return fmt.Sprintf(`{"type":"bytes","logicalType":"decimal","precision":%d,"scale":%d}`, precision, scale)
}

func TestAvroMisreadings(t *testing.T) {
	t.Parallel()
	logical := func(base, name string) string { return `{"type":"` + base + `","logicalType":"` + name + `"}` }
	millis, micros := logical("long", "timestamp-millis"), logical("long", "timestamp-micros")
	debezium := func(name string) string { return `{"type":"long","connect.name":"io.debezium.time.` + name + `"}` }
	fixed := func(scale int) string {
		return fmt.Sprintf(`{"type":"fixed","name":"D","size":8,"logicalType":"decimal","precision":9,"scale":%d}`, scale)
	}
	for _, row := range [][3]string{
		{decimal(12, 2), decimal(12, 4), "-"},
		{decimal(12, 2), decimal(14, 2), "BF"},
		{decimal(12, 0), `{"type":"bytes","logicalType":"decimal","precision":12}`, "BF"},
		{fixed(2), fixed(3), "-"},
		{`"string"`, decimal(12, 2), "-"},
		{`"bytes"`, decimal(12, 2), "BF"},
		{`"string"`, logical("string", "uuid"), "BF"},
		{millis, micros, "-"},
		{millis, `"long"`, "BF"},
		{debezium("Timestamp"), debezium("MicroTimestamp"), "-"},
		{debezium("Timestamp"), micros, "-"},
		{debezium("Timestamp"), millis, "BF"},
		{millis, logical("long", "local-timestamp-millis"), "BF"},
		{micros, logical("long", "time-micros"), "-"},
		{logical("int", "time-millis"), logical("long", "time-micros"), "-"},
		{logical("int", "date"), millis, "-"},
		{`{"type":"array","items":["null",` + millis + `]}`, `{"type":"array","items":["null",` + micros + `]}`, "-"},
		{millis, `["double",` + micros + `]`, "-"},
		{logical("int", "date"), `[` + micros + `,"double"]`, "-"},
		{logical("int", "date"), `[` + micros + `,` + logical("int", "date") + `]`, "B"},
	} {
		pair{Type: Avro, Old: row[0], New: row[1], Verdict: row[2]}.check(t)
	}
}

func TestProtobufMisreadings(t *testing.T) {
	t.Parallel()
	const old = `int32 net = 1; int32 tax = 2; E e = 3; enum E { NEW = 0; PAID = 1; }`
	for fields, verdict := range map[string]string{
		`int32 net = 2; int32 tax = 1;`:                     "-",
		`int32 net = 1; int32 fee = 2; int32 tax = 4;`:      "-",
		`int32 net = 1; int32 tax = 4;`:                     "-",
		`reserved 1; int32 net = 2;`:                        "-",
		`reserved 2; int32 net = 1; string tax = 4;`:        "BF",
		`int32 tax = 2; int32 amount = 1;`:                  "BF",
		`E e = 3; enum E { NEW = 0; SENT = 1; PAID = 2; }`:  "-",
		`int32 old = 2 [deprecated = true]; int64 tax = 4;`: "BF",
		`int32 old = 2 [deprecated = true]; int32 tax = 1;`: "-",
		`E e = 3; enum E { PAID = 0; NEW = 1; }`:            "-",
		`E e = 3; enum E { NEW = 0; DONE = 1; SENT = 2; }`:  "BF",
	} {
		message := func(fields string) string { return `syntax = "proto3"; message M { ` + fields + ` }` }
		pair{Type: Protobuf, Old: message(old), New: message(fields), Verdict: verdict}.check(t)
	}
}

// The cases follow the section "Updating A Message Type" of the language guide.
func TestProtobufUpdates(t *testing.T) {
	t.Parallel()
	enum := func(values string) string { return `optional E e = 1; enum E { ` + values + ` }` }
	aliased := enum(`option allow_alias = true; NEW = 0; PAYED = 1; PAID = 1;`)
	for _, row := range [][3]string{
		{`optional int64 a = 1;`, `optional int32 a = 1;`, "F"},
		{`optional uint32 a = 1;`, `optional int64 a = 1;`, "B"},
		{`optional int32 a = 1;`, `optional uint64 a = 1;`, "-"},
		{`optional bool a = 1;`, `optional uint32 a = 1;`, "B"},
		{`optional sint32 a = 1;`, `optional sint64 a = 1;`, "B"},
		{`optional fixed32 a = 1;`, `optional sfixed32 a = 1;`, "-"},
		{`optional string a = 1;`, `optional bytes a = 1;`, "B"},
		{`optional M a = 1;`, `optional bytes a = 1;`, "B"},
		{`map<string, int64> a = 1;`, `map<string, int32> a = 1;`, "F"},
		{`map<string, bool> a = 1;`, `repeated P a = 1; message P { optional string k = 1; optional bool v = 2; }`, "B"},
		{`optional string a = 1;`, `repeated string a = 1;`, "B"},
		{`optional int32 a = 1;`, `repeated int32 a = 1;`, "B"},
		{`optional string a = 1;`, `required string a = 1;`, "F"},
		{`required string a = 1;`, ``, "B"},
		{`optional int32 a = 1;`, `oneof o { string a = 1; }`, "-"},
		{`optional int32 a = 1 [default = 1];`, `optional int32 a = 1 [default = 2];`, "-"},
		{`optional int32 a = 1 [default = 0];`, `optional int32 a = 1;`, "BF"},
		{`optional int32 a = 1;`, `reserved 1;`, "BF"},
		{`reserved 1 to 5;`, `optional int32 b = 5;`, "-"},
		{`reserved 1; reserved "a";`, `optional int32 a = 1;`, "BF"},
		{`reserved 1, 2; reserved "a", "b";`, `optional int32 b = 1;`, "-"},
		{enum(`NEW = 1; PAID = 2;`), enum(`PAID = 2; NEW = 1;`), "-"},
		{enum(`NEW = 0; PAID = 1;`), `optional int32 e = 1;`, "BF"},
		{enum(`NEW = 0; PAID = 1;`), `optional int64 e = 1;`, "B"},
		{enum(`NEW = 0; PAYED = 1;`), aliased, "BF"},
		{aliased, enum(`NEW = 0; PAID = 1;`), "BF"},
		{aliased, enum(`NEW = 0; PAYED = 1;`), "BF"},
		{enum(`NEW = 0; PAID = 1;`), enum(`NEW = 0; PAID = 2;`), "-"},
		{enum(`NEW = 0; PAID = 1;`), enum(`NEW = 0; reserved 1;`), "BF"},
		{enum(`NEW = 0; reserved 1;`), enum(`NEW = 0; SENT = 1;`), "-"},
	} {
		message := func(fields string) string { return `syntax = "proto2"; message M { ` + fields + ` }` }
		pair{Type: Protobuf, Old: message(row[0]), New: message(row[1]), Verdict: row[2]}.check(t)
	}
}

func TestRegisteredMisreadingsDoNotBlockASubject(t *testing.T) {
	t.Parallel()
	parse := func(fields ...string) *Schema {
		s, err := Parse(Source{Type: Avro, Text: record("R", fields...)}, nil)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	scale2, scale4 := parse(field("a", decimal(9, 2))), parse(field("a", decimal(9, 4)))
	number := parse(field("a", `"int"`))
	for i, c := range []struct {
		latest, next *Schema
		want         int
	}{
		{latest: scale4, next: scale4, want: 0},
		{latest: scale2, next: scale4, want: 1},
		{latest: parse(), next: scale4, want: 1},
		{latest: number, next: number, want: 1},
	} {
		found, err := CheckEarlier(scale2, c.next, func() (*Schema, error) { return c.latest, nil }, Backward, Strict)
		if err != nil || len(found) != c.want {
			t.Errorf("case %d: got %v, %v, want %d problems", i, found, err, c.want)
		}
	}
}
