package lint

import (
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"strings"
	"testing"
)

// TestSource applies checkSource to every Go file.
func TestSource(t *testing.T) {
	t.Parallel()
	for _, s := range sources(t) {
		checkSource(s, func(at token.Pos, format string, args ...any) {
			t.Errorf("%s:%d: %s", s.path, s.line(at), fmt.Sprintf(format, args...))
		})
	}
}

func checkSource(s *source, report reporter) {
	checkNames(s, report)
	if s.test {
		checkSleeps(s, report)
		return
	}
	checkConcurrency(s, report)
	checkChanges(s, report)
	if !within(s.dir, []string{"test"}) { // the test harness caches what it builds
		checkVariables(s, report)
	}
}

// A reporter records a violation.
type reporter func(at token.Pos, format string, args ...any)

// checkNames rejects type and package names that say nothing about their purpose.
func checkNames(s *source, report reporter) {
	ast.Inspect(s.file, func(n ast.Node) bool {
		if ts, ok := n.(*ast.TypeSpec); ok && vagueName.MatchString(ts.Name.Name) {
			report(ts.Pos(), "type %s: the name is too vague; name the type after its purpose", ts.Name.Name)
		}
		return true
	})
	if vagueName.MatchString(s.file.Name.Name) {
		report(s.file.Name.Pos(), "package %s: the name is too vague; name the package after its purpose",
			s.file.Name.Name)
	}
}

var vagueName = regexp.MustCompile(`(?:^|[a-z])(?:[hH]elpers?|[uU]til(?:s|ities)?|[iI]mpl|[cC]ommon|[mM]isc)$`)

// checkSleeps rejects time.Sleep in a test file, unless the file uses the fake clock of
// testing/synctest or tests real processes.
func checkSleeps(s *source, report reporter) {
	if s.imports["synctest"] == "testing/synctest" || within(s.dir, []string{"bench", "test", "internal/client/loadgen"}) {
		return
	}
	s.uses("time", func(at token.Pos, name string) {
		if name == "Sleep" {
			report(at, "time.Sleep in a test is slow and flaky: wait for the event, or use testing/synctest")
		}
	})
}

var (
	// clientDirs are the packages under internal that are not part of the broker. They may start
	// goroutines directly.
	clientDirs = []string{
		"internal/cli", "internal/client", "internal/connector", "internal/testkit", "internal/tools/tiertool",
		"internal/web",
	}
	// synchronousDirs may use neither goroutines nor channels.
	synchronousDirs = []string{
		"internal/config", "internal/core", "internal/proto", "internal/schemaformat", "internal/store",
	}
)

// checkConcurrency checks that the broker starts goroutines only through env.Go, and that the
// synchronous layers use no channels.
func checkConcurrency(s *source, report reporter) {
	if within(s.dir, []string{"internal/kit/env"}) {
		return
	}
	inBroker := s.dir == "." || (within(s.dir, []string{"internal"}) && !within(s.dir, clientDirs))
	checkStart := func(n ast.Node) {
		if inBroker {
			report(n.Pos(), "goroutine bypasses env.Go: tests must be able to control the broker's goroutines")
		}
	}
	ast.Inspect(s.file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.GoStmt:
			checkStart(n)
		case *ast.CallExpr:
			// WaitGroup.Go takes only a function. env.Go also takes a name.
			if sel, ok := n.Fun.(*ast.SelectorExpr); ok && sel.Sel.Name == "Go" && len(n.Args) == 1 {
				checkStart(n)
			}
		case *ast.ChanType, *ast.SelectStmt, *ast.SendStmt:
			if within(s.dir, synchronousDirs) {
				report(n.Pos(),
					"channel in core, proto or store: these layers are synchronous, and internal/node schedules their calls")
			}
		}
		return true
	})
}

// frontEndDirs may change a cluster only through the packages of internal/client.
var frontEndDirs = []string{"internal/cli", "internal/web"}

// changingVerb matches the methods of kadm and the requests of kmsg that change a cluster.
var changingVerb = regexp.MustCompile(`^(New(Ptr)?)?(Incremental)?(Alter|Create|Delete|Elect|Update|Commit)`)

// checkChanges rejects a front end's own request for a change, which would bypass the safety rules.
func checkChanges(s *source, report reporter) {
	if !within(s.dir, frontEndDirs) {
		return
	}
	const why = "%s changes the cluster: call package admin, so that all front ends refuse the same changes"
	s.uses("github.com/twmb/franz-go/pkg/kmsg", func(at token.Pos, name string) {
		if changingVerb.MatchString(name) && strings.HasSuffix(name, "Request") {
			report(at, why, name)
		}
	})
	ast.Inspect(s.file, func(n ast.Node) bool {
		method, ok := n.(*ast.SelectorExpr)
		if !ok {
			return true
		}
		field, ok := method.X.(*ast.SelectorExpr)
		if ok && strings.EqualFold(field.Sel.Name, "kadm") && changingVerb.MatchString(method.Sel.Name) {
			report(method.Pos(), why, method.Sel.Name)
		}
		return true
	})
}

// checkVariables rejects mutable package variables.
func checkVariables(s *source, report reporter) {
	const why = "only sentinel errors, constant tables and pools may be package variables; put mutable state in a struct"
	for _, v := range s.packageVariables(func(gen *ast.GenDecl, spec *ast.ValueSpec) bool {
		return len(spec.Values) == 0 && !mayBeZero(gen, spec)
	}) {
		report(v.Pos(), "variable %s has no value: %s", v.Name, why)
	}
	for _, d := range s.file.Decls {
		fn, ok := d.(*ast.FuncDecl)
		if !ok {
			continue
		}
		local := locals(fn)
		changed := func(at token.Pos, e ast.Expr) {
			if id := root(e); id != nil && s.vars[id.Name] && !local[id.Name] {
				report(at, "variable %s is assigned to: %s", id.Name, why)
			}
		}
		ast.Inspect(fn, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.AssignStmt:
				for _, to := range n.Lhs {
					changed(n.Pos(), to)
				}
			case *ast.IncDecStmt:
				changed(n.Pos(), n.X)
			}
			return true
		})
	}
}

// packageVariables returns the package variables that the file declares and pick accepts.
func (s *source) packageVariables(pick func(*ast.GenDecl, *ast.ValueSpec) bool) (names []*ast.Ident) {
	for _, d := range s.file.Decls {
		gen, ok := d.(*ast.GenDecl)
		if !ok || gen.Tok != token.VAR {
			continue
		}
		for _, spec := range gen.Specs {
			if v := spec.(*ast.ValueSpec); pick(gen, v) {
				names = append(names, v.Names...)
			}
		}
	}
	return names
}

// mayBeZero reports whether a variable may lack an initializer: a pool, an embedded file, a
// variable that the linker sets, or a table whose comment says that it is filled "on first use".
func mayBeZero(gen *ast.GenDecl, v *ast.ValueSpec) bool {
	for _, doc := range []*ast.CommentGroup{gen.Doc, v.Doc, v.Comment} {
		if doc == nil {
			continue
		}
		for _, c := range doc.List {
			if strings.HasPrefix(c.Text, "//go:embed ") || strings.Contains(c.Text, "-X main.") ||
				strings.Contains(c.Text, "on first use") {
				return true
			}
		}
	}
	return poolName.MatchString(types.ExprString(v.Type))
}

var poolName = regexp.MustCompile(`[pP]ools?$`)

// locals returns the names declared anywhere in a function.
func locals(fn *ast.FuncDecl) map[string]bool {
	names := make(map[string]bool)
	add := func(exprs ...ast.Expr) {
		for _, e := range exprs {
			if id, ok := e.(*ast.Ident); ok {
				names[id.Name] = true
			}
		}
	}
	ast.Inspect(fn, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.AssignStmt:
			if n.Tok == token.DEFINE {
				add(n.Lhs...)
			}
		case *ast.RangeStmt:
			if n.Tok == token.DEFINE {
				add(n.Key, n.Value)
			}
		case *ast.Field:
			for _, id := range n.Names {
				add(id)
			}
		case *ast.ValueSpec:
			for _, id := range n.Names {
				add(id)
			}
		}
		return true
	})
	return names
}

// root returns the variable that an assignment to e modifies, or nil.
func root(e ast.Expr) *ast.Ident {
	for {
		switch x := e.(type) {
		case *ast.Ident:
			return x
		case *ast.SelectorExpr:
			e = x.X
		case *ast.IndexExpr:
			e = x.X
		case *ast.StarExpr:
			e = x.X
		case *ast.ParenExpr:
			e = x.X
		default:
			return nil
		}
	}
}

// TestCheckSource shows that each rule rejects a violation and accepts valid code.
func TestCheckSource(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ path, text, want string }{
		{"internal/core/replica/x.go", "func f(c chan int) {}", "channel in core"},
		{"internal/store/commitlog/x.go", "func f() { go f() }", "bypasses env.Go"},
		{"internal/node/listener/server/x.go", "func f() { go f() }", "bypasses env.Go"},
		{"internal/node/listener/server/x.go", `import "sync"; func f(w sync.WaitGroup) { w.Go(f) }`, "bypasses env.Go"},
		{"internal/node/listener/server/x.go", `func f(e Env) { e.Go("x", g) }`, ""},
		{"internal/node/api/x.go", "var count int", "has no value"},
		{"internal/node/api/x.go", "var count = 1; func f() { count++ }", "is assigned to"},
		{"internal/node/api/x.go", "var names = map[int]string{}; func f() { names[1] = `x` }", "is assigned to"},
		{"internal/node/api/x.go",
			"var names = map[int]string{}; func f() { names := map[int]string{}; names[1] = `x` }", ""},
		{"internal/node/api/x.go", `import "sync"; var things sync.Pool`, ""},
		{"internal/node/api/x.go", "type TopicHelper struct{}", "too vague"},
		{"internal/node/api/x.go", "type LogManager struct{}", ""},
		{"internal/cli/x.go", "func f() { go f() }", ""},
		{"internal/cli/x.go", "func f() { cl.kadm.DeleteTopics(); cl.kadm.ListTopics() }", "DeleteTopics changes the cluster"},
		{"internal/cli/x.go", `import "github.com/twmb/franz-go/pkg/kmsg"; var r = kmsg.NewPtrCreateTopicsRequest()`,
			"changes the cluster"},
		{"internal/node/api/x_test.go", `import "time"; func f() { time.Sleep(1) }`, "time.Sleep in a test"},
	} {
		s, err := parse(c.path, []byte("package x; "+c.text))
		if err != nil {
			t.Fatal(err)
		}
		s.vars = map[string]bool{"count": true, "names": true, "things": true}
		var reports []string
		checkSource(s, func(_ token.Pos, format string, args ...any) {
			reports = append(reports, fmt.Sprintf(format, args...))
		})
		if all := strings.Join(reports, "; "); (c.want == "") != (all == "") || !strings.Contains(all, c.want) {
			t.Errorf("%s: %.80s\nreported %q, want %q", c.path, c.text, all, c.want)
		}
	}
}

// TestPackageComments checks that every package has exactly one package comment.
func TestPackageComments(t *testing.T) {
	t.Parallel()
	documented := make(map[string][]string)
	for _, s := range sources(t) {
		if s.test {
			continue
		}
		if _, ok := documented[s.dir]; !ok {
			documented[s.dir] = nil
		}
		want := "Package " + s.file.Name.Name + " "
		if s.file.Name.Name == "main" {
			want = "Command "
		}
		if s.file.Doc != nil {
			documented[s.dir] = append(documented[s.dir], s.path)
			if !strings.HasPrefix(s.file.Doc.Text(), want) {
				t.Errorf("%s: the package comment must begin with %q", s.path, want)
			}
		}
	}
	for dir, files := range documented {
		if len(files) != 1 {
			t.Errorf("%s: want one package comment, found %d %s", dir, len(files), strings.Join(files, " "))
		}
	}
}
