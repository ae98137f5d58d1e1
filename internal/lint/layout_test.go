package lint

import (
	"fmt"
	"go/ast"
	"go/token"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	columnsMax = 120
	tabColumns = 4
	// inlineFieldsMax is the number of fields that a literal on one line may have.
	inlineFieldsMax = 5
)

// TestOneStepPerLine enforces the part of "One step per line" in STYLE.md that a program can judge.
// Tests are exempt, because a row of a table reads best on one line.
func TestOneStepPerLine(t *testing.T) {
	t.Parallel()
	for _, s := range sources(t) {
		if s.test {
			continue
		}
		checkLayout(s, func(at token.Pos, format string, args ...any) {
			t.Errorf("%s:%d: %s", s.path, s.line(at), fmt.Sprintf(format, args...))
		})
	}
}

func checkLayout(s *source, report reporter) {
	checkLineLengths(s, report)
	ast.Inspect(s.file, func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.IfStmt:
			checkHeader(n.Init, report)
		case *ast.SwitchStmt:
			checkHeader(n.Init, report)
		case *ast.AssignStmt:
			if len(n.Rhs) > 2 {
				report(n.Pos(), "parallel assignment is for swaps and pairs; assign one value per line")
			}
		case *ast.BinaryExpr:
			if n.Op == token.LOR && (isConjunction(n.X) || isConjunction(n.Y)) {
				report(n.Pos(), "&& inside ||: name the parts, or at least add parentheses")
			}
		case *ast.CompositeLit:
			checkLiteral(s, n, report)
		case *ast.FuncDecl:
			checkReceiver(n, report)
		}
		return true
	})
}

// checkLineLengths exempts lines with a raw string or a URL, which cannot be wrapped.
func checkLineLengths(s *source, report reporter) {
	exempt := make(map[int]bool)
	ast.Inspect(s.file, func(node ast.Node) bool {
		if literal, ok := node.(*ast.BasicLit); ok && literal.Value[0] == '`' {
			for line := s.line(literal.Pos()); line <= s.line(literal.End()); line++ {
				exempt[line] = true
			}
		}
		return true
	})
	for i, line := range strings.Split(s.text, "\n") {
		columns := len([]rune(line)) + (tabColumns-1)*strings.Count(line, "\t")
		if columns > columnsMax && !exempt[i+1] && !strings.Contains(line, "://") {
			start := s.fset.File(s.file.Pos()).LineStart(i + 1)
			report(start, "the line has %d columns, more than %d", columns, columnsMax)
		}
	}
}

// checkHeader accepts an init statement that declares variables or assigns an error or error code.
func checkHeader(init ast.Stmt, report reporter) {
	if init == nil {
		return
	}
	if a, ok := init.(*ast.AssignStmt); ok {
		if a.Tok == token.DEFINE || slices.ContainsFunc(a.Lhs, isErrorVariable) {
			return
		}
	}
	report(init.Pos(), "a header holds only what it tests; move this statement to its own line")
}

func isErrorVariable(e ast.Expr) bool {
	id, ok := e.(*ast.Ident)
	return ok && errorName.MatchString(id.Name)
}

var errorName = regexp.MustCompile(`(?i)(err|code)$`)

func isConjunction(e ast.Expr) bool {
	binary, ok := e.(*ast.BinaryExpr)
	return ok && binary.Op == token.LAND
}

func checkLiteral(s *source, literal *ast.CompositeLit, report reporter) {
	_, isMap := literal.Type.(*ast.MapType)
	isWrapped := s.line(literal.Lbrace) != s.line(literal.Rbrace)
	if isMap || (!isWrapped && len(literal.Elts) <= inlineFieldsMax) {
		return
	}
	for i := 1; i < len(literal.Elts); i++ {
		field, ok := literal.Elts[i].(*ast.KeyValueExpr)
		if !ok {
			return
		}
		_, isNamed := field.Key.(*ast.Ident)
		if isNamed && s.line(field.Pos()) == s.line(literal.Elts[i-1].End()) {
			report(field.Pos(), "a literal that is wrapped or has many fields has one field per line")
			return
		}
	}
}

// checkReceiver requires that the receiver's name has a letter that starts a word of its type.
func checkReceiver(f *ast.FuncDecl, report reporter) {
	if f.Recv == nil || len(f.Recv.List[0].Names) == 0 {
		return
	}
	receiver := f.Recv.List[0]
	name := receiver.Names[0].Name
	var typeName string
	ast.Inspect(receiver.Type, func(node ast.Node) bool {
		if id, ok := node.(*ast.Ident); ok && typeName == "" {
			typeName = id.Name
		}
		return true
	})
	initials := strings.ToLower(strings.Join(wordStart.FindAllString(typeName, -1), ""))
	if name != "_" && !strings.ContainsAny(name, initials) {
		report(receiver.Pos(), "the receiver %s does not abbreviate its type, %s", name, typeName)
	}
}

var wordStart = regexp.MustCompile(`^.|[A-Z]`)

func TestCheckLayout(t *testing.T) {
	t.Parallel()
	for declaration, want := range map[string]int{
		"func f() { if err = g(); err != nil { a, b = b, a } }":  0,
		"func f() { if v, ok := m[k]; ok && (a || b) { g(v) } }": 0,
		"func (op *fetchOp) f() { _ = T{A: 1, B: 2} }":           0,
		"func f() { if n++; n > 1 { return } }":                  1,
		"func f() { switch a = b; { default: } }":                1,
		"func f() { a, b, c = 1, 2, 3 }":                         1,
		"func f() bool { return a || b && c }":                   1,
		"var v = T{A: 1, B: 2,\nC: 3}":                           1,
		"var v = T{A: 1, B: 2, C: 3, D: 4, E: 5, F: 6}":          1,
		"func (x *fetchOp) f() {}":                               1,
		"var v = \"" + strings.Repeat("x", columnsMax) + "\"":    1,
	} {
		s, err := parse("a.go", []byte("package a\n"+declaration))
		if err != nil {
			t.Fatal(err)
		}
		got := 0
		checkLayout(s, func(token.Pos, string, ...any) { got++ })
		if got != want {
			t.Errorf("%s: got %d reports, want %d", declaration, got, want)
		}
	}
}
