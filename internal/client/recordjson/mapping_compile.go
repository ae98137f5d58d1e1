package recordjson

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/itchyny/gojq"
)

// writableMembers are the members of a record that a mapping can change.
var writableMembers = []string{"topic", "timestamp", "headers", "key", "value"}

// NewMapping compiles three expressions, each of which may be empty. filter is as for [NewFilter]. route
// yields the topic of a record that passes, and edit then returns it with changes, several times or not at
// all. These two may build values of any size, so a broker must not run them, and their errors are errors.
func NewMapping(filter, route, edit string, secrets Secrets) (*Mapping, error) {
	m := &Mapping{needs: new(need), writes: new(need)}
	query, err := parseEdit(route, edit)
	if err != nil {
		return nil, err
	}
	if query != nil {
		if err := m.compileEdit(query, secrets); err != nil {
			return nil, fmt.Errorf("invalid mapping: %w", err)
		}
	}
	m.editReadsValue = m.needs.has("value")
	if filter != "" {
		test, err := NewExpression(filter)
		if err != nil {
			return nil, fmt.Errorf("invalid filter: %w", err)
		}
		m.tests = []*Expression{test}
		m.needs.addMembers(test.wanted)
		condition, _ := parseExpression(filter) // it has just been compiled
		m.addTombstoneTests(condition)
	}
	m.readsFormats = slices.ContainsFunc([]string{"keyFormat", "keySchema", "valueFormat", "valueSchema"}, m.needs.has)
	m.selection = m.needs.toSelection()
	m.wanted = wantedMembers(m.selection)
	return m, nil
}

// parseEdit returns ".topic = route | edit", or nil if both are empty.
func parseEdit(route, edit string) (*gojq.Query, error) {
	if route == "" && edit == "" {
		return nil, nil
	}
	query, err := parseExpression(cmp.Or(edit, "."))
	if err != nil {
		return nil, fmt.Errorf("invalid mapping: %w", err)
	}
	if route == "" {
		return query, nil
	}
	name, err := parseExpression(route)
	if err != nil {
		return nil, fmt.Errorf("invalid destination: %w", err)
	}
	topic := &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeIndex, Index: &gojq.Index{Name: "topic"}}}
	assignment := &gojq.Query{Left: topic, Op: gojq.OpAssign, Right: name}
	return &gojq.Query{Left: assignment, Op: gojq.OpPipe, Right: query}, nil
}

func (m *Mapping) compileEdit(query *gojq.Query, secrets Secrets) error {
	if err := secrets.bind(query); err != nil {
		return err
	}
	m.needs.followEdit(query, m.writes)
	err := checkRoot(m.needs)
	visitSteps(query, func(step *gojq.Query) { err = cmp.Or(err, checkTimestampUnit(step)) })
	if err != nil {
		return err
	}
	for name := range m.writes.members {
		if !slices.Contains(writableMembers, name) {
			return fmt.Errorf(".%s cannot be changed", name)
		}
	}
	m.masks = compileMasks(query)
	m.mayDrop = mayDrop(query)
	m.routes = findRoutes(query)
	m.mayChooseTopic = m.MayRoute() && strings.Contains(query.String(), "topic")
	m.replacesValue = replacesValue(query)
	m.jsonUse = jsonUseOf(query)
	m.errorTexts = errorTextsOf(query)
	m.misplacesTombstones = misplacesTombstones(query)
	value := m.needs.members["value"]
	m.requiresObject = m.writes.has("value") && !m.needs.isWhole && value != nil && !value.isWhole
	if m.writesOnlyValue() { // such an edit does not run for a tombstone
		m.addSelections(query)
	}
	visitSteps(query, refuseAccidentalNull)
	guard := guardMasks(query)
	m.jsonUse.namesFields = guard.namesFields
	visitQueries(reflect.ValueOf(query), tolerateNull)
	visitQueries(reflect.ValueOf(query), alignWithFilters)
	visitQueries(reflect.ValueOf(query), readNumericText)
	visitQueries(reflect.ValueOf(query), func(q *gojq.Query) { readNumericArguments(q, "_number") })
	readsEnvironment := false
	code, err := compileWithFunctions(query, compareOrFail, append(guard.functions(),
		gojq.WithFunction("_present", 3, 3, requirePresent),
		gojq.WithFunction("_number", 0, 0, numberOfText),
		gojq.WithFunction("_hmac", 1, 1, secrets.hash),
		gojq.WithFunction("sha256", 0, 0, hashText),
		gojq.WithEnvironLoader(func() []string { // gojq calls it for each use that it compiles
			readsEnvironment = true
			return nil
		}))...)
	if readsEnvironment {
		return errors.New("it cannot read $ENV or env; " +
			"for a salted hash, use hmac($salt) with --secret-env salt=VARIABLE")
	}
	m.edit = code
	return err
}

// addTombstoneTests adds the operands of the outermost "and" in a condition that do not read the value.
func (m *Mapping) addTombstoneTests(q *gojq.Query) {
	switch {
	case q.Op == gojq.OpAnd:
		m.addTombstoneTests(q.Left)
		m.addTombstoneTests(q.Right)
	case q.Term != nil && q.Term.Query != nil && len(q.Term.SuffixList) == 0:
		m.addTombstoneTests(q.Term.Query)
	default:
		if test, err := NewExpression(q.String()); err == nil && !readsValue(test.wanted) {
			m.tombstoneTests = append(m.tombstoneTests, test)
		}
	}
}

// addSelections passes the conditions of the calls of select that every result meets to addTombstoneTests.
func (m *Mapping) addSelections(q *gojq.Query) {
	switch {
	case q.Op == gojq.OpPipe:
		m.addSelections(q.Left)
		m.addSelections(q.Right)
	case q.Term != nil && q.Term.Query != nil && len(q.Term.SuffixList) == 0:
		m.addSelections(q.Term.Query)
	case isCallOf(q, "select"):
		m.addTombstoneTests(q.Term.Func.Args[0])
	}
}

// alignWithFilters gives comparisons and fromdate the meaning that they have in a filter.
func alignWithFilters(q *gojq.Query) {
	if isComparison(q.Op) {
		replaceComparison(q)
	}
	if q.Term != nil && q.Term.Func != nil && q.Term.Func.Name == "fromdate" && len(q.Term.Func.Args) == 0 {
		q.Term.Func.Name = "_fromdate"
	}
}

// compareOrFail is compare for a mapping, where a wrong answer would drop or misroute the record.
func compareOrFail(_ any, args []any) any {
	if doubt := doubtOfComparison(args); doubt != nil {
		return plainError(doubt.Error())
	}
	return compare(nil, args)
}

func isComparison(op gojq.Operator) bool { return gojq.OpEq <= op && op <= gojq.OpLe }
