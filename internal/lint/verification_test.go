package lint

import (
	"go/ast"
	"io/fs"
	"regexp"
	"strings"
	"testing"
)

// TestVerification checks that every test named in docs/internals/verification.md exists, and that
// each bug in its tables is cited by one of the tests in the same row.
func TestVerification(t *testing.T) {
	t.Parallel()
	const page = "docs/internals/verification.md"
	text, err := fs.ReadFile(repository, page)
	if err != nil {
		t.Fatal(err)
	}
	tests := readTests(t)
	for n, line := range strings.Split(string(text), "\n") {
		names := testName.FindAllString(line, -1)
		for _, name := range names {
			if _, ok := tests[name]; !ok {
				t.Errorf("%s:%d names %s, which does not exist", page, n+1, name)
			}
		}
		if m := catalogueRow.FindStringSubmatch(line); m != nil && len(names) > 0 && !ruleID.MatchString(m[1]) {
			for _, id := range strings.Split(m[1], ", ") {
				if !cites(tests, names, id) {
					t.Errorf("%s:%d: none of the tests of %s cites it, in its name or in its comment", page, n+1, id)
				}
			}
		}
	}
}

var (
	testName     = regexp.MustCompile(`\bTest[A-Z]\w+`)
	catalogueRow = regexp.MustCompile(`^\| \*\*([^*]+)\*\* \|`)
)

// readTests returns the doc comment of every test in the repository, keyed by test name.
func readTests(t *testing.T) map[string]string {
	tests := make(map[string]string)
	for _, s := range sources(t) {
		if !s.test {
			continue
		}
		for _, d := range s.file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && f.Recv == nil && testName.MatchString(f.Name.Name) {
				tests[f.Name.Name] += f.Doc.Text()
			}
		}
	}
	return tests
}

// cites reports whether a named test has an ID such as KAFKA-4529 in its name or comment.
func cites(tests map[string]string, names []string, id string) bool {
	inName := strings.NewReplacer("-", "", " ", "").Replace(id)
	for _, name := range names {
		comment := strings.ReplaceAll(strings.Join(strings.Fields(tests[name]), " "), " issue ", " ")
		if strings.Contains(name, inName) || regexp.MustCompile(regexp.QuoteMeta(id)+`\b`).MatchString(comment) {
			return true
		}
	}
	return false
}
