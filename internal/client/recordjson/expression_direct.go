package recordjson

import (
	"github.com/itchyny/gojq"
)

// direct computes the one result of an expression without gojq, whose start for a record costs as much as
// parsing it. It exists for the expressions that people mostly write: paths of names, literals, and their
// comparisons, joined by "and" and "or". It sets doubt if there is one.
type direct func(input any, doubt *error) any

// compileDirect returns nil for any other expression.
func compileDirect(q *gojq.Query) direct {
	if q == nil {
		return nil
	}
	if q.Term != nil {
		return compileDirectTerm(q.Term)
	}
	left, right := compileDirect(q.Left), compileDirect(q.Right)
	if left == nil || right == nil {
		return nil
	}
	switch q.Op {
	case gojq.OpAnd:
		return func(input any, doubt *error) any { return isTrue(left(input, doubt)) && isTrue(right(input, doubt)) }
	case gojq.OpOr:
		return func(input any, doubt *error) any { return isTrue(left(input, doubt)) || isTrue(right(input, doubt)) }
	case gojq.OpEq, gojq.OpNe, gojq.OpLt, gojq.OpLe, gojq.OpGt, gojq.OpGe:
		var operator any = q.Op.String()
		return func(input any, doubt *error) any {
			args := []any{left(input, doubt), operator, right(input, doubt)}
			result := compare(nil, args)
			if result == false && *doubt == nil {
				*doubt = doubtOfComparison(args)
			}
			return result
		}
	default:
		return nil
	}
}

func isTrue(result any) bool { return result != nil && result != false }

func compileDirectTerm(t *gojq.Term) direct {
	switch {
	case t.Type == gojq.TermTypeIndex:
		return compilePath(t)
	case len(t.SuffixList) > 0:
		return nil
	case t.Type == gojq.TermTypeQuery:
		return compileDirect(t.Query)
	case isConstantTerm(t):
		results := (&gojq.Query{Term: t}).Run(nil)
		value, _ := results.Next()
		_, isError := value.(error)
		if _, hasMore := results.Next(); !isError && !hasMore {
			return func(any, *error) any { return value }
		}
	}
	return nil
}

// namesOf returns the names of a path such as .value.id, or nil if t, which may be nil, is anything else.
func namesOf(t *gojq.Term) (names []string) {
	if t == nil || t.Type != gojq.TermTypeIndex {
		return nil
	}
	indexes := []*gojq.Index{t.Index}
	for _, suffix := range t.SuffixList {
		indexes = append(indexes, suffix.Index)
	}
	for _, index := range indexes {
		name, isName := constantName(index)
		if !isName {
			return nil
		}
		names = append(names, name)
	}
	return names
}

func compilePath(t *gojq.Term) direct {
	names := namesOf(t)
	if names == nil {
		return nil
	}
	return func(value any, _ *error) any {
		for _, name := range names {
			object, _ := value.(map[string]any)
			value = object[name]
		}
		return value
	}
}

// constantName returns the name in .a, ."a" or .["a"]. index may be nil.
func constantName(index *gojq.Index) (name string, ok bool) {
	switch {
	case index == nil || index.IsSlice || !isConstantIndex(index):
		return "", false
	case index.Name != "":
		return index.Name, true
	case index.Str != nil:
		return index.Str.Str, true
	case index.Start.Term != nil && index.Start.Term.Type == gojq.TermTypeString:
		return index.Start.Term.Str.Str, true
	}
	return "", false
}
