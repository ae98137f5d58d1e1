// Package avro compares the registry's verdicts and canonical texts with those of Apache Avro.
package avro

import (
	"cmp"
	"flag"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/schemaformat"
	"github.com/moldau/moldau/test/support/peers"
)

var pairCount = flag.Int("pairs", 3000, "number of generated pairs of schemas")

func TestGeneratedPairs(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a JVM")
	}
	if err := peers.CheckPrerequisites(); err != nil {
		peers.SkipOrFail(t, err)
	}
	var pairs []string
	for seed := range *pairCount {
		previous, next := generatePair(uint64(seed))
		pairs = append(pairs, previous+"\t"+next)
	}
	counts := make(map[string]int)
	differences := 0
	for i, want := range askJava(t, pairs) {
		previous, next, _ := strings.Cut(pairs[i], "\t")
		if got := judge(t, previous, next); got != want {
			t.Errorf("pair %d\nold  %s\nnew  %s\ngot  %s\nwant %s", i, previous, next, got, want)
			differences++
		}
		if differences == 8 {
			t.FailNow()
		}
		verdict, _, _ := strings.Cut(want, "\t")
		counts[verdict]++
	}
	t.Log(counts)
	for _, verdict := range []string{"B", "F", "BF", "-", "invalid"} {
		if counts[verdict] < len(pairs)/50 {
			t.Errorf("only %d pairs have the verdict %s", counts[verdict], verdict)
		}
	}
}

func askJava(t *testing.T, pairs []string) []string {
	classPath, err := peers.AvroClassPath()
	if err != nil {
		t.Fatal(err)
	}
	java := peers.JavaCommand(t.Context(), "-cp", classPath, "Verdicts.java")
	java.Stdin = strings.NewReader(strings.Join(pairs, "\n"))
	var stderr strings.Builder
	java.Stderr = &stderr
	out, err := java.Output()
	answers := strings.Split(strings.TrimSpace(string(out)), "\n")
	if err != nil || len(answers) != len(pairs) {
		t.Fatalf("%d answers for %d pairs: %v\n%s", len(answers), len(pairs), err, &stderr)
	}
	return answers
}

// judge answers as Verdicts.java does.
func judge(t *testing.T, texts ...string) string {
	var schemas []*schemaformat.Schema
	for _, text := range texts {
		s, err := schemaformat.Parse(schemaformat.Source{Type: schemaformat.Avro, Text: text}, nil)
		if err != nil {
			return "invalid"
		}
		schemas = append(schemas, s)
	}
	verdict := ""
	for direction, letter := range []string{schemaformat.Backward: "B", schemaformat.Forward: "F"} {
		found, err := schemaformat.Check(schemas[0], schemas[1], schemaformat.Direction(direction), schemaformat.Strict)
		if err != nil {
			t.Fatal(err)
		}
		// Java ignores logical types.
		found = slices.DeleteFunc(found, func(i schemaformat.Incompatibility) bool {
			return strings.Contains(i.Message, "would read as")
		})
		if len(found) == 0 {
			verdict += letter
		}
	}
	// Java drops the leading dot of an alias, although that changes its meaning.
	text := strings.ReplaceAll(schemas[1].Text(), `"aliases":[".`, `"aliases":["`)
	return cmp.Or(verdict, "-") + "\t" + text
}
