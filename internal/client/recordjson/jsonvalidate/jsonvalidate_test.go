package jsonvalidate

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moldau/moldau/streams/serde/registry"
)

const draft2020 = `"$schema":"https://json-schema.org/draft/2020-12/schema"`

func TestValidate(t *testing.T) {
	references := []registry.Reference{{Name: "money.json", Schema: registry.Schema{Text: `{"type":"number"}`}}}
	for _, c := range []struct{ schema, valid, invalid, want string }{
		{`{"type":["integer","null"]}`, `1.0`, `1.5`, "has the type number instead of integer or null"},
		{`{"$ref":"http://json-schema.org/draft-07/schema#"}`, `{"type":"string"}`, `1`, "instead of object or boolean"},
		{`{"maximum":1,"$schema":"https://json-schema.org/draft/2020-12/schema",` +
			`"$ref":"https://json-schema.org/draft/2020-12/meta/validation#/$defs/nonNegativeInteger"}`, `1`, `2`, "maximum"},
		{`{"enum":[{"a":1}]}`, `{"a":1.0}`, `{"a":"1"}`, "not among"},
		{`{"maximum":9007199254740992}`, `9007199254740992`, `9007199254740993`, "where maximum is"},
		{`{"minimum":1,"exclusiveMinimum":true}`, `2`, `1`, "where minimum is 1"},
		{`{"multipleOf":0.01}`, `19.99`, `0.001`, "multiple"},
		{`{"maxLength":1,"pattern":"\\u00e9"}`, `"é"`, `"e"`, "pattern"},
		{`{"properties":{"a":{"items":{"required":["b"]}}}}`, `{"a":[]}`, `{"a":[{}]}`, `/a/0 lacks the required`},
		{`{"patternProperties":{"^x":true},"additionalProperties":false}`, `{"x1":1}`, `{"y":1}`, "/y is not allowed"},
		{`{"items":[true],"additionalItems":false}`, `[1]`, `[1,2]`, "/1 is not allowed"},
		{`{"uniqueItems":true}`, `[1,"1"]`, `[1,1.0]`, "equal items"},
		{`{"contains":{"const":1},"maxContains":1}`, `[1,2]`, `[1,1]`, "maxContains"},
		{`{"oneOf":[{"minimum":1},{"minimum":2}]}`, `1`, `2`, "2 branches"},
		{`{"if":{"const":1},"else":{"not":{"const":2}}}`, `1`, `2`, "must not match"},
		{`{"dependencies":{"a":["b"]}}`, `{"b":1}`, `{"a":1}`, `"b"`},
		{`{"$id":"https://x.test/a","$ref":"money.json","const":1}`, `2`, `""`, "instead of number"},
		{`{` + draft2020 + `,"$defs":{"a/b":{"properties":{"a":true}}},"$ref":"#/$defs/a~1b",` +
			`"unevaluatedProperties":false}`, `{"a":1}`, `{"b":1}`, "/b is not allowed"},
		{`true`, `1`, `1 2`, "not valid JSON"},
		{`{"type":"array","items":{"$ref":"#"}}`, `[[]]`,
			strings.Repeat("[", 21) + "1" + strings.Repeat("]", 21), "..." + strings.Repeat("/0", 20) + " has"},

		// Where there is no answer, a negation must not turn that into a success.
		{`{"items":{"not":{"$ref":"file:///etc/passwd"}}}`, `[]`, `[1]`, "no target"},
		{`{"items":{"not":{"pattern":"(a"}}}`, `[]`, `["b"]`, "not supported"},
		{`{"pattern":"^(?!x)\\p{L}+$"}`, `"éx"`, `"xé"`, "does not match"},
		{`{"pattern":"^(?=a)\\w\\_$"}`, `"a_"`, `"b_"`, "does not match"},
		{`{"pattern":"^(?=a)(a|aa)+$"}`, `"a"`, `"` + strings.Repeat("a", 99) + `b"`, "too many steps"},
		{`{"pattern":"(?=a)` + strings.Repeat("(a|", 300) + strings.Repeat(")*", 300) + `"}`,
			`1`, `"a"`, "not supported"},
		{`{"items":{"$ref":"#/items"}}`, `[]`, `[1]`, "refers to itself"},
		{`{"minimum":0}`, `1e300`, `1e999999999`, "too many digits"},
		{`{"allOf":[{"items":{"$ref":"#"}},{"items":{"$ref":"#"}}]}`, `[[]]`,
			strings.Repeat("[", 60) + strings.Repeat("]", 60), "too many steps"},
	} {
		validate, err := New(registry.Schema{Text: c.schema, References: references})
		if err != nil {
			t.Fatal(err)
		}
		if err := validate([]byte(c.valid)); err != nil {
			t.Errorf("%s rejects %s: %v", c.schema, c.valid, err)
		}
		if err := validate([]byte(c.invalid)); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s with %s: error %v, want %q", c.schema, c.invalid, err, c.want)
		}
	}
}

// FuzzValidate checks that no schema and no document causes a panic.
func FuzzValidate(f *testing.F) {
	f.Add(`{"properties":{"a":{"$ref":"#/definitions/0"}},"definitions":[{"$id":"b#c","type":5}]}`, `{"a":[1]}`)
	f.Fuzz(func(_ *testing.T, schema, document string) {
		if validate, err := New(registry.Schema{Text: schema}); err == nil {
			_ = validate([]byte(document))
		}
	})
}
