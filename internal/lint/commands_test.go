package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// TestSuggestedCommandsQuoteTheirArguments keeps a name from becoming code in the shell of whoever pastes a
// hint. It follows the concatenations and the format strings of calls, but not variables.
func TestSuggestedCommandsQuoteTheirArguments(t *testing.T) {
	t.Parallel()
	for _, s := range sources(t) {
		if s.test || !within(s.dir, []string{"iceberg", "internal", "streams"}) || within(s.dir, []string{"internal/testkit"}) {
			continue
		}
		for _, arg := range findUnquotedArguments(s.file) {
			at := s.fset.Position(arg.Pos())
			t.Errorf("%s:%d:%d: pass %s through humanize.ShellWord, because it is part of a suggested command",
				s.path, at.Line, at.Column, types.ExprString(arg))
		}
	}
}

func TestUnquotedArgumentsAreFound(t *testing.T) {
	t.Parallel()
	for code, want := range map[string]string{
		`"run: moldau group offsets " + a`:                               "a",
		`"run: moldau pg resync " + ShellWord(a) + " --tables " + b`:     "b",
		`"run: moldau topic list; then ask " + a`:                        "",
		`Sprintf("%s: moldau group seek %s --to %d, or %s", a, b, 1, c)`: "b",
		`Fprintf(w, "%s: moldau topic " + "alter %[1]s -p %d", a, 1)`:    "a",
		`Sprintf("moldau queue work reads %s", a)`:                       "a",
	} {
		expr, err := parser.ParseExpr(code)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, arg := range findUnquotedArguments(expr) {
			got = append(got, types.ExprString(arg))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, want %q", code, got, want)
		}
	}
}

// openCommand matches a text that ends within a command. Punctuation ends one.
var openCommand = regexp.MustCompile("(?:^|[ '`(\n])moldau [a-z]+ (?:[^;,:`'()\n.]|[,.:][^ ]|[,.:]$)*$")

var formatVerb = regexp.MustCompile(`%(?:%|[-+#0-9.]*(?:\[(\d+)\])?[a-zA-Z])`)

func findUnquotedArguments(root ast.Node) (found []ast.Expr) {
	report := func(arg ast.Expr) {
		if !isQuoted(arg) && !slices.Contains(found, arg) {
			found = append(found, arg)
		}
	}
	ast.Inspect(root, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.BinaryExpr:
			joinText(n, report)
		case *ast.CallExpr:
			for i, arg := range n.Args {
				visitCommandOperands(joinText(arg, report), n.Args[i+1:], report)
			}
		}
		return true
	})
	return found
}

// joinText returns the text of a concatenation with X for each variable part, and reports those in a command.
func joinText(e ast.Expr, report func(ast.Expr)) (text string) {
	var add func(ast.Expr)
	add = func(e ast.Expr) {
		sum, isSum := e.(*ast.BinaryExpr)
		literal, isLiteral := e.(*ast.BasicLit)
		switch {
		case isSum && sum.Op == token.ADD:
			add(sum.X)
			add(sum.Y)
		case isLiteral && literal.Kind == token.STRING:
			value, _ := strconv.Unquote(literal.Value)
			text += value
		default:
			if openCommand.MatchString(text) {
				report(e)
			}
			text += "X"
		}
	}
	add(e)
	return text
}

func visitCommandOperands(format string, operands []ast.Expr, report func(ast.Expr)) {
	next := 0
	for _, at := range formatVerb.FindAllStringSubmatchIndex(format, -1) {
		verb := format[at[1]-1]
		if verb == '%' {
			continue
		}
		if at[2] >= 0 {
			position, _ := strconv.Atoi(format[at[2]:at[3]])
			next = position - 1
		}
		before := formatVerb.ReplaceAllString(format[:at[0]], "X")
		if verb != 'd' && next < len(operands) && openCommand.MatchString(before) {
			report(operands[next])
		}
		next++
	}
}

// isQuoted also accepts numbers, and the constants that name a config.
func isQuoted(e ast.Expr) bool {
	if call, ok := e.(*ast.CallExpr); ok {
		name := types.ExprString(call.Fun)
		return strings.Contains(name, "ShellWord") || name == "strconv.Itoa"
	}
	name := types.ExprString(e)
	return strings.HasPrefix(name, "config.") && strings.HasSuffix(name, "Key")
}
