package iceberg

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A sample is a field of a schema with a value, and what DuckDB prints for that value.
type sample struct {
	name, schema, value, want string
	widened                   string // the schema in the second version, if it differs
}

// summary returns the value and the number of rows in which it is not null. ClickHouse has neither a
// null for nested types nor a timestamp without a zone.
func (s sample) summary(engine string) string {
	isNested := slices.Contains([]string{"list", "counts", "address", "chain", "cart"}, s.name)
	switch {
	case engine == "clickhouse" && isNested:
		return s.want + " x10"
	case engine == "clickhouse" && s.name == "seen":
		return s.want + "+00 x5"
	}
	return s.want + " x5"
}

func avroSamples() []sample {
	logical := func(base, name string) string { return fmt.Sprintf(`{"type":%q,"logicalType":%q}`, base, name) }
	decimal := func(precision int) string {
		return fmt.Sprintf(`{"type":"bytes","logicalType":"decimal","precision":%d,"scale":2}`, precision)
	}
	debezium := func(base, name string) string {
		return fmt.Sprintf(`{"type":%q,"connect.name":"io.debezium.time.%s"}`, base, name)
	}
	const id = "0f8fad5b-d9cb-469f-a165-70867728950e"
	return []sample{
		{name: "flag", schema: `"boolean"`, value: `true`, want: "true"},
		{name: "small", schema: `"int"`, value: `-7`, want: "-7", widened: `"long"`},
		{name: "large", schema: `"long"`, value: `9223372036854775807`, want: "9223372036854775807"},
		{name: "ratio", schema: `"float"`, value: `0.5`, want: "0.5", widened: `"double"`},
		{name: "infinite", schema: `"double"`, value: `"Infinity"`, want: "inf"},
		{name: "city", schema: `"string"`, value: `"Plzeň"`, want: "Plzeň"},
		{name: "raw", schema: `"bytes"`, value: `"YWI="`, want: "ab"},
		{name: "pair", schema: `{"type":"fixed","name":"Pair","size":2}`, value: `"YWI="`, want: "ab"},
		{name: "color", schema: `{"type":"enum","name":"Color","symbols":["RED"]}`, value: `"RED"`, want: "RED"},
		{name: "price", schema: decimal(6), value: `-19.99`, want: "-19.99", widened: decimal(24)},
		{name: "huge", schema: decimal(50), value: `1.25`, want: "1.25"},
		{name: "born", schema: logical("int", "date"), value: `"1969-12-31"`, want: "1969-12-31"},
		{name: "clock", schema: logical("int", "time-millis"), value: `"12:30:00"`, want: "12:30:00.000"},
		{name: "sent", schema: logical("long", "timestamp-millis"), value: `1500`, want: "1970-01-01 00:00:01.5+00"},
		{name: "seen", schema: logical("long", "local-timestamp-micros"), value: `1`, want: "1970-01-01 00:00:00.000001"},
		{name: "id", schema: logical("string", "uuid"), value: `"` + id + `"`, want: id},
		{name: "days", schema: debezium("int", "Date"), value: `-1`, want: "1969-12-31"},
		{name: "opens", schema: debezium("long", "MicroTime"), value: `3600500000`, want: "01:00:00.5"},
		{name: "either", schema: `"int","string"`, value: `"5"`, want: `"5"`},
		{name: "empty", schema: `{"type":"record","name":"Empty","fields":[]}`, value: `{}`, want: "{}"},
		{name: "list", schema: `{"type":"array","items":["null","int"]}`, value: `[1,null]`, want: "[1, NULL]"},
		{name: "counts", schema: `{"type":"map","values":"int"}`, value: `{"map":{"map":1}}`, want: "{map=1}"},
		{
			name:   "address",
			schema: `{"type":"record","name":"a.street","fields":[{"name":"street","type":"int"}]}`,
			value:  `{"a.street":{"street":1}}`,
			want:   "{'street': 1, 'zip': NULL}",
			widened: `{"type":"record","name":"a.street","fields":[{"name":"street","type":"long"},
				{"name":"zip","type":["null","int"],"default":null}]}`,
		},
		{
			name:   "chain",
			schema: `{"type":"record","name":"Link","fields":[{"name":"next","type":["null","Link"]}]}`,
			value:  `{"next":{"next":null}}`,
			want:   `{'next': '{"next":null}'}`,
		},
	}
}

func protobufSamples() []sample {
	return []sample{
		{name: "small", schema: "optional int32", value: `-7`, want: "-7", widened: "optional int64"},
		{name: "unsigned", schema: "optional uint32", value: `4294967295`, want: "4294967295"},
		{name: "large", schema: "optional uint64", value: `"18446744073709551615"`, want: "18446744073709551615"},
		{name: "flag", schema: "optional bool", value: `false`, want: "false"},
		{name: "ratio", schema: "optional float", value: `0.5`, want: "0.5"},
		{name: "raw", schema: "optional bytes", value: `"YWI="`, want: "ab"},
		{name: "color", schema: "optional Color", value: `"RED"`, want: "RED"},
		{name: "wrapped", schema: "google.protobuf.DoubleValue", value: `2.5`, want: "2.5"},
		{name: "document", schema: "google.protobuf.Struct", value: `{"a":[1,2]}`, want: `{"a":[1,2]}`},
		{name: "parent", schema: "Event", value: `{"flag":true}`, want: `{"flag":true}`},
		{name: "empty", schema: "Empty", value: `{}`, want: "{}"},
		{name: "cart", schema: "Cart", value: `{"tags":["a"],"items":{"1":2}}`, want: "{'tags': [a], 'items': {1=2}}"},
		{
			name:   "sent",
			schema: "google.protobuf.Timestamp",
			value:  `"2026-01-02T03:04:05.123456789Z"`,
			want:   "2026-01-02 03:04:05.123456+00",
		},
	}
}

func TestAvroTypes(t *testing.T) {
	checkTypes(newLake(t), avroSamples(), `"string"`, func(samples []sample) string {
		var fields []string
		for _, s := range samples {
			fields = append(fields, fmt.Sprintf(`{"name":%q,"type":["null",%s],"default":null}`, s.name, s.schema))
		}
		return `{"type":"record","name":"Event","fields":[` + strings.Join(fields, ",") + `]}`
	})
}

func TestProtobufTypes(t *testing.T) {
	checkTypes(newLake(t), protobufSamples(), "optional string", func(samples []sample) string {
		var fields strings.Builder
		for i, s := range samples {
			fmt.Fprintf(&fields, "%s %s = %d;\n", s.schema, s.name, i+1)
		}
		return `syntax = "proto3";
			package shop;
			import "google/protobuf/struct.proto";
			import "google/protobuf/timestamp.proto";
			import "google/protobuf/wrappers.proto";
			message Event {` + fields.String() + `}
			message Empty {}
			message Cart { repeated string tags = 1; map<int32, int64> items = 2; }
			enum Color { RED = 0; }`
	})
}

// checkTypes writes the samples and nulls with two versions of a schema.
func checkTypes(l *lake, samples []sample, stringType string, schemaOf func([]sample) string) {
	l.run("topic create events")
	l.run("schema config events-value --compatibility NONE") // the registry does not let a decimal grow
	var members []string
	for _, s := range samples {
		members = append(members, fmt.Sprintf("%q:%s", s.name, s.value))
	}
	l.run("schema register events-value -", schemaOf(samples))
	for i, s := range samples {
		samples[i].schema = cmp.Or(s.widened, s.schema)
	}
	l.run("schema register events-value -", schemaOf(append(samples, sample{name: "note", schema: stringType})))
	for _, version := range []string{"1", "2", "1", "2", "1"} {
		value := strings.Join(members, ",")
		if version == "2" {
			value += `,"note":"new"`
		}
		const record = `{"timestamp":1767225600000,"value":{%s}}`
		l.run("produce events --json --value-schema events-value@"+version,
			fmt.Sprintf(record, value), fmt.Sprintf(record, ""))
		l.catchUp("--topics events --no-maintenance")
	}
	check := func() {
		for _, engine := range engines() {
			columns, want := []string{"count(note)"}, []string{"2"}
			for _, s := range samples {
				columns = append(columns, fmt.Sprintf(
					"string_agg(DISTINCT %s::VARCHAR) FILTER (_kafka_offset %% 2 = 0) || ' x' || count(%[1]s)", s.name))
				want = append(want, s.summary(engine))
			}
			l.expect(engine, "events", "SELECT "+strings.Join(columns, ",")+" FROM t", strings.Join(want, "|"))
		}
	}
	check()
	if log := l.catchUp("--topics events"); !strings.Contains(log, "before=5 after=1") {
		l.t.Errorf("the files were not merged:\n%s", log)
	}
	check()
}

func TestTypeThatIcebergCannotChange(t *testing.T) {
	l := newLake(t)
	l.run("topic create orders")
	const schema = `{"type":"record","name":"Order","fields":[{"name":"items","type":{"type":"array","items":
		{"type":"record","name":"Item","fields":[{"name":"price","type":%q}]}}},{"name":"value","type":"string"}]}`
	l.run("schema register orders-value -", fmt.Sprintf(schema, "int"))
	l.run("produce orders --value-schema latest", `{"items":[{"price":20}],"value":"a"}`)
	l.run("schema register orders-value -", fmt.Sprintf(schema, "double"))
	l.run("produce orders --value-schema latest", `{"items":[{"price":19.99}],"value":"b"}`)
	l.run("produce orders", `{"value":"by hand"}`)

	l.expectStop("--topics orders --keep-invalid", "(?s)offset 1: .* int, .* double.*'orders.items.price=double'")
	l.expectStop("--topics orders --column orders.items.price=double", "--replace-columns")
	for range 2 {
		l.catchUp("--topics orders --column orders.items.price=double --replace-columns")
	}
	l.expect("duckdb", "orders", "SELECT items[1], value FROM t ORDER BY _kafka_offset",
		"{'price_old': 20, 'price': NULL}|a\n{'price_old': NULL, 'price': 19.99}|b\nNULL|by hand")
}

func TestColumnsOfTheRecord(t *testing.T) {
	l := newLake(t)
	l.run("topic create events")
	records := []*kgo.Record{
		{Key: []byte{}, Value: []byte{}, Timestamp: time.UnixMilli(-1)},
		{Key: []byte{0xff}, Headers: []kgo.RecordHeader{{Key: "a", Value: []byte("1")}, {Key: "a"}}},
	}
	for day := range 40 { // more than are open together
		records = append(records, &kgo.Record{Value: []byte("text"), Timestamp: time.Unix(0, 0).AddDate(0, 0, day)})
	}
	must(t, l.client(kgo.DefaultProduceTopic("events")).ProduceSync(t.Context(), records...).FirstErr())
	l.catchUp("--topics events")
	for _, engine := range engines() {
		if engine == "clickhouse" { // it exports binary data as text
			continue
		}
		l.expect(engine, "events", `SELECT _kafka_timestamp IS NULL, _kafka_key, _kafka_headers, _kafka_tombstone, value
			FROM t WHERE _kafka_offset < 3 ORDER BY _kafka_offset`,
			"true||[]|false|\n"+
				`false|\xFF|[{'key': a, 'value': 1}, {'key': a, 'value': NULL}]|true|NULL`+"\n"+
				"false|NULL|[]|false|text")
		l.expect(engine, "events", "SELECT count(*) FROM t WHERE _kafka_timestamp < '1970-02-01'", "31")
	}
}

func TestJSONSchemaAndAvroKey(t *testing.T) {
	l := newLake(t)
	l.run("topic create edits")
	l.run("schema register edits-key -", `{"type":"record","name":"K","fields":[{"name":"page","type":"long"}]}`)
	l.run("schema register edits-value --type json -", `{"type":"object","allOf":[{"$ref":"#/definitions/base"}],
		"definitions":{"base":{"properties":{"$schema":{"type":"string"},"_pos":{"type":"integer"}}}},
		"properties":{"at":{"type":"string","format":"date-time"},"value":{"type":["number","null"]},"parent":{"$ref":"#"},
		"log.level":{"enum":["info"]},"tags":{"oneOf":[{"type":"null"},{"type":"array","items":{"type":"integer"}}]}}}`)
	l.run("produce edits --json --key-schema latest --value-schema latest", `{"key":{"page":7},"value":{"$schema":"s",`+
		`"at":"2026-01-01T00:00:00Z","value":1.5,"parent":{},"log.level":"info","tags":[1],"extra":2}}`)
	if log := l.catchUp("--topics edits --column edits.extar=int"); strings.Count(log, "column=extar") != 1 {
		t.Errorf("want one warning of the typo:\n%s", log)
	}
	for _, engine := range engines() {
		l.expect(engine, "edits", `SELECT _kafka_key_json, "$schema", year("at"), value * 2, parent, log.level, tags[1],
			_kafka_value LIKE '%extra%' FROM t`, `{"page":7}|s|2026|3.0|{}|info|1|true`)
	}
}
