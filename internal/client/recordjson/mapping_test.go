package recordjson

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/itchyny/gojq"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/kit/jsonvalue"
	"github.com/moldau/moldau/internal/testkit/jsongen"
)

func applyMapping(t *testing.T, m *Mapping, source *kgo.Record) (records []*kgo.Record, err error) {
	in := new(Decoder).Skim(t.Context(), source)
	results, err := m.Apply(t.Context(), nil, &in)
	for _, result := range results {
		r := new(kgo.Record)
		encoder := MappedEncoder{Encoder: Encoder{Topic: result.Topic}}
		if err := encoder.Encode(t.Context(), &in, &result, r); err != nil {
			return nil, err
		}
		records = append(records, r)
	}
	return records, err
}

func TestMappings(t *testing.T) {
	const value = `{"z": 1.50, "id":9007199254740993,"who":{"email":"a@b","name":"Zo\u00eb"},"items":[{"n":1},{"n":2}]}`
	headers := []kgo.RecordHeader{{Key: "b", Value: []byte{0xff}}, {Key: "a", Value: []byte("1")}, {Key: "a"}}
	const same = ` in "\xff\x00" 5 [{b [255]} {a [49]} {a []}]`
	for _, c := range []struct {
		filter, route, edit string
		value               string // "" is the usual one, and "null" a tombstone
		want                string
	}{
		{want: value + same},
		{filter: ".value.z > 2"},
		{filter: ".value.z > 1", edit: "del(.value.absent?)", want: value + same},
		{edit: "del(.value.who.email, .value.items)", want: `{"z":1.50,"id":9007199254740993,"who":{"name":"Zo\u00eb"}}` + same},
		{edit: `.value |= {id: (.id + 1), z}`, want: `{"z":1.50,"id":9007199254740994}` + same},
		{edit: `.value = .value.items[]`, want: `{"n":1}` + same + `|{"n":2}` + same},
		{edit: `.value |= .after`, value: `{"after":{"z":{}},"after":{"z":1, "a":2}}`, want: `{"z":1, "a":2}` + same},
		{edit: `select(.value.z == "1.5") | .value = "a"`, want: "a" + same},
		{
			route: `"to-\(.value.who.name)"`,
			edit:  `.key = .value.id | .value = null | .timestamp = "2026-01-01T00:00Z" | .headers.a = 2 | .headers.c = "x"`,
			want:  ` to-Zoë "9007199254740993" 1767225600000 [{b [255]} {a [50]} {c [120]}]`,
		},
		{edit: `.value = (.value.who.email | sha256[:8]) | del(.headers)`, want: `7508d8b5 in "\xff\x00" 5 []`},

		{edit: `.value.email = "***"`, value: `{"email":"a@b","email":"***"}`, want: `{"email":"***"}` + same},
		{edit: `del(.value.email)`, value: `{"\u0065mail":"a@b","email":"c@d"}`, want: `{}` + same},
		{edit: `del(.value.who.email)`, value: `{"who":{"email":"a@b"},"who":{}}`, want: "error: "},
		{edit: `del(.value.email)`, value: `{"email":"a@b"`, want: "error: the mapping has failed"},
		{edit: `del(.value.email)`, value: `[{"email":"a@b"}]`, want: "error: the mapping has failed"},
		{edit: `del(.value.email)`, value: "\x00\x00\x00\x00\x01a@b", want: "error: the mapping has failed"},
		{edit: `del(.value.email?)`, value: "\ufeff" + `{"email":"a@b"}`, want: "error: the mapping has failed"},
		{edit: `.value = .value.typo`, want: "error: the mapping has failed: .value.typo gives null for .value"},
		{edit: `.value |= .typo`, want: "error: the mapping has failed: .typo gives null for .value"},
		{edit: `.key = .value.typo`, want: "error: the mapping has failed: .value.typo gives null for .key"},
		{edit: `.key = (.value.typo // null)`, want: value + ` in "" 5`},
		{edit: `.value |= with_entries(.value = .typo)`, value: `{"a":1}`, want: `{"a":null}` + same},
		{edit: `del(.email)`, want: "error: invalid mapping: a record has no .email"},
		{edit: `.value | del(.id)`, want: "error: the mapping must return a record"},
		{edit: `{value: .value}`, want: "error: the mapping must return a record"},
		{edit: `.offset = 1`, want: "error: invalid mapping: .offset cannot be changed"},
		{edit: `.value = range(1e9)`, want: "error: the mapping has more than 10000 results"},

		{filter: ".value.z > 1", edit: `.value.email |= ascii_downcase`, value: "null", want: "null" + same},
		{filter: `.key == "other"`, value: "null"},
		{filter: `(.key == "other") and .value.z > 1`, value: "null"},
		{edit: `select(.key == "other")`, value: "null"},
		{edit: `select(.value.z > 1 and .key == "other") | del(.value.email)`, value: "null"},
		{edit: `.key = "k" | .value.email = "***"`, value: "null", want: `null in "k" 5`},
		{edit: `.key = .value.id`, value: "null", want: "error: the record is a tombstone"},
		{route: `if .value.z > 1 then "a" else "b" end`, value: "null", want: "error: the record is a tombstone"},
		{edit: `if .value.z > 1 then .topic = "a" end`, value: "null", want: "error: the record is a tombstone"},
		{route: `if .value == null then "a", "b" else .value.to end`, value: "null", want: `null a "\xff\x00"`},
		{route: `.headers.b`, edit: `.topic = "a" | del(.value.email)`, value: "null", want: `null a "\xff\x00"`},
		{edit: `select(.value.z > 1) | .key = "k"`, value: "null", want: "error: the record is a tombstone"},
	} {
		source := &kgo.Record{Topic: "in", Key: []byte{0xff, 0}, Timestamp: time.UnixMilli(5), Headers: headers}
		switch c.value {
		case "":
			source.Value = []byte(value)
		case "null":
		default:
			source.Value = []byte(c.value)
		}
		var records []*kgo.Record
		m, err := NewMapping(c.filter, c.route, c.edit, nil)
		if err == nil {
			records, err = applyMapping(t, m, source)
		}
		var texts []string
		for _, r := range records {
			text := string(r.Value)
			if r.Value == nil && source.Value == nil {
				text = "null"
			}
			texts = append(texts, fmt.Sprintf("%s %s %q %d %v", text, r.Topic, r.Key, r.Timestamp.UnixMilli(), r.Headers))
		}
		got := strings.Join(texts, "|")
		if err != nil {
			got = "error: " + err.Error()
		}
		if !strings.HasPrefix(got, c.want) || (c.want == "" && got != "") {
			t.Errorf("%+v:\ngot  %s\nwant %s", c, got, c.want)
		}
	}
}

func TestManyResultsTakeLinearWork(t *testing.T) {
	for edit, form := range map[string]string{
		`.value = .value.items[]`:                 `{"sku":%d,"a":1}`,
		`.value = .value.items[] | .value.a += 1`: `{"a":2,"sku":%d}`,
		`.value.items = .value.items[].sku`:       `{"id":7,"items":%d}`,
	} {
		var items []string
		for i := range 1000 {
			items = append(items, fmt.Sprintf(`{"sku":%d,"a":1}`, i))
		}
		source := &kgo.Record{Value: []byte(`{"id":7,"items":[` + strings.Join(items, ",") + "]}")}
		records := must(applyMapping(t, must(NewMapping("", "", edit, nil)), source))
		// An edit allocates as much as the text that it reads.
		edited := 0
		for i, r := range records {
			if want := fmt.Sprintf(form, i); string(r.Value) != want {
				t.Fatalf("%s: got %s, want %s", edit, r.Value, want)
			}
			if cap(r.Value) >= len(source.Value) {
				edited++
			}
		}
		if len(records) != len(items) || edited > editsOfOriginalMax {
			t.Errorf("%s: %d of %d results have read the whole record", edit, edited, len(records))
		}
	}
}

func TestEndlessMappingEnds(t *testing.T) {
	if testing.Short() {
		t.Skip("takes all steps")
	}
	if got := mapOne(t, "until(false; .)", &kgo.Record{Value: []byte("a")}); !strings.Contains(got, "too many steps") {
		t.Error(got)
	}
}

func randomEdit(r *rand.Rand, depth int) string {
	forms := []string{"del(P)", "del(P, P)", "P = 1", "P = P", "P |= {a: .b}", "P += 1", "P //= P", "P = [P]", "select(P)"}
	if depth > 0 {
		forms = append(forms, "E | E", "E | E", "E, E", "if P then E else E end", "if P == P then E end")
	}
	form := jsongen.Pick(r, forms)
	for strings.Contains(form, "P") {
		path := ".value"
		for range r.IntN(3) {
			path += jsongen.Pick(r, []string{".a", ".a", ".b", ".b", `."ü"`, "[]", "[0]", ".a?"})
		}
		form = strings.Replace(form, "P", path, 1)
	}
	for strings.Contains(form, "E") {
		form = strings.Replace(form, "E", "("+randomEdit(r, depth-1)+")", 1)
	}
	return form
}

// A mapping parses a part of a value and copies the rest. The reference parses and writes all of it.
func TestEditsOfSkimmedRecordsEqualThoseOfAFullDecode(t *testing.T) {
	r := rand.New(rand.NewPCG(4, 4))
	changed, masked := 0, 0
	for range 600 {
		text := randomEdit(r, 2)
		m := must(NewMapping("", "", text, nil))
		if m.masks != nil {
			masked++
		}
		for range 10 {
			source := &kgo.Record{Value: jsongen.Text(r)}
			in := new(Decoder).Skim(t.Context(), source)
			full := fullInput(t, in.Complete())
			want, wantErr := editedValues(m.edit.Run(full.members))
			results, err := m.Apply(t.Context(), nil, &in)
			isRefused := errors.Is(err, errNotAnObject) || m.checkParsed(&in, full) != nil
			if _, isObject := full.members["value"].(map[string]any); isRefused && !isObject {
				continue
			}
			if strings.Contains(fmt.Sprint(err), jsonvalue.ErrRepeatedName.Error()) {
				continue
			}
			var got []any
			for _, result := range results {
				if result.Value == nil {
					got = append(got, must(jsonvalue.Parse(must(gojq.Marshal(full.members["value"])))))
					continue
				}
				changed++
				got = append(got, must(jsonvalue.Parse(result.Value)))
			}
			if (err == nil) != (wantErr == nil) || (err == nil && !reflect.DeepEqual(got, want)) {
				t.Fatalf("%s on %q:\ngot  %v, %v\nwant %v, %v", text, source.Value, got, err, want, wantErr)
			}
		}
	}
	if changed < 500 || masked < 30 {
		t.Errorf("only %d results are changed, and %d mappings are masks", changed, masked)
	}
}

func editedValues(outputs gojq.Iter) (values []any, err error) {
	for {
		output, ok := outputs.Next()
		if err, failed := output.(error); failed || !ok {
			return values, err
		}
		value, isKept := output.(map[string]any)["value"]
		if !isKept {
			return nil, errNotARecord
		}
		values = append(values, must(jsonvalue.Parse(must(gojq.Marshal(value)))))
	}
}
