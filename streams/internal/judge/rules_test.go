package judge

import (
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const root = "../../.."

// TestRules: each rule of docs/streams/contract.md is shown, by a test with its id in the comment above it or by a plan that is tried. Those about
// what the library does not have are marked there.
func TestRules(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(filepath.Join(root, "docs/streams/contract.md"))
	if err != nil {
		t.Fatal(err)
	}
	coveredBy := make(map[string]string) // by what
	for _, dir := range []string{"streams", "test/streams", "test/transactions", "cmd/moldau/streams_test.go"} {
		collectTestRules(t, filepath.Join(root, dir), coveredBy)
	}
	for _, p := range readPlans(t) {
		unsupported := unsupportedError("")
		_, err := buildPlan(p)
		for _, rule := range p.rules {
			if !strings.Contains(string(text), "**"+rule+"**") {
				t.Errorf("%s shows the rule %s, which the contract does not have", p.name, rule)
			}
			if !errors.As(err, &unsupported) {
				coveredBy[rule] = p.name
			}
		}
	}
	rules := regexp.MustCompile(`(?m)^\| \**([SJ]-?\d+[a-z]?)\** \| (.*)`).FindAllStringSubmatch(string(text), -1)
	if len(rules) < 100 {
		t.Fatalf("only %d rules were found", len(rules))
	}
	for _, rule := range rules {
		id, ruleText, absent := rule[1], []rune(rule[2]), strings.Contains(rule[2], "[not here]")
		switch by := coveredBy[id]; {
		case by == "" && !absent:
			t.Errorf("no test shows %s: %s", id, string(ruleText[:min(len(ruleText), 100)]))
		case by != "" && absent:
			t.Errorf("%s is marked as not here, and %s shows it", id, by)
		}
	}
}

// collectTestRules notes which rules tests name, in a file or below a directory.
func collectTestRules(t *testing.T, root string, coveredBy map[string]string) {
	t.Helper()
	err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
		if err != nil {
			return err
		}
		for _, d := range file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && strings.HasPrefix(f.Name.Name, "Test") {
				for _, id := range regexp.MustCompile(`\b(S-|J)\d+[a-z]?\b`).FindAllString(f.Doc.Text(), -1) {
					coveredBy[id] = f.Name.Name
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
