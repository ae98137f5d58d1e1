package recordjson

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/jsongen"
)

// mapOne returns the key, the value and the headers of the results, or the error.
func mapOne(t *testing.T, edit string, source *kgo.Record) string {
	m, err := NewMapping("", "", edit, Secrets{"salt": []byte("key")})
	if err != nil {
		return "error: " + err.Error()
	}
	source.Topic = "in"
	records, err := applyMapping(t, m, source)
	if err != nil {
		return "error: " + strings.TrimPrefix(err.Error(), "the mapping has failed: ")
	}
	var text []byte
	for _, r := range records {
		text = fmt.Appendf(text, "%s%s", r.Key, r.Value)
		for _, h := range r.Headers {
			text = fmt.Appendf(text, " %s=%s", h.Key, h.Value)
		}
	}
	return string(text)
}

func TestMasks(t *testing.T) {
	const lacks, inString, unparsed = "error: the record lacks ", "leads into a string", "is not valid JSON"
	for _, c := range []struct{ edit, key, value, headers, want string }{
		{edit: `del(.value.emial)`, value: `{"email":1}`, want: lacks + ".value.emial;"},
		{edit: `del(.value.a, .value.a)`, value: `{"a":1,"b":2}`, want: `{"b":2}`},
		{edit: `del(.key.emial)`, key: `{"email":1}`, value: `{}`, want: lacks + ".key.emial;"},
		{edit: `del(.headers["x-user"])`, value: `{}`, headers: "X-User=1", want: lacks + `.headers["x-user"];`},
		{edit: `.value.a |= map(del(.emial))`, value: `{"a":[{"email":1}]}`, want: lacks + ".emial;"},
		{edit: `del(.value.a[].b)`, value: `{"a":[{"b":1},{"c":1}]}`, want: lacks},
		{edit: `del(.value.a[2])`, value: `{"a":[1,2]}`, want: lacks},
		{edit: `del(.value.a[-1], .value.a[:1])`, value: `{"a":[1,2,3]}`, want: `{"a":[2]}`},
		{edit: `del(.value[.value.name])`, value: `{"name":"a","a":1}`, want: `{"name":"a"}`},
		{edit: `del(.value["a", "b"])`, value: `{"a":1}`, want: lacks},
		{edit: `del(.value."\(.key)")`, key: "a", value: `{"a":1}`, want: `a{}`},
		{edit: `del(.value.a)? // .`, value: `{"b":1}`, want: lacks},
		{edit: `def mask(f): f |= sha256; mask(.value.a)`, value: `{"b":1}`, want: lacks + ".value.a;"},
		{edit: `def secret: .value.a; del(secret)`, value: `{"b":1}`, want: lacks + ".value.a;"},
		{edit: `if .value.b > 1 then del(.value.a) end`, value: `{"b":1}`, want: `{"b":1}`},
		{edit: `.value = .value.who | del(.value.a)`, value: `{"who":{"a":1}}`, want: `{}`},
		{edit: `del(.value.a // .value.b)`, value: `{"b":1}`, want: `{}`},

		{edit: `del(.value.a?, .value.b.c?)`, value: `{"b":1}`, want: `{"b":1}`},
		{edit: `.value.n? |= "*"`, value: `{}`, want: `{}`},
		{edit: `.value.n? |= (. // 0) + 1`, value: `{}`, want: `{"n":1}`},
		{edit: `.value.n = (.value.n // 0) + 1 | .value.m = .value.mm`, value: `{}`, want: `{"m":null,"n":1}`},
		{edit: `.value.a = (.value.a | sha256)`, value: `{"b":1}`, want: lacks + ".value.a;"},
		{edit: `.value.a = .value.a[:1] + "*"`, value: `{"a":"xy"}`, want: `{"a":"x*"}`},
		{edit: `del(.value.a.b?)`, value: `{"a":[{"b":1}]}`, want: "names a field of a list"},
		{edit: `del(.value.a[]?.b)`, value: `{"a":[{"c":1}]}`, want: lacks},
		{edit: `del(.value.a[]?.b, .value.c?.d)`, value: `{"c":{}}`, want: `{"c":{}}`},
		{edit: `.value.a |= gsub("\\d"; "*")`, value: `{"a":null}`, want: `{"a":null}`},
		{edit: `.value.a |= (. // error("no a"))`, value: `{"a":null}`, want: "error: no a"},
		{edit: `.value.a.b |= sha256`, value: `{"a":null}`, want: `{"a":null}`},
		{edit: `.value.a[0].b |= 1 | del(.value.c[].d)`, value: `{"a":[],"c":null}`, want: `{"a":[],"c":null}`},
		{
			edit: `.value.a |= ascii_downcase | del(.value.b)`, value: `{"b":1}`, headers: `pg.omitted=["a"]`,
			want: `{} pg.omitted=["a"]`,
		},
		{
			edit: `.value |= {a, c}`, value: `{"a":1,"b":2}`, headers: `pg.types={"a":"int","b":"int"} pg.omitted=["c","d"] pg.op=u`,
			want: `{"a":1} pg.types={"a":"int"} pg.omitted=["c"] pg.op=u`,
		},
		{
			edit: `del(.value.b, .value.d)`, value: `{"a":1,"b":2}`, headers: `pg.types={"a":"int","b":"int"} pg.omitted=["d"]`,
			want: `{"a":1} pg.types={"a":"int"}`,
		},
		{
			edit: `.value.b = "*" | del(.value.c)`, value: `{"a":1,"b":2,"c":3}`, headers: `pg.exact={"a":"NaN","b":"NaN","c":"NaN"}`,
			want: `{"a":1,"b":"*"} pg.exact={"a":"NaN"}`,
		},
		{edit: `.value = {id: .key}`, key: "k", value: `{"a":1}`, headers: `pg.types={"a":"int"}`, want: `k{"id":"k"}`},
		{edit: `.value |= .a`, value: `{"a":1}`, headers: `pg.types={"a":"int"}`, want: `1`},
		{edit: `del(.headers.a)`, key: "k", headers: "a=1 b=2", want: "k b=2"},
		{edit: `.headers |= del(.a)`, key: "k", headers: "A=1 pg.op=d", want: "k pg.op=d"},
		{edit: `del(.key.a, .headers.a)`, key: `{"b":1}`, want: lacks + ".key.a;"},

		{edit: `del(.value.a.b?)`, value: `{"a":"{\"b\":1}"}`, want: inString},
		{edit: `del(.value.a[]?.b)`, value: `{"a":"[{\"b\":1}]"}`, want: inString},
		{edit: `.value.a.b? = "*"`, value: `{"a":"{\"b\":1}"}`, want: inString},
		{edit: `del(.. | .a?.b?)`, value: `{"a":"{\"b\":1}"}`, want: inString},
		{edit: `.value.a |= (fromjson | del(.b) | tojson)`, value: `{"a":"{\"b\":1}"}`, want: `{"a":"{}"}`},
		{edit: `del(.. | .a?)`, key: "k", value: `{"a":1,"b":["text",{"a":2}]}`, want: `k{"b":["text",{}]}`},
		{edit: `(.. | .a?) |= 0`, value: `{"b":{"a":2}}`, want: `{"b":{"a":0}}`},
		{edit: `.value |= walk(del(.a?))`, value: `{"a":1,"b":"text"}`, want: `{"b":"text"}`},
		{edit: `del(.. | .a?)`, value: `{"a":1,"b":NaN}`, want: unparsed},
		{edit: `del(.. | .a?)`, value: "{\"a\":\"\xe9\"}", want: unparsed},
		{edit: `del(.. | .a?)`, value: `a=1`, want: unparsed},
		{edit: `del(.. | .a?)`, key: `{"a":NaN}`, value: `{}`, want: unparsed},
		{edit: `.value |= if type == "object" then del(.a) end`, value: `{"a":NaN}`, want: unparsed},
		{edit: `.value |= (sub("NaN"; "null") | fromjson | del(.a))`, value: `{"a":NaN}`, want: `{}`},
		{edit: `.value |= gsub("\\d"; "*")`, value: `card 41`, want: `card **`},

		{edit: `.value.a |= .[-4:]`, value: `{"a":4111}`, want: "error: expected an array but got: number"},
		{edit: `.value.a |= . + {}`, value: `{"a":"4111"}`, want: "error: cannot add: string and object"},
		{edit: `.value.a |= tonumber`, value: `{"a":"x4111"}`, want: "error: tonumber cannot be applied to its input"},
		{edit: `.value.a |= error("bad \(.)")`, value: `{"a":4111}`, want: "error: it has raised an error"},
		{edit: `.value.a |= halt_error`, value: `{"a":4111}`, want: "error: it has raised an error"},
		{edit: `.topic = .value.a`, value: `{"a":4111}`, want: "error: the topic has the type number"},
		{edit: `.headers = .value.a`, value: `{"a":4111}`, want: "error: the headers have the type number"},
		{edit: `.timestamp = .value.a`, value: `{"a":4111}`, want: "error: the timestamp is neither"},
		{edit: `.key = .value["4111"]`, value: `{}`, want: `error: .value["…"] gives null`},

		{
			edit: `.value |= hmac($salt)`, value: "The quick brown fox jumps over the lazy dog",
			want: "f7bc83f430538424b13298e6aa6fb143ef4d59a14946175997479dbc2d1a3cd8",
		},
		{edit: `.value = $salt`, want: "error: invalid mapping: variable not defined: $salt"},
		{edit: `.value |= hmac("salt")`, want: "error: invalid mapping: hmac needs the name of a secret"},
		{edit: `.value |= hmac($pepper)`, want: "error: invalid mapping: there is no secret pepper"},
		{edit: `.value = $ENV.SALT`, want: "error: invalid mapping: it cannot read $ENV"},
		{edit: `.value = {a: env}`, want: "error: invalid mapping: it cannot read $ENV"},
	} {
		source := new(kgo.Record)
		if c.key != "" {
			source.Key = []byte(c.key)
		}
		if c.value != "" {
			source.Value = []byte(c.value)
		}
		for header := range strings.FieldsSeq(c.headers) {
			name, value, _ := strings.Cut(header, "=")
			source.Headers = append(source.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
		}
		got := mapOne(t, c.edit, source)
		isSuchAnError := strings.HasPrefix(got, "error: ") && strings.Contains(got, c.want) && strings.Contains(c.want, " ")
		if (got != c.want && !isSuchAnError) || strings.Contains(got, "4111") {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestRandomMasksNeverPassThePlainValue(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 38))
	passed, failed := 0, 0
	for range 500 {
		mask := jsongen.NewMask(r)
		for range 8 {
			record := mask.Record(r)
			source := &kgo.Record{Key: []byte(record.Key), Value: []byte(record.Value)}
			source.Headers = []kgo.RecordHeader{{Key: record.HeaderName, Value: []byte(record.Header)}}
			got := mapOne(t, mask.Expression, source)
			hasFailed := strings.HasPrefix(got, "error: ")
			if strings.Contains(got, jsongen.PlainValue) || (hasFailed && record.Fits) {
				t.Fatalf("%s on %+v: %s", mask.Expression, record, got)
			}
			if hasFailed {
				failed++
			} else {
				passed++
			}
		}
	}
	if min(passed, failed) < 500 {
		t.Errorf("%d records have passed, and %d have failed", passed, failed)
	}
}

func TestErrorsOfEncodersKeepOnlyNames(t *testing.T) {
	cause := fmt.Errorf(`field "email": %.12q is not an int, and %v or %s is too large`, "ann.miller@example.com", 4.111e15, "Zoë")
	got := hideData(cause, []byte(`{"email":"ann.miller@example.com","more":[4111000000000000,"Zoë"]}`)).Error()
	if want := `field "email": … is not an int, and 4.…+15 or … is too large`; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
