package recordjson

import (
	"strings"

	"github.com/itchyny/gojq"

	"github.com/moldau/moldau/internal/kit/jsonvalue"
)

// need is a part of a record that an expression reads. The nil need stands for a value that the expression
// has computed, from parts that are already known to be needed.
//
// The analysis follows paths of constant names. Any construct that it does not know needs all of its input.
type need struct {
	isWhole bool
	members map[string]*need
}

func (n *need) takeWhole() {
	if n != nil {
		n.isWhole = true
	}
}

func (n *need) member(name string) *need {
	if n == nil {
		return nil
	}
	if n.members == nil {
		n.members = map[string]*need{}
	}
	if n.members[name] == nil {
		n.members[name] = new(need)
	}
	return n.members[name]
}

// follow notes what q reads if its input is n, and returns the part that its results are.
func (n *need) follow(q *gojq.Query) *need {
	switch {
	case q == nil: // a missing else
		return n
	case len(q.FuncDefs)+len(q.Patterns) > 0:
		n.takeWhole()
	case q.Term != nil:
		return n.followTerm(q.Term)
	case q.Op == gojq.OpPipe:
		return n.follow(q.Left).follow(q.Right)
	case isAssignment(q.Op):
		n.takeWhole()
	default:
		n.compute(q.Left, q.Right)
	}
	return nil
}

func isAssignment(op gojq.Operator) bool { return op >= gojq.OpAssign }

// compute notes that a value is computed from the results of queries.
func (n *need) compute(queries ...*gojq.Query) {
	for _, q := range queries {
		n.follow(q).takeWhole()
	}
}

func (n *need) followTerm(t *gojq.Term) *need {
	var result *need
	switch {
	case t.Type == gojq.TermTypeIdentity:
		result = n
	case t.Type == gojq.TermTypeIndex:
		result = n.followIndex(n, t.Index)
	case t.Type == gojq.TermTypeQuery:
		result = n.follow(t.Query)
	case t.Type == gojq.TermTypeFunc:
		result = n.followCall(t.Func)
	case t.Type == gojq.TermTypeIf:
		n.compute(t.If.Cond, t.If.Then, t.If.Else)
		for _, branch := range t.If.Elif {
			n.compute(branch.Cond, branch.Then)
		}
	case t.Type == gojq.TermTypeString:
		n.compute(t.Str.Queries...)
	case t.Type == gojq.TermTypeArray && t.Array.Query != nil:
		n.compute(t.Array.Query)
	case t.Type == gojq.TermTypeObject:
		n.followObject(t.Object)
	case !isConstantTerm(t):
		n.takeWhole()
	}
	for _, suffix := range t.SuffixList {
		if suffix.Index != nil {
			result = n.followIndex(result, suffix.Index)
		} else if suffix.Iter {
			result.takeWhole()
			result = nil
		}
	}
	return result
}

func (n *need) followObject(o *gojq.Object) {
	for _, entry := range o.KeyVals {
		switch {
		case entry.Key == "" || strings.HasPrefix(entry.Key, "$"):
			n.takeWhole()
		case entry.Val == nil: // as in {id}
			n.member(entry.Key).takeWhole()
		default:
			n.compute(entry.Val)
		}
	}
}

// followEdit is like follow for an expression that returns its input with changes, so that what it does not
// name can be left out and copied later. It notes the changed parts in writes. Any other expression needs and
// writes everything.
func (n *need) followEdit(q *gojq.Query, writes *need) {
	isPlainTerm := q != nil && q.Term != nil && len(q.Term.SuffixList) == 0
	switch {
	case q == nil: // a missing else
	case len(q.FuncDefs)+len(q.Patterns) > 0:
		n.takeWhole()
		writes.takeWhole()
	case q.Op == gojq.OpPipe || q.Op == gojq.OpComma:
		n.followEdit(q.Left, writes)
		if !writes.isWhole { // otherwise the input of the right side may be no record
			n.followEdit(q.Right, writes)
		}
	case isAssignment(q.Op):
		n.compute(q.Left)
		writes.compute(q.Left)
		if q.Op != gojq.OpModify { // the right side of |= sees only what the left names
			n.compute(q.Right)
		}
	case !isPlainTerm || !n.followEditTerm(q.Term, writes):
		n.follow(q)
		n.takeWhole()
		writes.takeWhole()
	}
}

func (n *need) followEditTerm(t *gojq.Term, writes *need) (isEdit bool) {
	isCall := func(name string, args int) bool {
		return t.Type == gojq.TermTypeFunc && t.Func.Name == name && len(t.Func.Args) == args
	}
	switch {
	case t.Type == gojq.TermTypeIdentity, isCall("empty", 0):
	case t.Type == gojq.TermTypeQuery:
		n.followEdit(t.Query, writes)
	case isCall("select", 1):
		n.compute(t.Func.Args[0])
	case isCall("del", 1):
		n.compute(t.Func.Args[0])
		writes.compute(t.Func.Args[0])
	case t.Type == gojq.TermTypeIf:
		n.compute(t.If.Cond)
		n.followEdit(t.If.Then, writes)
		n.followEdit(t.If.Else, writes)
		for _, branch := range t.If.Elif {
			n.compute(branch.Cond)
			n.followEdit(branch.Then, writes)
		}
	default:
		return false
	}
	return true
}

// has reports whether any of a member is needed.
func (n *need) has(name string) bool { return n.isWhole || n.members[name] != nil }

// followIndex applies an index to the part of. An index that is not constant is computed from n.
func (n *need) followIndex(of *need, index *gojq.Index) *need {
	if name, ok := constantName(index); ok {
		return of.member(name)
	}
	if !isConstantIndex(index) {
		n.takeWhole()
	}
	of.takeWhole()
	return nil
}

func (n *need) followCall(f *gojq.Func) *need {
	switch {
	case f.Name == "now":
	case f.Name == "select" && len(f.Args) == 1:
		n.compute(f.Args[0])
		return n
	case (f.Name == "any" || f.Name == "all") && len(f.Args) == 2:
		n.follow(f.Args[0]).compute(f.Args[1])
	default:
		n.takeWhole()
	}
	return nil
}

func (n *need) addMembers(wanted []wantedMember) {
	for _, m := range wanted {
		n.member(m.name).add(m.selection)
	}
}

// add notes the parts of a selection.
func (n *need) add(selection jsonvalue.Selection) {
	if selection == nil {
		n.takeWhole()
	}
	for name, inner := range selection {
		n.member(name).add(inner)
	}
}

func (n *need) toSelection() jsonvalue.Selection {
	if n.isWhole {
		return nil
	}
	selection := jsonvalue.Selection{}
	for name, inner := range n.members {
		selection[name] = inner.toSelection()
	}
	return selection
}
