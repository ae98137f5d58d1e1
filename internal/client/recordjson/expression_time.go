package recordjson

import (
	"fmt"
	"time"

	"github.com/itchyny/gojq"

	"github.com/moldau/moldau/internal/kit/timetext"
)

const errNotATime = plainError(`fromdate needs a time such as "2026-01-01T15:04:05Z" or "2026-01-01"`)

// fromDate replaces jq's fromdate, which rejects the times of Avro and Protobuf. It returns seconds
// since 1970, to the microsecond. A time without a zone is taken as UTC.
func fromDate(v any, _ []any) any {
	text, _ := v.(string)
	parser := timetext.Parser{Zone: time.UTC}
	t, err := parser.Instant(text)
	if err != nil {
		return errNotATime
	}
	return float64(t.UnixMicro()) / 1e6
}

// checkConstantDate rejects "yesterday" | fromdate. The error of a call becomes null when an
// expression runs, so this mistake would go unnoticed for every record.
func checkConstantDate(q *gojq.Query) error {
	if q.Op != gojq.OpPipe || q.Left.Term == nil || q.Right.Term == nil {
		return nil
	}
	text, function := q.Left.Term.Str, q.Right.Term.Func
	if text == nil || !isConstant(q.Left) || function == nil || function.Name != "fromdate" {
		return nil
	}
	if err, failed := fromDate(text.Str, nil).(error); failed {
		return fmt.Errorf("%w, not %q", err, text.Str)
	}
	return nil
}
