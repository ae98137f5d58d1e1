package lint

import (
	"go/ast"
	"io/fs"
	"regexp"
	"strings"
	"testing"
)

// goName matches a code span with a Go name, which may be qualified. The capital letter tells it from
// the name of a topic, a file or a config key.
var goName = regexp.MustCompile("`((?:\\w+\\.)*[a-z]*[A-Z]\\w+|(?:\\w+\\.)*\\w*[A-Z]\\w*\\.\\w+)`")

// foreignName matches what only looks like a Go name of the repository: an error code, an environment
// variable, or a name in a library, in Java or in the chart.
var foreignName = regexp.MustCompile(
	`^([A-Z_]+|RawNode|FormatWALSyncChunks|tls\.Conn\.Close|X500Principal|applyConfigMap|preStop)$`)

// TestNarrativesNameExistingCode checks the names of functions, types and tests on the design pages.
func TestNarrativesNameExistingCode(t *testing.T) {
	t.Parallel()
	declared := declaredNames(t)
	pages, err := fs.Glob(repository, "docs/internals/*.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range append(pages, "ARCHITECTURE.md", "docs/internals/format/offset-metadata.md") {
		if strings.HasSuffix(page, "contract.md") { // the contracts describe Kafka's code
			continue
		}
		text, err := fs.ReadFile(repository, page)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range goName.FindAllStringSubmatch(string(text), -1) {
			if !declared[match[1]] && !foreignName.MatchString(match[1]) {
				t.Errorf("%s names %s, which does not exist", page, match[1])
			}
		}
	}
}

// declaredNames returns the functions, types, methods, fields and constants of the repository. A method is
// there as method, Type.method and package.Type.method, and the others likewise.
func declaredNames(t *testing.T) map[string]bool {
	names := make(map[string]bool)
	for _, s := range sources(t) {
		add := func(parts ...string) {
			parts = append([]string{s.file.Name.Name}, parts...)
			for i := range parts {
				names[strings.Join(parts[i:], ".")] = true
			}
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				if n.Recv == nil {
					add(n.Name.Name)
				} else {
					add(firstIdentifier(n.Recv.List[0].Type), n.Name.Name)
				}
				return false
			case *ast.ValueSpec:
				for _, name := range n.Names {
					add(name.Name)
				}
			case *ast.TypeSpec:
				add(n.Name.Name)
				for _, field := range fieldNames(n.Type) {
					add(n.Name.Name, field)
				}
			}
			return true
		})
	}
	return names
}

// firstIdentifier returns T for a receiver such as *T[K].
func firstIdentifier(receiver ast.Expr) string {
	for n := range ast.Preorder(receiver) {
		if id, ok := n.(*ast.Ident); ok {
			return id.Name
		}
	}
	return ""
}

// fieldNames returns nil unless typ is a struct.
func fieldNames(typ ast.Expr) (names []string) {
	s, ok := typ.(*ast.StructType)
	if !ok {
		return nil
	}
	for _, field := range s.Fields.List {
		for _, name := range field.Names {
			names = append(names, name.Name)
		}
	}
	return names
}
