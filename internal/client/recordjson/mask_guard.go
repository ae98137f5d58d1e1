package recordjson

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/itchyny/gojq"
)

// To jq, a field that does not exist is null, so a mask whose field is misspelled or renamed would do nothing.
// This file rewrites the paths of del and |= so that each of their steps first tests its input:
//
//	del(.value.email)
//	del(if _step0("value") then .value else empty end | if _step1("email") then .email else empty end)
//
// The test runs where the mask does, so it holds in any branch, loop or function, and after any other change.

// maskGuard rewrites one mapping.
type maskGuard struct {
	steps       []maskStep // the function _stepN tests steps[N]
	namesFields bool       // a step names more than a member of the record

	definitions []*gojq.FuncDef
	calls       []*gojq.Func
	parameters  map[*gojq.Func]parameter // the calls that refer to one
	isGuarded   map[*gojq.Query]bool
	variables   int
}

type parameter struct {
	of    *gojq.FuncDef
	index int
}

// guardMasks rewrites the masks of a mapping.
func guardMasks(edit *gojq.Query) *maskGuard {
	g := &maskGuard{parameters: map[*gojq.Func]parameter{}, isGuarded: map[*gojq.Query]bool{}}
	visitNodes(reflect.ValueOf(edit), g.addDefinition)
	var all []*gojq.Query // as they were written
	isWalked := map[*gojq.Query]bool{}
	visitQueries(reflect.ValueOf(edit), func(q *gojq.Query) {
		all = append(all, q)
		if q.Term != nil && q.Term.Func != nil {
			g.calls = append(g.calls, q.Term.Func)
		}
		if isCallOf(q, "walk") {
			visitSteps(q.Term.Func.Args[0], func(step *gojq.Query) { isWalked[step] = true })
		}
	})
	for _, q := range all {
		step := maskStep{followsRecursion: isWalked[q]}
		switch {
		case isCallOf(q, "del"):
			g.guardPath(q.Term.Func.Args[0], step)
		case q.Op == gojq.OpModify:
			step.hasDefault = containsQuery(q.Right, isAlternative)
			g.guardPath(q.Left, step)
		case q.Op == gojq.OpAssign && rewritesItself(q):
			g.guardPath(q.Left, step)
		case q.Op == gojq.OpAssign && containsQuery(q.Left, hasQuestionMark):
			step.isOptional = true
			step.isAssigned = true
			g.guardPath(q.Left, step)
		}
	}
	return g
}

func isAlternative(q *gojq.Query) bool { return q.Op == gojq.OpAlt }

// rewritesItself reports whether an assignment computes a field from its old value, for which it has no default.
// It then cannot mean to add that field.
func rewritesItself(assignment *gojq.Query) bool {
	path := assignment.Left.String()
	reads := func(q *gojq.Query) bool {
		rest, hasPath := strings.CutPrefix(q.String(), path)
		return q.Term != nil && hasPath && (rest == "" || rest[0] == '.' || rest[0] == '[')
	}
	allowsAbsence := func(q *gojq.Query) bool { return isAlternative(q) || isNullLiteral(q) || hasQuestionMark(q) }
	isField := len(namesOf(assignment.Left.Term)) > 1
	return isField && containsQuery(assignment.Right, reads) && !containsQuery(assignment.Right, allowsAbsence)
}

// addDefinition must get inner definitions first, because their parameters hide those of outer ones.
func (g *maskGuard) addDefinition(definition *gojq.FuncDef) {
	g.definitions = append(g.definitions, definition)
	visitNodes(reflect.ValueOf(definition.Body), func(call *gojq.Func) {
		index := slices.Index(definition.Args, call.Name)
		if _, isKnown := g.parameters[call]; index >= 0 && len(call.Args) == 0 && !isKnown {
			g.parameters[call] = parameter{definition, index}
		}
	})
}

// functions returns the definitions of the functions that the rewritten mapping calls.
func (g *maskGuard) functions() (options []gojq.CompilerOption) {
	for i, step := range g.steps {
		options = append(options, gojq.WithFunction(stepFunction(i), 1, 1, step.admits))
	}
	return options
}

func stepFunction(index int) string { return "_step" + strconv.Itoa(index) }

func hasQuestionMark(q *gojq.Query) bool {
	return q.Term != nil && slices.ContainsFunc(q.Term.SuffixList, func(s *gojq.Suffix) bool { return s.Optional })
}

// guardPath rewrites a path, whose first steps are like first. It reports whether the path ends with recursion.
func (g *maskGuard) guardPath(q *gojq.Query, first maskStep) (isRecursion bool) {
	if q == nil || g.isGuarded[q] {
		return first.followsRecursion
	}
	g.isGuarded[q] = true
	switch {
	case q.Term != nil:
		return g.guardTerm(q, first)
	case q.Op == gojq.OpPipe:
		if len(q.Patterns) == 0 {
			first.followsRecursion = g.guardPath(q.Left, first)
		}
		return g.guardPath(q.Right, first)
	case q.Op == gojq.OpComma || q.Op == gojq.OpAlt:
		left := first
		left.isOptional = left.isOptional || q.Op == gojq.OpAlt
		isLeftRecursion := g.guardPath(q.Left, left)
		return g.guardPath(q.Right, first) && isLeftRecursion
	}
	return false
}

func (g *maskGuard) guardTerm(q *gojq.Query, step maskStep) (isRecursion bool) {
	step.path = q.Term.String()
	isMarked := hasQuestionMark(q)
	wasOptional := step.isOptional
	step.isOptional = step.isOptional || isMarked
	head, suffixes := *q.Term, q.Term.SuffixList
	head.SuffixList = nil
	if head.Type == gojq.TermTypeIndex {
		suffixes = slices.Concat([]*gojq.Suffix{{Index: head.Index}}, suffixes)
		head = gojq.Term{Type: gojq.TermTypeIdentity}
	}
	step.followsRecursion = g.guardHead(&head, step)
	path := &gojq.Query{Term: &head}
	if isMarked && head.Type != gojq.TermTypeIdentity {
		path = &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeTry, Try: &gojq.Try{Body: path}}}
	}
	var bindings []*gojq.Query
	excused := countExcused(suffixes)
	for i, suffix := range suffixes {
		step.isOptional = wasOptional || i < excused
		if !suffix.Optional { // the tests take the place of a question mark
			path = &gojq.Query{Left: path, Op: gojq.OpPipe, Right: g.guardSuffix(suffix, step, &bindings)}
			step.followsRecursion = false
		}
	}
	for _, binding := range bindings {
		binding.Right = path
		path = binding
	}
	q.Term = &gojq.Term{Type: gojq.TermTypeQuery, Query: path}
	return step.followsRecursion
}

// countExcused returns how many of the first suffixes may be missing. A question mark covers the whole path,
// but []? says only that the list may be missing.
func countExcused(suffixes []*gojq.Suffix) (n int) {
	for i, suffix := range suffixes {
		switch {
		case !suffix.Optional:
		case i > 0 && suffixes[i-1].Iter:
			n = i
		default:
			return len(suffixes)
		}
	}
	return n
}

// guardHead is guardPath for a term without suffixes.
func (g *maskGuard) guardHead(t *gojq.Term, step maskStep) (isRecursion bool) {
	switch t.Type {
	case gojq.TermTypeRecurse:
		return true
	case gojq.TermTypeQuery:
		return g.guardPath(t.Query, step)
	case gojq.TermTypeTry:
		step.isOptional = true
		return g.guardPath(t.Try.Body, step)
	case gojq.TermTypeIf:
		g.guardPath(t.If.Then, step)
		for _, branch := range t.If.Elif {
			g.guardPath(branch.Then, step)
		}
		return g.guardPath(t.If.Else, step)
	case gojq.TermTypeFunc:
		return g.guardCall(t.Func, step)
	default:
		return step.followsRecursion
	}
}

// guardCall follows a path into the function that yields it, or to the callers that pass it.
func (g *maskGuard) guardCall(f *gojq.Func, step maskStep) (isRecursion bool) {
	isCallTo := func(call *gojq.Func, d *gojq.FuncDef) bool {
		return call.Name == d.Name && len(call.Args) == len(d.Args)
	}
	if p, isParameter := g.parameters[f]; isParameter {
		for _, call := range g.calls {
			if isCallTo(call, p.of) {
				g.guardPath(call.Args[p.index], step)
			}
		}
		return false
	}
	isRecursion = step.followsRecursion || f.Name == "recurse"
	for _, definition := range g.definitions {
		if isCallTo(f, definition) {
			isRecursion = g.guardPath(definition.Body, step)
		}
	}
	if len(f.Args) > 0 && slices.Contains([]string{"first", "limit", "skip"}, f.Name) {
		return g.guardPath(f.Args[len(f.Args)-1], step)
	}
	return isRecursion
}

// guardSuffix returns one step with its test. jq computes an index from the input of the whole term, so that
// becomes a variable, whose binding is appended.
func (g *maskGuard) guardSuffix(suffix *gojq.Suffix, step maskStep, bindings *[]*gojq.Query) *gojq.Query {
	bind := func(value *gojq.Query) *gojq.Query {
		if value == nil {
			return nil
		}
		g.variables++
		name := fmt.Sprint("$_index", g.variables)
		binding := &gojq.Query{Left: value, Op: gojq.OpPipe, Patterns: []*gojq.Pattern{{Name: name}}}
		*bindings = append(*bindings, binding)
		return call(name)
	}
	index := suffix.Index
	operand := &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeNull}} // stands for all items
	name, isName := constantName(index)
	switch {
	case isName:
		operand = stringLiteral(name)
		g.namesFields = g.namesFields || !slices.Contains(writableMembers, name)
	case index == nil:
	case index.IsSlice:
		index = &gojq.Index{Start: bind(index.Start), End: bind(index.End), IsSlice: true}
	case index.Str != nil:
		operand = bind(&gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeString, Str: index.Str}})
		index = &gojq.Index{Start: operand}
	default:
		operand = bind(index.Start)
		index = &gojq.Index{Start: operand}
	}
	selected := &gojq.Term{Type: gojq.TermTypeIdentity, SuffixList: []*gojq.Suffix{{Index: index, Iter: suffix.Iter}}}
	test := call(stepFunction(len(g.steps)), operand)
	g.steps = append(g.steps, step)
	return conditional(test, &gojq.Query{Term: selected}, call("empty"))
}

// tolerateNull lets a null field pass a change that needs a value, such as .value.card |= gsub("\\d"; "*").
// A change that raises errors of its own keeps them.
func tolerateNull(q *gojq.Query) {
	raises := func(part *gojq.Query) bool { return callsAny(part, "error") }
	if q.Op != gojq.OpModify || containsQuery(q.Right, raises) {
		return
	}
	null := &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeNull}}
	isNull := &gojq.Query{Left: &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeIdentity}}, Op: gojq.OpEq, Right: null}
	tried := &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeTry, Try: &gojq.Try{Body: call("_change"), Catch: null}}}
	change := &gojq.FuncDef{Name: "_change", Body: q.Right}
	q.Right = conditional(isNull, tried, call("_change"))
	q.Right.FuncDefs = []*gojq.FuncDef{change}
}
