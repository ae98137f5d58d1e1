package recordjson

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/itchyny/gojq"
)

// To jq, a field that does not exist is null. A misspelled name in a mapping would therefore delete a key,
// drop its order or leave a secret in place. This file finds such mistakes.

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

func containsQuery(q *gojq.Query, isWanted func(*gojq.Query) bool) (isFound bool) {
	visitQueries(reflect.ValueOf(q), func(part *gojq.Query) { isFound = isFound || isWanted(part) })
	return isFound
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
	message := fmt.Sprintf("%s gives null for %s; if that is meant, add // null", step.Right, target)
	text := &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeString, Str: &gojq.String{Str: message}}}
	step.Right = call("_present", step.Right, before, text)
}

// requirePresent returns args[0], or the error args[2] if that is null and args[1] is not.
func requirePresent(_ any, args []any) any {
	if args[0] == nil && args[1] != nil {
		return fmt.Errorf("%s", args[2])
	}
	return args[0]
}

// maskedPaths returns the fields of the value that a mapping removes or modifies, as jq. It leaves out those
// with a question mark, and those that an earlier step may have made.
func maskedPaths(edit *gojq.Query) (paths []string) {
	var assigned []string
	visitSteps(edit, func(step *gojq.Query) {
		for _, path := range targetsOf(step) {
			isStart := func(start string) bool { return strings.HasPrefix(path, start) }
			isAssigned := slices.ContainsFunc(assigned, isStart)
			if strings.HasPrefix(path, ".value") && path != ".value" && !strings.Contains(path, "?") && !isAssigned {
				paths = append(paths, path)
			}
		}
		switch {
		case isAssignment(step.Op):
			assigned = append(assigned, step.Left.String())
		case step.Term == nil || (step.Term.If == nil && !isCallOf(step, "del") && !isCallOf(step, "select")):
			assigned = append(assigned, "") // it may have made anything
		}
	})
	return paths
}

func isCallOf(q *gojq.Query, name string) bool {
	return q.Term != nil && q.Term.Func != nil && q.Term.Func.Name == name && len(q.Term.Func.Args) == 1
}

func targetsOf(step *gojq.Query) (paths []string) {
	switch {
	case isCallOf(step, "del"):
		visitSteps(step.Term.Func.Args[0], func(q *gojq.Query) { paths = append(paths, q.String()) })
	case step.Op == gojq.OpModify:
		paths = append(paths, step.Left.String())
		for _, inner := range targetsOf(step.Right) {
			paths = append(paths, step.Left.String()+inner)
		}
	}
	return paths
}

// MaskCheck looks in a sample of records for the fields that a Mapping removes or modifies.
type MaskCheck struct {
	mapping *Mapping
	unseen  []fieldProbe
	records int
}

type fieldProbe struct {
	path string
	code *gojq.Code // yields true if a record has the field, even if that is null
}

func compileProbes(edit *gojq.Query) (probes []fieldProbe) {
	for _, path := range maskedPaths(edit) {
		query, err := gojq.Parse("any(path(" + path + ") as $p | getpath($p[:-1]) | has($p[-1])?; .)")
		if err != nil {
			continue
		}
		if code, err := gojq.Compile(query); err == nil { // otherwise the path uses a variable
			probes = append(probes, fieldProbe{path, code})
		}
	}
	return probes
}

// NewMaskCheck returns a check that has seen no record.
func (m *Mapping) NewMaskCheck() *MaskCheck {
	return &MaskCheck{mapping: m, unseen: slices.Clone(m.probes)}
}

// IsDone reports whether all fields have been seen.
func (c *MaskCheck) IsDone() bool { return len(c.unseen) == 0 }

// Add looks at a record, unless it is a tombstone, the filter drops it or the mapping would fail anyway.
func (c *MaskCheck) Add(ctx context.Context, r *Record) {
	in, passes, _ := c.mapping.admit(ctx, r)
	if _, isObject := in.members["value"].(map[string]any); !passes || !isObject {
		return
	}
	c.records++
	c.unseen = slices.DeleteFunc(c.unseen, func(p fieldProbe) bool {
		result, _ := p.code.RunWithContext(ctx, in.members).Next()
		return result == true
	})
}

// Missing returns a field that none of the records has had, and their number. It is "" if there were none.
func (c *MaskCheck) Missing() (path string, records int) {
	if c.IsDone() || c.records == 0 {
		return "", 0
	}
	return c.unseen[0].path, c.records
}
