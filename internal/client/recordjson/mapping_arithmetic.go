package recordjson

import "github.com/itchyny/gojq"

// To jq, "18.50" * 2 is "18.5018.50". The cells of a CSV file, decimals and large integers are such strings.

// readNumericText makes -, *, / and % read a string as a number, as a filter does. Only a literal can still be
// repeated or be a separator, as in "*" * 12 or .value.tags / ",".
func readNumericText(q *gojq.Query) {
	switch q.Op {
	case gojq.OpSub, gojq.OpMul, gojq.OpDiv, gojq.OpMod:
		if q.Op != gojq.OpDiv || !isWordLiteral(q.Right) {
			q.Left, q.Right = asOperand(q.Left), asOperand(q.Right)
		}
	case gojq.OpUpdateSub, gojq.OpUpdateMul, gojq.OpUpdateDiv, gojq.OpUpdateMod:
		if isWordLiteral(q.Right) {
			return
		}
		// a *= b becomes b as $_right | a |= . * $_right.
		const name = "$_right"
		operator := gojq.OpSub + q.Op - gojq.OpUpdateSub
		change := &gojq.Query{Left: call("_number"), Op: operator, Right: call(name)}
		q.Left, q.Right = asOperand(q.Right), &gojq.Query{Left: q.Left, Op: gojq.OpModify, Right: change}
		q.Op = gojq.OpPipe
		q.Patterns = []*gojq.Pattern{{Name: name}}
	default:
	}
}

func asOperand(q *gojq.Query) *gojq.Query {
	if isWordLiteral(q) {
		return q
	}
	return &gojq.Query{Left: q, Op: gojq.OpPipe, Right: call("_number")}
}

// isWordLiteral reports whether q is a constant string that is not a number.
func isWordLiteral(q *gojq.Query) bool {
	return q.Term != nil && q.Term.Str != nil && isConstant(q) && gojq.TypeOf(asNumber(q.Term.Str.Str)) == "string"
}

// numberOfText is the function _number. It leaves other types alone, because jq also subtracts arrays and
// multiplies objects.
func numberOfText(v any, _ []any) any {
	number := asNumber(v)
	if _, isText := number.(string); isText {
		return plainError(`-, *, / and % need numbers, as abs and round do, and a string is not one in JSON; ` +
			`for text such as "007", use tonumber`)
	}
	return number
}
