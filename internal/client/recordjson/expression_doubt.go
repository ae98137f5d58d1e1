package recordjson

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/itchyny/gojq"

	"github.com/moldau/moldau/internal/kit/jsonvalue"
)

// What does not apply to a record is null in a filter, so that a missing field needs no test. But a record
// whose field is there and cannot be read might have been wanted. A doubt is the reason to think so.

// ErrUndecided is wrapped by the error for a record that a filter has not passed, but could not test.
var ErrUndecided = errors.New("the filter cannot test the record")

// test reports whether any result for r is true.
func (e *Expression) test(ctx context.Context, r *Record, in input) (passes bool, err error) {
	var doubt error
	if e.direct != nil {
		passes = isTrue(e.direct(in.members, &doubt))
	} else {
		var result any
		result, doubt, err = firstResult(ctx, e.strict, in, isTrue)
		if doubt != nil { // another operand of "or" may still pass it
			result, _, err = firstResult(ctx, e.code, in, isTrue)
		}
		passes = result != nil
	}
	if passes || err != nil {
		return passes, err
	}
	if doubt == nil {
		doubt = e.findUnparsed(r, in)
	}
	if doubt != nil {
		return false, fmt.Errorf("%w: %w", ErrUndecided, doubt)
	}
	return false, nil
}

// findUnparsed returns a doubt if the expression has looked for fields in data that is not parsed.
func (e *Expression) findUnparsed(r *Record, in input) error {
	for _, m := range e.wanted {
		f := &r.Value
		if m.name == "key" {
			f = &r.Key
		} else if m.name != "value" {
			continue
		}
		if m.selection != nil && (f.Format == Base64 || hasUnparsedJSON(in.members[m.name], m.selection)) {
			return fmt.Errorf("its %s is binary data or invalid JSON, or has JSON inside a string", m.name)
		}
	}
	return nil
}

func hasUnparsedJSON(value any, selection jsonvalue.Selection) bool {
	switch value := value.(type) {
	case string:
		return strings.HasPrefix(strings.TrimLeft(value, beforeObject), "{")
	case map[string]any:
		for name, inner := range selection {
			if inner != nil && hasUnparsedJSON(value[name], inner) {
				return true
			}
		}
	}
	return false
}

// isBlank reports whether a field has no value. An empty cell of a CSV file is an empty string.
func isBlank(v any) bool { return v == nil || v == "" }

// doubtOfComparison takes the arguments of compare.
func doubtOfComparison(args []any) error {
	left, right := args[0], args[2]
	if args[1] == "==" || args[1] == "!=" || isBlank(left) || isBlank(right) {
		return nil
	}
	if gojq.TypeOf(left) == gojq.TypeOf(right) || gojq.TypeOf(asNumber(left)) == gojq.TypeOf(asNumber(right)) {
		return nil
	}
	leftType, rightType := gojq.TypeOf(left), gojq.TypeOf(right)
	if leftType+rightType == "stringnumber" || leftType+rightType == "numberstring" {
		return fmt.Errorf("%s cannot compare a number with a string that is not one in JSON; "+
			`for text such as "007", use tonumber`, args[1])
	}
	return fmt.Errorf("%s cannot compare its types %s and %s", args[1], leftType, rightType)
}

// compileStrictly is like compileWithFunctions, but the code halts at the first doubt.
func compileStrictly(query *gojq.Query) (*gojq.Code, error) {
	strictly := func(f func(any, []any) any) func(any, []any) any {
		return func(v any, args []any) any {
			result := f(v, args)
			if err, failed := result.(error); failed && !isBlank(v) {
				return halt(err)
			}
			return result
		}
	}
	return gojq.Compile(query,
		gojq.WithFunction("_compare", 3, 3, func(_ any, args []any) any {
			if doubt := doubtOfComparison(args); doubt != nil {
				return halt(doubt)
			}
			return compare(nil, args)
		}),
		gojq.WithFunction("_fromdate", 0, 0, strictly(fromDate)),
		gojq.WithFunction("_operand", 0, 0, strictly(operand)))
}
