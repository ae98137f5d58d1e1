package recordjson

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/itchyny/gojq"

	"github.com/moldau/moldau/internal/kit/timetext"
)

// readNumericArguments makes a function of numbers read a string as one, with the function convert. It makes IN
// compare as == does.
func readNumericArguments(q *gojq.Query, convert string) {
	if !callsAny(q, "abs", "ceil", "floor", "round", "IN") {
		return
	}
	f := q.Term.Func
	identity := func() *gojq.Query { return &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeIdentity}} }
	var replacement *gojq.Query
	switch {
	case f.Name != "IN" && len(f.Args) == 0:
		replacement = &gojq.Query{Left: call(convert), Op: gojq.OpPipe, Right: call(f.Name)}
	case f.Name == "IN" && len(f.Args) == 1:
		replacement = call("any", call("_compare", identity(), stringLiteral("=="), f.Args[0]), identity())
	case f.Name == "IN" && len(f.Args) == 2:
		replacement = call("any", call("_compare", f.Args[0], stringLiteral("=="), f.Args[1]), identity())
	default:
		return
	}
	q.Term = &gojq.Term{Type: gojq.TermTypeQuery, Query: replacement, SuffixList: q.Term.SuffixList}
}

var errTimestampUnit = errors.New(`.timestamp has milliseconds; compare it as in ` +
	`.timestamp / 1000 > ("2026-01-01" | fromdate)`)

// checkTimestampUnit refuses a condition on a record that compares its timestamp with seconds or with a date.
func checkTimestampUnit(q *gojq.Query) error {
	switch {
	case q.Op == gojq.OpAnd || q.Op == gojq.OpOr:
		if err := checkTimestampUnit(q.Left); err != nil {
			return err
		}
		return checkTimestampUnit(q.Right)
	case q.Term != nil && q.Term.Query != nil && len(q.Term.SuffixList) == 0:
		return checkTimestampUnit(q.Term.Query)
	case q.Term != nil && q.Term.If != nil:
		return checkTimestampUnit(q.Term.If.Cond)
	case isCallOf(q, "select"):
		return checkTimestampUnit(q.Term.Func.Args[0])
	case !isComparison(q.Op):
	case q.Left.String() == ".timestamp" && isNotMillis(q.Right),
		q.Right.String() == ".timestamp" && isNotMillis(q.Left):
		return errTimestampUnit
	}
	return nil
}

func isNotMillis(q *gojq.Query) bool {
	hasSeconds := func(q *gojq.Query) bool { return callsAny(q, "fromdate", "now") }
	isScaled := func(q *gojq.Query) bool { return q.Op == gojq.OpMul && containsQuery(q, hasSeconds) }
	return isWordLiteral(q) || isUnixSeconds(q) || (containsQuery(q, hasSeconds) && !containsQuery(q, isScaled))
}

// isUnixSeconds reports whether q is a literal such as `date +%s` prints. In milliseconds it would be a time in 1970.
func isUnixSeconds(q *gojq.Query) bool {
	text := strings.Trim(q.String(), `"`)
	n, err := strconv.ParseFloat(text, 64)
	return err == nil && timetext.CheckUnixNumber(text, n, time.Second) == nil
}
