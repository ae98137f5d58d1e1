package recordjson

import (
	"context"

	"github.com/itchyny/gojq"
)

// Expression computes a value from a record. It is safe for concurrent use.
type Expression struct {
	code   *gojq.Code
	strict *gojq.Code // see compileStrictly
	direct direct     // may be nil
	wanted []wantedMember
}

// NewExpression compiles an expression in a subset of jq: paths, constants, operators, conditionals
// and some functions. Its input has the members topic, partition, offset, timestamp, key and value
// of the JSON form with the formats and schemas of these two, and headers as an object with the last
// value of each. Binary data is a string in base64.
func NewExpression(text string) (*Expression, error) { return compileExpression(text) }

// Expressions computes several values from a record, which it parses once. It is safe for concurrent use.
type Expressions struct {
	list   []*Expression
	wanted []wantedMember
}

// Combine returns the Expressions for a list, which may be empty.
func Combine(list ...*Expression) Expressions {
	needs := new(need)
	for _, e := range list {
		needs.addMembers(e.wanted)
	}
	return Expressions{list: list, wanted: wantedMembers(needs.toSelection())}
}

// IsEmpty reports whether there is no expression.
func (es Expressions) IsEmpty() bool { return len(es.list) == 0 }

// Evaluate returns the first result of each expression that is not null: a string as it is, another
// value as JSON, and nil if there is none. r may be skimmed.
func (es Expressions) Evaluate(ctx context.Context, r Record) ([][]byte, error) {
	if es.IsEmpty() {
		return nil, nil
	}
	in, err := newInput(&r, es.wanted)
	if err != nil {
		return nil, err
	}
	texts := make([][]byte, len(es.list))
	for i, e := range es.list {
		result, err := e.find(ctx, in, isNotNull)
		if err != nil {
			return nil, err
		}
		if texts[i], err = textOf(result); err != nil {
			return nil, err
		}
	}
	return texts, nil
}

func isNotNull(result any) bool { return result != nil }

func textOf(result any) ([]byte, error) {
	switch result := result.(type) {
	case nil:
		return nil, nil
	case string:
		return []byte(result), nil
	}
	return gojq.Marshal(result)
}

// find returns the first result that is wanted, or nil. An error of jq ends the results.
func (e *Expression) find(ctx context.Context, in input, isWanted func(any) bool) (any, error) {
	if e.direct != nil {
		if result := e.direct(in.members, new(error)); isWanted(result) {
			return result, nil
		}
		return nil, nil
	}
	result, _, err := firstResult(ctx, e.code, in, isWanted)
	return result, err
}

// firstResult is find for compiled code. It also returns the doubt at which strict code has halted.
func firstResult(ctx context.Context, code *gojq.Code, in input, isWanted func(any) bool) (_ any, doubt, err error) {
	limit := newEvaluationLimit(ctx, in)
	defer limit.stop()
	results := code.RunWithContext(limit, in.members)
	for {
		result, ok := results.Next()
		if limit.Err() != nil {
			return nil, nil, context.Cause(limit.Context)
		}
		if halted, isHalted := result.(*gojq.HaltError); isHalted {
			doubt, _ = halted.Value().(error)
		}
		if _, failed := result.(error); failed || !ok {
			return nil, doubt, nil
		}
		if isWanted(result) {
			return result, nil, nil
		}
	}
}
