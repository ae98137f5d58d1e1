package recordjson

import (
	"reflect"
	"slices"

	"github.com/itchyny/gojq"
)

// These functions search and build the syntax trees of gojq.

// visitNodes visits the nodes of one type in a part of a syntax tree, the inner ones first.
func visitNodes[T any](node reflect.Value, visit func(*T)) {
	switch node.Kind() {
	case reflect.Pointer:
		if node.IsNil() {
			return
		}
		visitNodes(node.Elem(), visit)
		if typed, ok := reflect.TypeAssert[*T](node); ok {
			visit(typed)
		}
	case reflect.Struct:
		for _, field := range node.Fields() {
			visitNodes(field, visit)
		}
	case reflect.Slice:
		for i := range node.Len() {
			visitNodes(node.Index(i), visit)
		}
	default:
	}
}

func visitQueries(node reflect.Value, visit func(*gojq.Query)) { visitNodes(node, visit) }

func containsQuery(q *gojq.Query, isWanted func(*gojq.Query) bool) (isFound bool) {
	visitQueries(reflect.ValueOf(q), func(part *gojq.Query) { isFound = isFound || isWanted(part) })
	return isFound
}

// callsAny reports whether q is a call of one of the functions, with any arguments.
func callsAny(q *gojq.Query, names ...string) bool {
	return q.Term != nil && q.Term.Func != nil && slices.Contains(names, q.Term.Func.Name)
}

// isCallOf reports whether q calls a function with one argument.
func isCallOf(q *gojq.Query, name string) bool {
	return callsAny(q, name) && len(q.Term.Func.Args) == 1
}

func call(name string, args ...*gojq.Query) *gojq.Query {
	return &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeFunc, Func: &gojq.Func{Name: name, Args: args}}}
}

func stringLiteral(text string) *gojq.Query {
	return &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeString, Str: &gojq.String{Str: text}}}
}

func conditional(test, then, otherwise *gojq.Query) *gojq.Query {
	return &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeIf, If: &gojq.If{Cond: test, Then: then, Else: otherwise}}}
}
