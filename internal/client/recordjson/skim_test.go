package recordjson

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/jsongen"
)

func randomPath(r *rand.Rand) string {
	steps := []string{".a", ".a", ".b", `."ü"`, `["a b"]`, "[]", "[0]", "[1:]", ".a?"}
	path := jsongen.Pick(r, []string{".value", ".value", ".value", ".key", "(.)"})
	for range r.IntN(3) {
		path += jsongen.Pick(r, steps)
	}
	return path
}

func randomExpression(r *rand.Rand, depth int) string {
	if depth == 0 {
		return randomPath(r)
	}
	form := jsongen.Pick(r, []string{
		"X", "X == X", "X > 1", "X + X", "X and X", "X // X", "X, X", "X | .a", "X | .b.a", "X | length", "X | keys",
		"X | type", "X | tostring", `X | has("a")`, "X | select(.a) | .b", "select(X) | .value.b", "X | 1", "-(X)",
		"if X then X else X end", "if X then X elif X then X end", "any(X; .a)", "all(X; .b != 1)", "X | any",
		"X or X", `X <= "1"`, "X != null", "X == [1]", "X < -1.5",
		"X | ..", "X | IN(1, 2)", "(X).a", "first(X)", "X | .a // .b", "X | if .a then .b end",
	})
	for strings.Contains(form, "X") {
		form = strings.Replace(form, "X", "("+randomExpression(r, r.IntN(depth))+")", 1)
	}
	return form
}

func randomRecord(r *rand.Rand) *kgo.Record {
	return &kgo.Record{Topic: "t", Key: jsongen.Text(r), Value: jsongen.Text(r)}
}

// fullInput is the input of an expression, made by encoding/json from the JSON form.
func fullInput(t *testing.T, r Record) input {
	in := must(newInput(&r, wantedMembers(nil)))
	for name, f := range map[string]Field{"key": r.Key, "value": r.Value} {
		var value any
		decoder := json.NewDecoder(bytes.NewReader(f.appendValue(nil)))
		decoder.UseNumber()
		if err := decoder.Decode(&value); err != nil {
			t.Fatal(err)
		}
		in.members[name] = value
	}
	return in
}

func allResults(t *testing.T, e *Expression, in input) (results []any) {
	must(e.find(t.Context(), in, func(v any) bool {
		results = append(results, v)
		return len(results) == 50
	}))
	return results
}

func TestExpressionsOnSkimmedRecordsEqualThoseOnAFullDecode(t *testing.T) {
	r := rand.New(rand.NewPCG(2, 2))
	partial, shortened, informative := 0, 0, 0
	for range 800 {
		text := randomExpression(r, 2)
		e, err := NewExpression(text)
		if strings.Contains(fmt.Sprint(err), "a record has no") {
			continue
		}
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		if slices.ContainsFunc(e.wanted, func(m wantedMember) bool { return m.selection != nil }) {
			partial++
		}
		if e.direct != nil {
			shortened++
		}
		for range 8 {
			source := randomRecord(r)
			skimmed := new(Decoder).Skim(t.Context(), source)
			got := allResults(t, e, must(newInput(&skimmed, e.wanted)))
			want := allResults(t, &Expression{code: e.code}, fullInput(t, skimmed.Complete()))
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("%s on the key %q and the value %q:\ngot  %v\nwant %v", text, source.Key, source.Value, got, want)
			}
			if slices.ContainsFunc(got, isTrue) {
				informative++
			}
		}
	}
	if partial < 50 || shortened < 30 || informative < 1000 {
		t.Errorf("only %d expressions skip members, %d are direct, and %d cases have a result",
			partial, shortened, informative)
	}
}

// searchedForms returns the texts in which a search finds something, each made in the plainest way.
func searchedForms(b []byte) []string {
	forms := []string{string(b)}
	if Detect(b).Format != JSON {
		return forms
	}
	var compacted bytes.Buffer
	_ = json.Compact(&compacted, b)
	var unescaped strings.Builder
	for rest := compacted.String(); rest != ""; {
		before, _, _ := strings.Cut(rest, `"`)
		unescaped.WriteString(before)
		rest = rest[len(before):]
		var content string
		decoder := json.NewDecoder(strings.NewReader(rest))
		if decoder.Decode(&content) == nil {
			fmt.Fprintf(&unescaped, `"%s"`, content)
			rest = rest[decoder.InputOffset():]
		}
	}
	return append(forms, compacted.String(), unescaped.String())
}

func TestSearchOfSkimmedRecordsEqualsAPlainSearch(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 3))
	found := map[bool]int{}
	for range 5000 {
		value, other := jsongen.Text(r), jsongen.Text(r)
		runes := []rune(jsongen.Pick(r, searchedForms(jsongen.Pick(r, [][]byte{value, other}))) + "?")
		start := r.IntN(len(runes))
		text := string(runes[start:min(start+1+r.IntN(12), len(runes))])
		if r.IntN(2) == 0 {
			text = strings.ToUpper(text)
		}
		s := newSearch(text)
		want := len(s.binary) > 0 && !IsText(value) && bytes.Contains(value, s.binary)
		for i, form := range searchedForms(value) {
			lower := []byte(strings.ToLower(form))
			want = want || bytes.Contains(lower, s.lower) || (i > 0 && bytes.Contains(lower, s.compact))
		}
		skimmed := new(Decoder).Skim(t.Context(), &kgo.Record{Value: value})
		if got := must(must(NewFilter("", text)).Match(t.Context(), skimmed)); got != want {
			t.Fatalf("%q in %q: got %t", text, value, got)
		}
		found[want]++
	}
	if min(found[true], found[false]) < 1000 {
		t.Errorf("the outcomes are %v", found)
	}
}

func TestSearchFindsEscapedLetters(t *testing.T) {
	r := new(Decoder).Skim(t.Context(), &kgo.Record{Value: []byte(`{"name": "M\u00fcller", "url": "a\/b"}`)})
	for text, want := range map[string]bool{`MÜLLER`: true, `"name":"Müller"`: true, `a/b`: true, `Muller`: false} {
		if got := must(must(NewFilter("", text)).Match(t.Context(), r)); got != want {
			t.Errorf("%s: got %t", text, got)
		}
	}
}

func TestWordwiseFunctionsEqualTheLibrary(t *testing.T) {
	isControl := func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) }
	for r := range rune(0x250) {
		for _, inserted := range []string{string(r), string([]byte{byte(r)})} {
			for at := range 10 {
				b := []byte("AZ@[az`{ ~"[:at] + inserted + "AZ@[az`{ ~")
				if got, want := IsText(b), utf8.Valid(b) && !bytes.ContainsFunc(b, isControl); got != want {
					t.Fatalf("IsText(%q) is %t", b, got)
				}
				if got := appendLower(nil, b); !bytes.Equal(got, bytes.ToLower(b)) {
					t.Fatalf("%q in lower case is %q", b, got)
				}
			}
		}
	}
}

func TestJSONThatIsTooDeepIsTextForExpressions(t *testing.T) {
	for depth, want := range map[int]string{depthMax: "array", depthMax + 1: "string"} {
		value := strings.Repeat("[", depth) + strings.Repeat("]", depth)
		r := new(Decoder).Skim(t.Context(), &kgo.Record{Value: []byte(value)})
		got := must(Combine(must(NewExpression(".value | type"))).Evaluate(t.Context(), r))
		if string(got[0]) != want {
			t.Errorf("%d levels: %s", depth, got[0])
		}
	}
}
