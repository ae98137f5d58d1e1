package schemaformat

import (
	"cmp"
	"encoding/json"
	"os"
	"strings"
	"testing"
)

// A pair is two versions of a schema. The verdict has B if the new one may follow under BACKWARD,
// and F under FORWARD. Otherwise it is "-", or "invalid" if a schema is refused.
type pair struct {
	Name, Old, New, Verdict string
	Type                    Type
	Config                  struct{ CompatibilityPolicy Policy }
	// Refs is one referenced schema in two versions.
	Refs struct{ Name, Old, New string }
}

func (p pair) parse(text, referenced string) (*Schema, error) {
	if referenced == "" {
		return Parse(Source{Type: p.Type, Text: text}, nil)
	}
	return parseWith(p.Type, text, p.Refs.Name, referenced)
}

func (p pair) verdict(t *testing.T) (verdict, reasons string) {
	previous, err := p.parse(p.Old, p.Refs.Old)
	if err != nil {
		return "invalid", err.Error()
	}
	next, err := p.parse(p.New, p.Refs.New)
	if err != nil {
		return "invalid", err.Error()
	}
	for direction, letter := range []string{Backward: "B", Forward: "F"} {
		found, err := Check(previous, next, Direction(direction), p.Config.CompatibilityPolicy)
		if err != nil {
			t.Fatal(err)
		}
		if len(found) == 0 {
			verdict += letter
		}
		for _, i := range found {
			reasons += i.String() + "\n"
		}
	}
	return cmp.Or(verdict, "-"), reasons
}

func (p pair) check(t *testing.T) {
	t.Helper()
	if got, reasons := p.verdict(t); got != p.Verdict {
		t.Errorf("%s %s\nold %s\nnew %s\ngot %s, want %s\n%s", p.Type, p.Name, p.Old, p.New, got, p.Verdict, reasons)
	}
}

// recordedPairs returns our own pairs with the verdicts of Confluent Schema Registry 8.3.1.
func recordedPairs(t testing.TB) (pairs []pair) {
	b, err := os.ReadFile("testdata/pairs.jsonl")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(b)) {
		var p pair
		if err := json.Unmarshal([]byte(line), &p); err != nil {
			t.Fatal(err)
		}
		pairs = append(pairs, p)
	}
	return pairs
}

func TestRecordedVerdicts(t *testing.T) {
	t.Parallel()
	// Our verdict differs where Confluent accepts what a reader would misread, or refuses what
	// it would read correctly.
	ours := map[Type]map[string]string{
		Avro: {"decimal scale": "-", "date to time-millis": "-"},
		Protobuf: {
			"renumber field":                         "-",
			"reuse reserved number":                  "-",
			"fixed32 to sfixed32":                    "-",
			"one field into new oneof, type changed": "-",
			"int32 to int64":                         "B",
			"int32 to bool":                          "F",
			"string to bytes":                        "B",
			"message to bytes":                       "B",
			"int32 to repeated":                      "B",
			"optional int32 to repeated":             "B",
			"string to repeated":                     "B",
			"map to repeated pair":                   "B",
			"map to repeated AEntry":                 "B",
			"proto2: add required":                   "F",
			"proto2: optional string to required":    "F",
			"proto2: optional int32 to required":     "F",
		},
	}
	for _, p := range recordedPairs(t) {
		p.Verdict = cmp.Or(ours[p.Type][p.Name], p.Verdict)
		p.check(t)
	}
}

func record(name string, fields ...string) string {
	return `{"type":"record","name":"` + name + `","fields":[` + strings.Join(fields, ",") + `]}`
}

func field(name, fieldType string) string { return `{"name":"` + name + `","type":` + fieldType + `}` }

func TestAvroVerdicts(t *testing.T) {
	t.Parallel()
	// In x.A, the field b passes while A is assumed to. y.A then must not rely on that result.
	b := func(a string) string { return record("x.B", field("a", a)) }
	firstFails := record("x.A", field("b", b(`"x.A"`)), field("v", `"int"`))
	writer := record("x.A", field("b", b(`"x.A"`)), field("v", `"string"`))
	for _, row := range [][3]string{
		{`"int"`, `"float"`, "B"},
		{`"long"`, `"int"`, "F"},
		{`{"type":"map","values":"int"}`, `{"type":"map","values":"long"}`, "B"},
		{`{"type":"map","values":"int"}`, `{"type":"array","items":"int"}`, "-"},
		{`[]`, `"int"`, "B"},
		{record("R", field("next", `["null","R"]`)), record("R", field("next", `["null","R","int"]`)), "B"},
		{record("x.R"), `{"type":"record","name":"y.Q","aliases":["R"],"fields":[]}`, "-"},
		{record("x.R"), `{"type":"record","name":"y.Q","aliases":["x.R"],"fields":[]}`, "B"},
		{record("R"), `{"type":"record","name":"y.Q","aliases":[".R"],"fields":[]}`, "-"},
		{record("R", field("a", `"int"`), field("b", `"int"`)), record("R", field("a", `"int","aliases":["b"]`)), "-"},
		{record("R", field("a", `"int"`)), `[` + record("x.R", field("z", `"int"`)) + `,` + record("y.R") + `]`, "B"},
		{writer, `[` + firstFails + `,` + record("y.A", field("b", `"x.B"`)) + `]`, "-"},
		{record("R"), record("R", field("a", `"int","default":1.5`)), "invalid"},
		{record("R"), record("R", field("a", `"int","default":3000000000`)), "invalid"},
		{record("R"), record("R", field("a", `"double","default":"NaN"`)), "BF"},
		{record("R"), record("R", field("a", record("N", field("n", `"int"`))+`,"default":{}`)), "invalid"},
		{record("R"), record("R", field("a", `"R","default":{}`)), "invalid"},
		{record("R"), record("R", field("a", `"int"`), field("a", `"int"`)), "invalid"},
		{record("R"), record("R", field("a-b", `"int"`)), "invalid"},
		{record("R"), record("R", field("größe", `"int","order":"IGNORE"`)), "F"},
		{record("R"), record("R", field("a", `"Missing"`)), "invalid"},
		{record("R"), record("R", field("a", record("N")), field("b", record("N"))), "F"},
		{record("R"), record("R", field("a", record("N")), field("b", record("N", field("n", `"int"`)))), "invalid"},
		{record("R"), record("x.R", field("a", `{"type":"fixed","name":"F","namespace":"","size":1}`), field("b", `"F"`)), "F"},
		{`"bytes"`, `{"type":"bytes","logicalType":"decimal","precision":"2","scale":9}`, "BF"},
		{`"int"`, `["int","int"]`, "invalid"},
		{`"int"`, `["int",["long"]]`, "invalid"},
		{`"int"`, `"int" "int"`, "invalid"},
	} {
		pair{Type: Avro, Old: row[0], New: row[1], Verdict: row[2]}.check(t)
	}
}

func TestProtobufVerdicts(t *testing.T) {
	t.Parallel()
	for _, row := range [][3]string{
		{`message M { map<string, int32> a = 1; }`, `message M { map<string, int64> b = 1; }`, "B"},
		{`message M { map<string, int32> a = 1; }`, `message M { map<int32, int32> a = 1; }`, "-"},
		{`message M { map<string, int32> a = 1; }`, `message M {}`, "BF"},
		{`message M { map<string, M> a = 1; }`, `message M { repeated .M.AEntry a = 1;
			message AEntry { option map_entry = true; string key = 1; M value = 2; } }`, "BF"},
		{`message M { message N { int32 a = 1; } }`, `message M { message N { string a = 1; } }`, "-"},
		{`message M { N n = 1; message N {} } message N {}`, `message M { .N n = 1; message N {} } message N {}`, "-"},
		{`message M { M m = 1; }`, `message M { repeated M m = 1; }`, "B"},
		{`message M { E e = 1; enum E { A = 0; } }`, `message M { F e = 1; enum F { B = 0; } }`, "BF"},
		{`message M { fixed32 a = 1; }`, `message M { fixed64 a = 1; }`, "-"},
		{`message M { sint32 a = 1; }`, `message M { sint64 a = 1; }`, "B"},
		{`message M { oneof o { int32 a = 1; } }`, `message M { oneof o { string a = 1; } }`, "-"},
		{`message M { oneof o { int32 a = 1; } oneof p { int32 b = 2; } }`, `message M { oneof q { int32 a = 1; int32 b = 2; } }`, "F"},
		{`message M { optional int32 a = 1; }`, `message M { optional string a = 1; }`, "-"},
		{`message M {}`, `import "google/type/date.proto"; message M { google.type.Date d = 1; }`, "BF"},
		{`message M {}`, `import "nowhere.proto"; option (x).y = 1; message M { int32 a = 1 [z = 2]; }`, "BF"},
		{`message M {}`, `message M { Missing a = 1; }`, "invalid"},
		{`message M {}`, `message M { int32 a = 1; int32 b = 1; }`, "invalid"},
	} {
		const syntax = `syntax = "proto3"; `
		pair{Type: Protobuf, Old: syntax + row[0], New: syntax + row[1], Verdict: row[2]}.check(t)
	}
}

func TestJSONSchemaVerdicts(t *testing.T) {
	t.Parallel()
	const modern = `"$schema":"https://json-schema.org/draft/2020-12/schema",`
	tree := func(name string) string {
		return `{` + modern + `"properties":{"owner":{"$ref":"#/$defs/owner"}},"$defs":{"owner":{"type":"object",
			"anyOf":[{"$ref":"#/$defs/owner"}],"properties":{"home":{"$ref":"#"},"name":{"type":"` + name + `"}}}}}`
	}
	for _, row := range [][3]string{
		{tree("integer"), tree("number"), "B"},
		{`{"$id":"a.json","type":["null","object"],"properties":{"p":{"$ref":"a.json"}}}`, `true`, "B"},
		{`false`, `{"type":"string"}`, "B"},
		{`{"type":"string","minLength":2}`, `{"type":"string","minLength":1,"title":"x"}`, "B"},
		{`{"type":"number","exclusiveMinimum":2}`, `{"type":"number","exclusiveMinimum":1}`, "B"},
		{`{"maximum":9007199254740992}`, `{"maximum":9007199254740993}`, "B"},
		{`{"maximum":5,"exclusiveMaximum":true}`, `{"maximum":5}`, "B"},
		{`{"multipleOf":0.3}`, `{"multipleOf":0.1}`, "B"},
		{`{"enum":[1,{"a":1,"b":2}]}`, `{"enum":[{"b":2,"a":1},1.0]}`, "BF"},
		{`{"const":1}`, `{"const":"1"}`, "-"},
		{`{"type":"array"}`, `{"type":"array","items":{"type":"string"}}`, "F"},
		{`{"type":"array"}`, `{"type":"array","uniqueItems":true}`, "F"},
		{`{"type":"array","maxItems":2}`, `{"type":"array","maxItems":3}`, "B"},
		{`{"items":{"type":"integer"}}`, `{"items":{"type":"number"}}`, "B"},
		{`{"items":[{}],"additionalItems":{"type":"integer"}}`, `{"items":[{},{"type":"number"}],"additionalItems":{"type":"integer"}}`, "B"},
		{`{` + modern + `"prefixItems":[{}],"items":false}`, `{` + modern + `"prefixItems":[{},{}],"items":false}`, "B"},
		{`{"type":"object"}`, `{"type":"object","minProperties":1}`, "F"},
		{`{"type":"object"}`, `{"type":"object","properties":{"a":false}}`, "F"},
		{`{"additionalProperties":false}`, `{"additionalProperties":{"type":"string"}}`, "B"},
		{`{"additionalProperties":false}`, `{"additionalProperties":false,"properties":{"a":false}}`, "BF"},
		{`{"patternProperties":{"^x":{"type":"integer"}},"additionalProperties":false}`,
			`{"patternProperties":{"^x":{"type":"integer"}},"additionalProperties":false,"properties":{"x1":{"type":"string"}}}`, "-"},
		{`{"dependencies":{"a":["b"]}}`, `{"dependencies":{"a":["b","c"]}}`, "F"},
		{`{"dependencies":{}}`, `{"dependencies":{"a":{"required":["b"]}}}`, "F"},
		{`{"oneOf":[{"type":"integer"},{"type":"number"}]}`, `{"oneOf":[{"type":"number"},{"type":"integer"}]}`, "BF"},
		{`{"anyOf":[{"type":"integer"},{"type":"number"}]}`, `{"anyOf":[{"type":"number"},{"type":"string"}]}`, "-"},
		{`{"type":"string"}`, `{"allOf":[{"type":"string"}]}`, "BF"},
		{`{"type":"string","enum":["a"]}`, `{"anyOf":[{"type":"null"},{"type":"string","enum":["a"]}]}`, "B"},
		{`{"type":["string"]}`, `{"type":"string"}`, "BF"},
		{`{"type":"string"}`, `{"$ref":"#/definitions/a~1b","definitions":{"a/b":{"type":"string"}},"maxLength":1}`, "BF"},
		{`{"type":"string"}`, `{` + modern + `"$ref":"#s","$defs":{"a":{"$anchor":"s","type":"string"}},"maxLength":1}`, "F"},
		{`{}`, `{"$schema":"urn:other","type":"string","pattern":"^(?!a)"}`, "F"},
		{`{}`, `{"type":"text"}`, "invalid"},
		{`{}`, `{"properties":{"a":{"$ref":"#/definitions/none"}}}`, "invalid"},
		{`{}`, `{"$ref":"file:///etc/passwd"}`, "invalid"},
		{`{}`, `{"$ref":"#"}`, "invalid"},
		{`{}`, `{"properties":{"a":"string"}}`, "invalid"},
		{`{}`, `{"multipleOf":0}`, "invalid"},
		{`{}`, `[]`, "invalid"},
	} {
		pair{Type: JSON, Old: row[0], New: row[1], Verdict: row[2]}.check(t)
	}
}

func TestLenientPolicyStillChecksTypesAndRequiredProperties(t *testing.T) {
	t.Parallel()
	for next, verdict := range map[string]string{
		`{"properties":{"a":{"type":"integer"}}}`:                 "-",
		`{"properties":{"b":{"type":"string"}},"required":["b"]}`: "F",
	} {
		p := pair{Type: JSON, Old: `{"properties":{"a":{"type":"string"}}}`, New: next, Verdict: verdict}
		p.Config.CompatibilityPolicy = Lenient
		p.check(t)
	}
}

func TestLenientPolicyChecksTheValuesOfMaps(t *testing.T) {
	t.Parallel()
	mapOf := func(values string) string { return `{"type":"object","additionalProperties":` + values + `}` }
	const text, integer = `{"type":"string"}`, `{"type":"integer"}`
	for _, row := range [][3]string{
		{mapOf(text), mapOf(integer), "-"},
		{mapOf(integer), mapOf(`{"type":"number"}`), "B"},
		{mapOf(text), mapOf(text + `,"properties":{"a":` + integer + `}`), "-"},
		{mapOf(text), mapOf(text + `,"properties":{"a":` + text + `}`), "BF"},
		{mapOf(text), mapOf("false"), "BF"},
		{mapOf("true"), mapOf(`false,"properties":{"a":` + text + `}`), "BF"},
		{mapOf("{}"), mapOf(`{},"properties":{"a":` + text + `}`), "BF"},
	} {
		p := pair{Type: JSON, Old: row[0], New: row[1], Verdict: row[2]}
		p.Config.CompatibilityPolicy = Lenient
		p.check(t)
	}
}

func TestChangesInReferences(t *testing.T) {
	t.Parallel()
	const proto3 = `syntax = "proto3"; package p; `
	for _, row := range []struct {
		schemaType                              Type
		text, name, previous, next, wantVerdict string
	}{
		{Avro, record("R", field("n", `"x.N"`)), "x.N", record("x.N"), record("x.N", field("a", `"int"`)), "F"},
		{JSON, `{"properties":{"n":{"$ref":"n.json"}}}`, "n.json", `{"type":"integer"}`, `{"type":"number"}`, "B"},
		{JSON, `{"$id":"https://example.com/a/r.json","items":{"$ref":"../n.json#/$defs/n"}}`, "https://example.com/n.json",
			`{"$defs":{"n":{"type":"integer"}}}`, `{"$defs":{"n":{"type":"string"}}}`, "-"},
		{Protobuf, proto3 + `import "n.proto"; message M { map<string, N> n = 1; }`, "n.proto",
			proto3 + `message N { O o = 1; } message O { int32 a = 1; }`,
			proto3 + `message N { O o = 1; } message O { string a = 1; }`, "-"},
		{Protobuf, proto3 + `import "n.proto"; message M { N n = 1; }`, "n.proto",
			proto3 + `message N {} message Unused {}`, proto3 + `message N { int32 a = 1; }`, "BF"},
	} {
		p := pair{Type: row.schemaType, Old: row.text, New: row.text, Verdict: row.wantVerdict}
		p.Refs.Name, p.Refs.Old, p.Refs.New = row.name, row.previous, row.next
		p.check(t)
	}
}

func TestReasonsNameTheField(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		schemaType     Type
		template, want string // the template has int in the old schema, and string in the new one
	}{
		{Avro, record("Order", field("items", `{"type":"array","items":["null",`+record("Item", field("price", `"T"`))+`]}`)),
			"Order.items[].price: the new schema expects string and cannot read int, which the old schema writes\n" +
				"Order.items[].price: the old schema expects int and cannot read string, which the new schema writes\n"},
		{Protobuf, `syntax = "proto3"; message Order { message Item { T price = 4; } }`,
			"Order.Item.price: the new schema expects string in field 4 and cannot read int32, which the old schema writes\n" +
				"Order.Item.price: the old schema expects int32 in field 4 and cannot read string, which the new schema writes\n"},
		{JSON, `{"properties":{"items":{"items":{"type":["null","object"],"properties":{"price":{"type":"T"}}}}}}`,
			"items[].price: the new schema expects string, but the old schema has integer\n" +
				"items[].price: the old schema expects integer, but the new schema has string\n"},
	} {
		integer := map[Type]string{Avro: "int", Protobuf: "int32", JSON: "integer"}[row.schemaType]
		p := pair{
			Type: row.schemaType,
			Old:  strings.Replace(row.template, "T", integer, 1),
			New:  strings.Replace(row.template, "T", "string", 1),
		}
		if _, got := p.verdict(t); got != row.want {
			t.Errorf("got\n%swant\n%s", got, row.want)
		}
	}
}

func TestChangeOfLanguageIsIncompatible(t *testing.T) {
	t.Parallel()
	found, err := Check(mustParse(t, Avro, `{"type":"string"}`), mustParse(t, JSON, `{"type":"string"}`), Backward, Strict)
	if err != nil || len(found) != 1 {
		t.Errorf("got %v, %v", found, err)
	}
}
