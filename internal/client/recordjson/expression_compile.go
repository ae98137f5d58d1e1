package recordjson

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"

	"github.com/itchyny/gojq"
)

const (
	expressionBytesMax = 2000
	regexpSizeMax      = 500 // instructions
	numberBytesMax     = 200
)

// The functions of jq that an expression may call. Those of the second list need a constant argument,
// because they could take quadratic time with two parts of a record.
const (
	functions = "abs all any arrays ascii_downcase ascii_upcase booleans ceil endswith first floor " +
		"fromdate has IN keys last length ltrimstr max min not now nulls numbers objects round rtrimstr " +
		"scalars select startswith strings todate tonumber tostring trim type values"
	functionsOfConstants = "contains test"
)

// compileExpression compiles the part of jq that tests a value without building large ones, so that a
// broker can run the expressions of its users: paths, constants, operators, conditionals and some
// functions. Generators such as ".." and "," can still take long, so each evaluation is also
// interrupted after evaluationTimeMax.
//
// Comparisons differ from jq, which orders values by their type first. There, a missing field is less
// than every number, and a 64-bit integer of Protobuf, which is a string in JSON, is greater.
func compileExpression(text string) (*Expression, error) {
	if len(text) > expressionBytesMax {
		return nil, fmt.Errorf("it has more than %d bytes", expressionBytesMax)
	}
	query, err := parseExpression(text)
	if err != nil {
		return nil, err
	}
	needs := new(need)
	needs.follow(query).takeWhole()
	if err := cmp.Or(checkRoot(needs), checkTimestampUnit(query)); err != nil {
		return nil, err
	}
	shortcut := compileDirect(query) // before restrict replaces its operators
	if err := restrict(query); err != nil {
		return nil, err
	}
	code, err := compileWithFunctions(query, compare)
	if err != nil {
		return nil, err
	}
	strict, err := compileStrictly(query)
	return &Expression{code: code, strict: strict, direct: shortcut, wanted: wantedMembers(needs.toSelection())}, err
}

func parseExpression(text string) (*gojq.Query, error) {
	query, err := gojq.Parse(text)
	if e, ok := errors.AsType[*gojq.ParseError](err); ok {
		before := text[:min(max(e.Offset-len(e.Token), 0), len(text))]
		at, hint := fmt.Sprint("at ", e.Offset), syntaxHint(text, e.Token)
		if line := strings.Count(before, "\n") + 1; line > 1 {
			at = fmt.Sprint("in line ", line)
		}
		if hint == "" && strings.HasSuffix(strings.TrimRight(before, " \t"), "\n") {
			hint = "; join steps with |"
		}
		return nil, fmt.Errorf("%s: %w%s", at, err, hint)
	}
	return query, err
}

// compileWithFunctions provides the functions whose calls have replaced parts of jq.
// The numbers are the least and the most arguments of each.
func compileWithFunctions(
	query *gojq.Query, comparison func(any, []any) any, more ...gojq.CompilerOption,
) (*gojq.Code, error) {
	return gojq.Compile(query, append(more,
		gojq.WithFunction("_compare", 3, 3, comparison),
		gojq.WithFunction("_fromdate", 0, 0, fromDate),
		gojq.WithFunction("_operand", 0, 0, operand))...)
}

// syntaxHint translates an unexpected token that comes from another language. It may return "".
func syntaxHint(text, token string) string {
	isAnyOf := func(tokens string) bool { return slices.Contains(strings.Fields(tokens), token) }
	has := func(operator string) bool { return strings.Contains(text, operator) }
	switch {
	case isAnyOf("& AND OR") || (token == "|" && has("||")):
		return `; join conditions with "and" and "or"`
	case isAnyOf("' ` ‘ ’ “ ”"):
		return `; a string has double quotes, as in .value.status == "PAID"`
	case token == "!":
		return `; negate a condition with (CONDITION | not)`
	case isAnyOf("= >") && (has("===") || has("!==") || has("<>")):
		return "; compare with == or !="
	}
	return ""
}

// checkRoot rejects a path that no record has, such as .total for .value.total. It would silently be null.
func checkRoot(needs *need) error {
	for _, name := range slices.Sorted(maps.Keys(needs.members)) {
		if !slices.Contains(inputMembers, name) {
			return fmt.Errorf("a record has no .%s; for a field of its value, write .value.%[1]s", name)
		}
	}
	return nil
}

func unsupported(what fmt.Stringer) error { return fmt.Errorf("a filter cannot contain %s", what) }

// restrict checks queries, which may be nil, and replaces their operators.
func restrict(queries ...*gojq.Query) error {
	for _, q := range queries {
		if q == nil {
			continue
		}
		if q.Meta != nil || len(q.Imports)+len(q.FuncDefs)+len(q.Patterns) > 0 {
			return errors.New("a filter cannot define functions or variables")
		}
		var err error
		if q.Term != nil {
			readsNumber := callsAny(q, "tonumber")
			err = restrictTerm(q.Term)
			readNumericArguments(q, "_operand")
			tolerateErrors(q)
			if readsNumber { // if it has failed, so does _operand, which is a doubt
				either := &gojq.Query{Left: &gojq.Query{Term: q.Term}, Op: gojq.OpAlt, Right: call("_operand")}
				q.Term = &gojq.Term{Type: gojq.TermTypeQuery, Query: either}
				tolerateErrors(q)
			}
		} else {
			err = restrictOperator(q)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// tolerateErrors makes a path or a call null if it does not apply to a record. An error would end the
// whole expression, also if the other side of an "or" is true.
func tolerateErrors(q *gojq.Query) {
	if !isConstant(q) {
		null := &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeNull}}
		q.Term = &gojq.Term{Type: gojq.TermTypeTry, Try: &gojq.Try{Body: &gojq.Query{Term: q.Term}, Catch: null}}
	}
}

// restrictOperator routes comparisons through compare, and the operands of arithmetic through
// operand.
func restrictOperator(q *gojq.Query) error {
	// A constant that fromdate cannot read would silently be null for every record.
	if err := checkConstantDate(q); err != nil {
		return err
	}
	if err := restrict(q.Left, q.Right); err != nil {
		return err
	}
	switch q.Op {
	case gojq.OpPipe, gojq.OpComma, gojq.OpAnd, gojq.OpOr, gojq.OpAlt:
	case gojq.OpEq, gojq.OpNe, gojq.OpLt, gojq.OpLe, gojq.OpGt, gojq.OpGe:
		replaceComparison(q)
	case gojq.OpAdd, gojq.OpSub, gojq.OpMul, gojq.OpDiv, gojq.OpMod:
		q.Left = &gojq.Query{Left: q.Left, Op: gojq.OpPipe, Right: call("_operand")}
		q.Right = &gojq.Query{Left: q.Right, Op: gojq.OpPipe, Right: call("_operand")}
		*q = gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeQuery, Query: new(*q)}}
		tolerateErrors(q)
	default:
		return errors.New("a filter cannot assign; compare with ==")
	}
	return nil
}

func replaceComparison(q *gojq.Query) {
	*q = gojq.Query{FuncDefs: q.FuncDefs, Term: call("_compare", q.Left, stringLiteral(q.Op.String()), q.Right).Term}
}

// restrictTerm rejects the terms that could build large values, such as objects and interpolated
// strings.
func restrictTerm(t *gojq.Term) error {
	for _, suffix := range t.SuffixList {
		if !isConstantIndex(suffix.Index) {
			return unsupported(t)
		}
	}
	switch t.Type {
	case gojq.TermTypeIdentity, gojq.TermTypeRecurse, gojq.TermTypeNull, gojq.TermTypeTrue, gojq.TermTypeFalse,
		gojq.TermTypeNumber:
		return nil
	case gojq.TermTypeIndex:
		if isConstantIndex(t.Index) {
			return nil
		}
	case gojq.TermTypeString, gojq.TermTypeArray:
		if isConstantTerm(t) {
			return nil
		}
	case gojq.TermTypeUnary:
		return restrictTerm(t.Unary.Term)
	case gojq.TermTypeQuery:
		return restrict(t.Query)
	case gojq.TermTypeIf:
		parts := []*gojq.Query{t.If.Cond, t.If.Then, t.If.Else}
		for _, branch := range t.If.Elif {
			parts = append(parts, branch.Cond, branch.Then)
		}
		return restrict(parts...)
	case gojq.TermTypeFunc:
		return restrictCall(t.Func)
	default:
	}
	return unsupported(t)
}

func restrictCall(f *gojq.Func) error {
	if f.Name == "fromdate" && len(f.Args) == 0 {
		f.Name = "_fromdate" // jq's own rejects the times of Avro and Protobuf
		return nil
	}
	if slices.Contains(strings.Fields(functions), f.Name) {
		return restrict(f.Args...)
	}
	if !slices.Contains(strings.Fields(functionsOfConstants), f.Name) {
		return fmt.Errorf("%s is not a function of filters; a path starts with a dot, as in .value.total, "+
			"and a string has double quotes", f.Name)
	}
	for _, arg := range f.Args {
		if !isConstant(arg) {
			return fmt.Errorf("the arguments of %s must be constants", f.Name)
		}
	}
	if f.Name == "test" && len(f.Args) > 0 {
		return checkRegexp(f.Args[0])
	}
	return nil
}

func checkRegexp(q *gojq.Query) error {
	if q.Term == nil || q.Term.Str == nil {
		return errors.New("the argument of test must be a string")
	}
	parsed, err := syntax.Parse(q.Term.Str.Str, syntax.Perl)
	if err != nil {
		return err
	}
	program, err := syntax.Compile(parsed.Simplify())
	if err == nil && len(program.Inst) > regexpSizeMax {
		return errors.New("the regular expression is too large")
	}
	return err
}

func isConstantIndex(i *gojq.Index) bool {
	if i == nil {
		return true
	}
	return (i.Str == nil || i.Str.Queries == nil) && isConstant(i.Start) && isConstant(i.End)
}

// isConstant reports whether q is nil or a list of literals.
func isConstant(q *gojq.Query) bool {
	switch {
	case q == nil:
		return true
	case len(q.FuncDefs) > 0:
		return false
	case q.Term == nil:
		return q.Op == gojq.OpComma && isConstant(q.Left) && isConstant(q.Right)
	}
	return len(q.Term.SuffixList) == 0 && isConstantTerm(q.Term)
}

func isConstantTerm(t *gojq.Term) bool {
	switch t.Type {
	case gojq.TermTypeNull, gojq.TermTypeTrue, gojq.TermTypeFalse, gojq.TermTypeNumber:
		return true
	case gojq.TermTypeString:
		return t.Str.Queries == nil
	case gojq.TermTypeUnary:
		return isConstant(&gojq.Query{Term: t.Unary.Term})
	case gojq.TermTypeArray:
		return isConstant(t.Array.Query)
	default:
		return false
	}
}

// compare applies the operator args[1] to args[0] and args[2]. A string that is compared with a number
// is read as one. Otherwise, values of different types are unequal and have no order.
func compare(_ any, args []any) any {
	left, right := args[0], args[2]
	operator := args[1]
	if gojq.TypeOf(left) == "number" || gojq.TypeOf(right) == "number" {
		left, right = asNumber(left), asNumber(right)
	}
	if gojq.TypeOf(left) != gojq.TypeOf(right) {
		return operator == "!="
	}
	order := gojq.Compare(left, right)
	switch operator {
	case "==":
		return order == 0
	case "!=":
		return order != 0
	case "<":
		return order < 0
	case "<=":
		return order <= 0
	case ">":
		return order > 0
	}
	return order >= 0
}

// asNumber converts a string that holds a number, and returns other values as they are.
func asNumber(v any) any {
	text, ok := v.(string)
	if !ok || len(text) > numberBytesMax {
		return v
	}
	if _, err := strconv.ParseFloat(text, 64); err != nil || !json.Valid([]byte(text)) {
		return v
	}
	return json.Number(text)
}

// operand limits arithmetic to numbers of a bounded size. In jq it also repeats and joins strings.
func operand(v any, _ []any) any {
	switch number := asNumber(v).(type) {
	case int, float64:
		return number
	case json.Number:
		if len(number) <= numberBytesMax {
			return number
		}
	case *big.Int:
		if number.BitLen() <= 4*numberBytesMax { // a decimal digit takes less than four bits
			return number
		}
	}
	return errors.New("a value is not a number")
}
