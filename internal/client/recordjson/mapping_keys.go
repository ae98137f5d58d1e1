package recordjson

import (
	"fmt"
	"slices"
	"strings"

	"github.com/itchyny/gojq"
	"github.com/twmb/franz-go/pkg/kgo"
)

// NewKeyMapping returns the steps of edit that change the key. It tells the key under which a row would be
// written, also for a row that is filtered out or deleted. It fails unless they need nothing but the key.
func NewKeyMapping(edit string, secrets Secrets) (*Mapping, error) {
	query, err := parseEdit("" /* route */, edit)
	if err != nil {
		return nil, err
	}
	var steps []string
	for _, step := range pipelineOf(query) {
		needs, writes := new(need), new(need)
		needs.followEdit(step, writes)
		mayChangeKey := writes.has("key")
		if writes.isWhole { // the analysis does not know such a step
			mayChangeKey = strings.Contains(step.String(), "key") || jsonUseOf(step).isRecursive
		}
		if !mayChangeKey {
			continue
		}
		if !needs.isOnly("key") || !writes.isOnly("key") {
			return nil, fmt.Errorf("the key of a table must follow from the old key alone, because a deletion has "+
				"no value; %s may need more. If it does not, change the key in a --map of its own",
				WithoutStrings(step.String()))
		}
		steps = append(steps, "("+step.String()+")")
	}
	return NewMapping("" /* filter */, "" /* route */, strings.Join(steps, " | "), secrets)
}

// pipelineOf returns the steps of a | b | c. q may be nil.
func pipelineOf(q *gojq.Query) []*gojq.Query {
	switch {
	case q == nil:
		return nil
	case len(q.FuncDefs)+len(q.Patterns) > 0:
	case q.Op == gojq.OpPipe:
		return slices.Concat(pipelineOf(q.Left), pipelineOf(q.Right))
	case q.Term != nil && q.Term.Query != nil && len(q.Term.SuffixList) == 0:
		return pipelineOf(q.Term.Query)
	}
	return []*gojq.Query{q}
}

func (n *need) isOnly(name string) bool {
	return !n.isWhole && len(n.members) == 1 && n.members[name] != nil
}

// mayDrop reports whether an edit plainly selects records. Almost any part of jq can have no result, so the
// caller must also watch for that.
func mayDrop(edit *gojq.Query) bool {
	selects := func(q *gojq.Query) bool { return callsAny(q, "select", "empty") }
	isFound := false
	visitSteps(edit, func(step *gojq.Query) {
		if isAssignment(step.Op) && step.Op != gojq.OpModify { // it has a result for each of its right side
			isFound = isFound || endsWithSelection(step.Right)
		}
		isChange := isAssignment(step.Op) || isCallOf(step, "del")
		isBranch := step.Term != nil && step.Term.If != nil // its branches are steps too
		isFound = isFound || (!isChange && !isBranch && containsQuery(step, selects))
	})
	return isFound
}

func endsWithSelection(q *gojq.Query) bool {
	steps := pipelineOf(q)
	return callsAny(steps[len(steps)-1], "select", "empty")
}

// Deletion returns the tombstone for a result of NewKeyMapping, as the arguments of MappedEncoder.Encode. No
// mask has seen the headers, so it keeps only one that names the schema of the key.
func Deletion(r *Record, key Mapped) (*Record, *Mapped) {
	key.Headers = slices.DeleteFunc(slices.Clone(key.Headers), func(h kgo.RecordHeader) bool {
		return h.Key != "__key_schema_id"
	})
	return &Record{Source: r.Source, Key: r.Key}, &key
}
