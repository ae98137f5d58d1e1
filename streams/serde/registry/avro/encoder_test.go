package avro

import (
	"testing"

	"github.com/twmb/avro"

	"github.com/moldau/moldau/streams/serde/registry"
)

const optionalInt = `["null","int"]`

func mapOf(values string) string { return `{"type":"map","values":` + values + `}` }

func optional(schema string) string { return `["null",` + schema + `]` }

// checkWrites encodes v in each way that a serde does. schema must be a record.
func checkWrites[T any](t *testing.T, schema string, v T, want string) {
	t.Helper()
	f := newFormat[T](avro.MustParse(schema))
	if got, err := f.Append(nil, v); err != nil || string(got) != want {
		t.Errorf("%s: wrote %v as %q, %v, want %q", schema, v, got, err, want)
	}
	for writer, prefix := range map[string]string{schema: "id", optional(schema): "id\x02"} {
		encode, err := f.Encoder(registry.Schema{Text: writer}, true /* external */)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := encode([]byte("id"), v); err != nil || string(got) != prefix+want {
			t.Errorf("%s: the encoder wrote %v as %q, %v, want %q", writer, v, got, err, prefix+want)
		}
	}
}

func checkRewrites[T any](t *testing.T, schema, payload string) {
	t.Helper()
	v, err := newFormat[T](avro.MustParse(schema)).Decode([]byte(payload))
	if err != nil {
		t.Fatal(err)
	}
	checkWrites(t, schema, v, payload)
}

type holder[T any] struct {
	F T `avro:"f"`
}

// nullEntry is the second branch of a union: a map whose only key is "null", with a zero byte as its value.
const nullEntry = "\x02\x02\x08null\x00\x00"

func TestMapWhoseKeyNamesABranch(t *testing.T) {
	counts := optional(mapOf(optionalInt))
	record := func(name, schema string) string {
		return `{"type":"record","name":"A","fields":[{"name":"` + name + `","type":` + schema + `}]}`
	}
	for schema, payload := range map[string]string{
		counts:                                    nullEntry,
		optional(mapOf(mapOf(`"int"`))):           "\x02\x02\x06map\x00\x00",
		optional(mapOf(counts)):                   "\x02\x02\x06map" + nullEntry + "\x00",
		optional(record("null", optionalInt)):     "\x02\x00",
		optional(record("A", optional(`"A"`))):    "\x02\x02\x02\x00",
		optional(record("x", counts)):             "\x02" + nullEntry,
		`{"type":"array","items":` + counts + `}`: "\x04\x00" + nullEntry + "\x00",
		`["int",` + mapOf(`"int"`) + `]`:          "\x00\x02",
		`["int",` + mapOf(counts) + `]`:           "\x02\x02\x06int" + nullEntry + "\x00",
	} {
		checkRewrites[any](t, field(schema), payload)
		checkRewrites[holder[any]](t, field(schema), payload)
		checkRewrites[avro.ArrayRecord](t, field(schema), payload)
	}
	checkRewrites[holder[map[string]*int]](t, field(counts), nullEntry)
	checkRewrites[*holder[*map[string]any]](t, field(counts), nullEntry)
	checkRewrites[holder[map[string]int]](t, field(`["int",`+mapOf(`"int"`)+`]`), "\x02\x02\x06int\x02\x00")
	dateOrMap := `[` + logical("int", "date") + `,` + mapOf(`"int"`) + `]`
	checkRewrites[holder[map[string]int]](t, field(dateOrMap), "\x02\x02\x10int.date\x02\x00")

	type object = map[string]any
	write := func(schema string, v any, want string) { checkWrites(t, field(schema), holder[any]{v}, want) }
	write(optional(mapOf(`"bytes"`)), map[string][]byte{"null": nil}, nullEntry)
	write(`["null",`+mapOf(optionalInt)+`,"int"]`, object{"null": nil}, nullEntry)
	write(`[`+mapOf(`"int"`)+`,`+record("f", counts)+`]`, holder[any]{object{"null": nil}}, "\x02"+nullEntry)
	// These maps can only be names.
	records := optional(mapOf(record("x", optionalInt)))
	write(records, object{"map": object{"k": object{"x": 1}}}, "\x02\x02\x02k\x02\x02\x00")
	write(optional(mapOf(`"int"`)), object{"null": nil}, "\x00")
	write(counts, object{"map": object{"null": nil}}, nullEntry)
	write(optional(record("x", counts)), object{"n.A": object{"x": object{"null": nil}}}, "\x02"+nullEntry)
}

func TestTypeThatIsUsedBeforeItsDefinition(t *testing.T) {
	counts := optional(mapOf(optionalInt))
	later := `{"type":"record","name":"A","fields":[{"name":"null","type":` + counts + `}]}`
	// The name A refers to this type until n.A is defined.
	withoutNamespace := `{"type":"fixed","name":"A","namespace":"","size":1}`
	for _, c := range []struct{ first, second, payload string }{
		{`"A"`, counts, nullEntry + nullEntry},
		{optional(`"A"`), optional(`"n.A"`), "\x02\x00\x02" + nullEntry},
		{optional(mapOf(optional(`"A"`))), `"null"`, nullEntry},
		{`["null","int","A"]`, counts, "\x04\x00" + nullEntry},
		{withoutNamespace, optional(mapOf(optional(`"A"`))), "x\x02\x02\x08null\x02y\x00"},
	} {
		schema := `{"type":"record","name":"n.R","fields":[{"name":"a","type":` + c.first +
			`},{"name":"b","type":` + c.second + `},{"name":"c","type":` + later + `}]}`
		payload := c.payload + nullEntry
		checkRewrites[any](t, schema, payload)

		codec := newCodec(t, schema)
		text, _, err := codec.ToJSON([]byte(payload))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := fromJSON(codec, registry.Selector{}, string(text)); err != nil || string(got) != payload {
			t.Errorf("%s: wrote %s as %q, %v, want %q", schema, text, got, err, payload)
		}
	}
}

func TestTypeThatIsNamedLikeAComplexType(t *testing.T) {
	counts := optional(mapOf(optionalInt))
	const emptyUnions = `{"type":"array","items":[]}` // like a reference, such a union has no branches
	for _, name := range []string{"record", "error", "enum", "fixed", "array", "map", "union"} {
		definition := `{"type":"record","name":"` + name + `","fields":[{"name":"f","type":` + counts + `}]}`
		schema := `{"type":"record","name":"R","fields":[{"name":"a","type":` + definition +
			`},{"name":"b","type":"` + name + `"},{"name":"c","type":` + emptyUnions + `}]}`
		checkRewrites[any](t, schema, nullEntry+nullEntry+"\x00")
	}
}

func TestTaggingKeepsTheOtherFields(t *testing.T) {
	type absent struct{ B int }
	type inlined struct{ A, C int }
	type row struct {
		holder[map[string]*int]
		*absent
		Inlined inlined `avro:",inline"`
		Renamed int     `avro:"A,omitzero"`
	}
	schema := `{"type":"record","name":"R","fields":[{"name":"A","type":"int","default":3},{"name":"B","type":"int"},
		{"name":"C","type":"int"},{"name":"f","type":` + optional(mapOf(optionalInt)) + `}]}`
	v := row{absent: nil, Inlined: inlined{A: 1, C: 2}}
	v.F = map[string]*int{"null": nil}
	checkWrites(t, schema, v, "\x06\x00\x04"+nullEntry)
}

// alwaysZero is omitted by omitzero, whatever it contains.
type alwaysZero map[string]any

func (alwaysZero) IsZero() bool { return true }

func TestTaggingRespectsIsZero(t *testing.T) {
	type row struct {
		F alwaysZero `avro:"f,omitzero"`
	}
	v := row{alwaysZero{"null": nil}}
	checkWrites[any](t, field(optional(mapOf(optionalInt))), v, "\x00")
	// This field has no default and is not optional, so it cannot be omitted.
	checkWrites[any](t, field(`["null",`+mapOf(optionalInt)+`,"int"]`), v, nullEntry)
}

func TestTaggingWithAnUnexportedEmbeddedRecord(t *testing.T) {
	type row struct {
		holder[any] `avro:"e"`
		M           any
	}
	counts := optional(mapOf(optionalInt))
	schema := `{"type":"record","name":"Outer","fields":[{"name":"e","type":[` + mapOf(`"int"`) + `,` +
		field(counts) + `]},{"name":"M","type":` + counts + `}]}`
	entry := map[string]any{"null": nil}
	checkWrites[any](t, schema, row{M: entry}, "\x02\x00"+nullEntry)
	checkWrites[any](t, schema, &row{holder: holder[any]{entry}}, "\x02"+nullEntry+"\x00")
}

func TestDefaultDoesNotNameABranch(t *testing.T) {
	schema := field(`[` + mapOf(`"int"`) + `,"int"],"default":{"int":1}`)
	const want = "\x00\x02\x06int\x02\x00"
	checkWrites[any](t, schema, map[string]any{}, want)
	if got, err := fromJSON(newCodec(t, schema), registry.Selector{}, `{}`); err != nil || string(got) != want {
		t.Errorf("wrote the default as %q, %v, want %q", got, err, want)
	}
}

func TestJSONMapWithTheKeyNull(t *testing.T) {
	for values, want := range map[string]string{optionalInt: nullEntry, `"int"`: "\x00"} {
		codec := newCodec(t, field(optional(mapOf(values))))
		got, err := fromJSON(codec, registry.Selector{}, `{"f":{"null":null}}`)
		if err != nil || string(got) != want {
			t.Errorf("map of %s: wrote %q, %v, want %q", values, got, err, want)
		}
	}
}

func TestOrdinaryMapIsNotCopied(t *testing.T) {
	schema := avro.MustParse(field(optional(mapOf(`"string"`))))
	f := newFormat[holder[map[string]string]](schema)
	v := holder[map[string]string]{map[string]string{"a": "x", "b": "y"}}
	dst := make([]byte, 0, 64)
	plain := testing.AllocsPerRun(100, func() { _, _ = schema.AppendEncode(dst, new(v)) })
	if got := testing.AllocsPerRun(100, func() { _, _ = f.Append(dst, v) }); got > plain {
		t.Errorf("Append allocates %v times, want %v", got, plain)
	}
}
