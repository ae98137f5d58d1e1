package jsonvalue

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/moldau/moldau/internal/testkit/jsongen"
)

// checkParse compares ParseSelected with encoding/json.
func checkParse(t *testing.T, text []byte, selection Selection) (isValid bool) {
	got, err := ParseSelected(text, selection)
	isValid = json.Valid(text) && utf8.Valid(text)
	if (err == nil) != isValid {
		t.Fatalf("%q with %v: error %v", text, selection, err)
	}
	if !isValid {
		return false
	}
	var whole any
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&whole); err != nil {
		t.Fatal(err)
	}
	if want := prune(whole, selection); !reflect.DeepEqual(got, want) {
		t.Fatalf("%q with %v:\ngot  %#v\nwant %#v", text, selection, got, want)
	}
	return true
}

func prune(value any, selection Selection) any {
	if selection == nil {
		return value
	}
	switch value := value.(type) {
	case []any:
		return make([]any, min(len(value), 1))
	case map[string]any:
		pruned := map[string]any{}
		for name, inner := range selection {
			if member, ok := value[name]; ok {
				pruned[name] = prune(member, inner)
			}
		}
		return pruned
	}
	return value
}

func randomSelection(r *rand.Rand, depth int) Selection {
	if r.IntN(depth+1) == 0 {
		return nil
	}
	selection := Selection{}
	for range r.IntN(4) {
		selection[jsongen.Pick(r, jsongen.Names)] = randomSelection(r, depth-1)
	}
	return selection
}

func TestParseEqualsAFullDecode(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	const cases = 10_000
	valid := 0
	for range cases {
		if checkParse(t, jsongen.Text(r), randomSelection(r, 2)) {
			valid++
		}
	}
	if valid < cases/2 || valid > cases*19/20 {
		t.Errorf("%d of %d texts are valid", valid, cases)
	}
}

func TestDeepNestingIsRejected(t *testing.T) {
	const depth = 100_000
	if _, err := Parse([]byte(strings.Repeat("[", depth) + strings.Repeat("]", depth))); err == nil {
		t.Error("no error")
	}
}

func TestMembersThatAreNotSelectedAllocateNothing(t *testing.T) {
	allocations := func(others int) float64 {
		text := []byte(`{` + strings.Repeat(`"b":[{"c":"d"}],`, others) + `"a":1}`)
		selection := Selection{"a": nil}
		return testing.AllocsPerRun(100, func() { _, _ = ParseSelected(text, selection) })
	}
	const poolMisses = 5 // the race detector drops pooled objects
	if few, many := allocations(1), allocations(100); many > few+poolMisses {
		t.Errorf("%v allocations with 1 other member, and %v with 100", few, many)
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(`{"a":{"b":[1,"\ud800"]},"\u0061":1e9}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		checkParse(t, text, nil)
		checkParse(t, text, Selection{"a": {"b": nil}})
	})
}
