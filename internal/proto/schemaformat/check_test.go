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
	for _, p := range recordedPairs(t) {
		p.check(t)
	}
}
