package lint

import (
	"bytes"
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

const module = "github.com/moldau/moldau"

// repositoryDir is the root of the repository. All other paths in this package are relative to it.
//
// The tests must not change to it in TestMain. `go test` would not notice that, would watch the wrong
// files for changes, and would report a cached success for a repository that breaks the rules.
const repositoryDir = "../.."

var repository = os.DirFS(repositoryDir)

// source is a parsed Go file.
type source struct {
	path     string // relative to the root, with forward slashes
	dir      string // "." for the root
	test     bool
	text     string
	file     *ast.File
	fset     *token.FileSet
	imports  map[string]string // local name → import path
	vars     map[string]bool   // names of the package variables; nil for a test file
	comments map[int]string    // comment text by the line that it ends on
}

// sources returns every Go file in the repository, regardless of build constraints. The files are
// parsed once and shared between tests, which must not modify them.
func sources(t *testing.T) []*source {
	t.Helper()
	all, err := parsed()
	if err != nil {
		t.Fatal(err)
	}
	return all
}

var parsed = sync.OnceValues(func() ([]*source, error) {
	var all []*source
	vars := make(map[string]map[string]bool) // by directory
	err := walk(func(name string, text []byte) error {
		if path.Ext(name) != ".go" {
			return nil
		}
		s, err := parse(name, text)
		if err != nil {
			return err
		}
		all = append(all, s)
		if s.test {
			return nil
		}
		if vars[s.dir] == nil {
			vars[s.dir] = make(map[string]bool)
		}
		s.vars = vars[s.dir]
		for _, v := range s.packageVariables(func(*ast.GenDecl, *ast.ValueSpec) bool { return true }) {
			s.vars[v.Name] = v.Name != "_"
		}
		return nil
	})
	return all, err
})

func parse(name string, text []byte) (*source, error) {
	fset := token.NewFileSet()
	f, err := parser.ParseFile(fset, name, text, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	s := &source{
		text:     string(text),
		path:     name,
		dir:      path.Dir(name),
		test:     strings.HasSuffix(name, "_test.go"),
		file:     f,
		fset:     fset,
		imports:  make(map[string]string),
		comments: commentsByLine(fset, f),
	}
	for _, imp := range f.Imports {
		p := unquote(imp.Path)
		local := path.Base(strings.TrimSuffix(p, "/v2"))
		if imp.Name != nil {
			local = imp.Name.Name
		}
		s.imports[local] = p
	}
	return s, nil
}

func commentsByLine(fset *token.FileSet, f *ast.File) map[int]string {
	comments := make(map[int]string)
	for _, g := range f.Comments {
		for _, c := range g.List {
			comments[fset.Position(c.End()).Line] = c.Text
		}
	}
	return comments
}

func unquote(lit *ast.BasicLit) string {
	s, err := strconv.Unquote(lit.Value)
	if err != nil {
		return lit.Value
	}
	return s
}

func (s *source) line(at token.Pos) int { return s.fset.Position(at).Line }

// uses calls fn for each reference in the file to an identifier of the package pkg.
func (s *source) uses(pkg string, fn func(at token.Pos, name string)) {
	ast.Inspect(s.file, func(n ast.Node) bool {
		if sel, ok := n.(*ast.SelectorExpr); ok {
			if id, ok := sel.X.(*ast.Ident); ok && s.imports[id.Name] == pkg {
				fn(sel.Pos(), sel.Sel.Name)
			}
		}
		return true
	})
}

// walk calls fn for every source file and document in the repository. It skips test data and build
// output.
func walk(fn func(name string, text []byte) error) error {
	return fs.WalkDir(repository, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		base := d.Name()
		if d.IsDir() {
			if name != "." &&
				((base[0] == '.' && base != ".ci") ||
					slices.Contains([]string{"testdata", "bin", "moldau-data", "node_modules"}, base)) {
				return fs.SkipDir
			}
			return nil
		}
		if !slices.Contains([]string{".go", ".md", ".sh", ".java", ".py", ".js", ".xml", ".yml", ""},
			path.Ext(base)) {
			return nil
		}
		text, err := fs.ReadFile(repository, name)
		if err != nil {
			return err
		}
		return fn(name, text)
	})
}

// within reports whether dir is one of the named directories or is below one of them.
func within(dir string, names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool {
		return dir == name || strings.HasPrefix(dir, name+"/")
	})
}

// run runs a command in the root of the repository and returns its standard output.
func run(t *testing.T, name string, args ...string) []byte {
	t.Helper()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir = repositoryDir
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(cmd.Args, " "), err, stderr.Bytes())
	}
	return out
}

// decodeAll decodes a stream of JSON values.
func decodeAll[T any](t *testing.T, b []byte) (all []T) {
	t.Helper()
	for d := json.NewDecoder(bytes.NewReader(b)); ; {
		var v T
		if err := d.Decode(&v); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatal(err)
		}
		all = append(all, v)
	}
}
