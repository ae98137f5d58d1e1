package recordjson

import (
	"fmt"

	"github.com/itchyny/gojq"
)

// To jq, a field that does not exist is null. A misspelled name in a mapping would therefore delete a key
// or drop its order. This file finds such mistakes.

// visitSteps visits the parts of a mapping whose input is a record, in the order in which they run.
func visitSteps(q *gojq.Query, visit func(*gojq.Query)) {
	switch {
	case q == nil:
	case q.Op == gojq.OpPipe || q.Op == gojq.OpComma:
		visitSteps(q.Left, visit)
		visitSteps(q.Right, visit)
	case q.Term != nil && q.Term.Query != nil && len(q.Term.SuffixList) == 0:
		visitSteps(q.Term.Query, visit)
	case q.Term != nil && q.Term.If != nil:
		visit(q)
		visitSteps(q.Term.If.Then, visit)
		for _, branch := range q.Term.If.Elif {
			visitSteps(branch.Then, visit)
		}
		visitSteps(q.Term.If.Else, visit)
	default:
		visit(q)
	}
}

func isNullLiteral(q *gojq.Query) bool { return q.Term != nil && q.Term.Type == gojq.TermTypeNull }

// misplacesTombstones reports whether the value chooses the topic or the key, and the mapping does not ask
// whether there is one. A tombstone would then not follow the records that it deletes.
func misplacesTombstones(edit *gojq.Query) bool {
	isTest := func(q *gojq.Query) bool {
		return (q.Op == gojq.OpEq || q.Op == gojq.OpNe) && q.Left.String() == ".value" && isNullLiteral(q.Right)
	}
	isChosenByValue := false
	visitSteps(edit, func(step *gojq.Query) {
		needs, writes := new(need), new(need)
		needs.followEdit(step, writes)
		places := writes.members["topic"] != nil || writes.members["key"] != nil
		isChosenByValue = isChosenByValue || (places && choosesByValue(step))
	})
	return isChosenByValue && !containsQuery(edit, isTest)
}

func choosesByValue(step *gojq.Query) bool {
	needs := new(need)
	switch {
	case step.Term != nil && step.Term.If != nil:
		needs.compute(step.Term.If.Cond)
		for _, branch := range step.Term.If.Elif {
			needs.compute(branch.Cond)
		}
	case isAssignment(step.Op) && step.Op != gojq.OpModify:
		needs.compute(step.Right)
	}
	return needs.has("value")
}

// refuseAccidentalNull makes a step fail if it sets the key or the value to null without naming null.
func refuseAccidentalNull(step *gojq.Query) {
	if (step.Op != gojq.OpAssign && step.Op != gojq.OpModify) || containsQuery(step.Right, isNullLiteral) {
		return
	}
	target := step.Left.String()
	before := step.Left
	switch {
	case target != ".key" && target != ".value":
		return
	case step.Op == gojq.OpModify:
		before = &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeIdentity}}
	case target == ".key": // a record that had no key must get one
		before = &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeTrue}}
	}
	message := fmt.Sprintf("%s gives null for %s; if that is meant, add // null",
		WithoutStrings(step.Right.String()), target)
	step.Right = call("_present", step.Right, before, stringLiteral(message))
}

// requirePresent returns args[0], or the error args[2] if that is null and args[1] is not.
func requirePresent(_ any, args []any) any {
	if args[0] == nil && args[1] != nil {
		return plainError(fmt.Sprint(args[2]))
	}
	return args[0]
}
