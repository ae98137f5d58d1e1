package records

import (
	"errors"
	"fmt"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// produceSummary holds the record counts of `produce`. Unknown counts the records that may or may
// not have been written, because the connection was lost or the command ended before the response.
type produceSummary struct {
	Topic   string  `json:"topic"`
	Read    int64   `json:"read"`
	Written int64   `json:"written"`
	Failed  int64   `json:"failed"`
	Unknown int64   `json:"unknown"`
	Bytes   int64   `json:"bytes"`
	Seconds float64 `json:"seconds"`
	// Skip is the --skip with which to continue: the records before the first that may be missing.
	Skip int64 `json:"skip"`

	repeated int64 // the later records that are or may be written
}

// progressLine formats the summary while records are still in flight.
func (s produceSummary) progressLine() string {
	return fmt.Sprintf("%s (%s) written to %s, %s in flight, %.0f s",
		humanize.Plural(s.Written, "record"), command.FormatBytes(float64(s.Bytes)), s.Topic,
		humanize.Count(s.Unknown), s.Seconds)
}

func (s produceSummary) String() string {
	text := fmt.Sprintf("%s (%s) written to %s in %.2f s",
		humanize.Plural(s.Written, "record"), command.FormatBytes(float64(s.Bytes)), s.Topic, s.Seconds)
	if s.Failed > 0 {
		text += fmt.Sprintf(", %s failed", humanize.Count(s.Failed))
	}
	if s.Unknown > 0 {
		text += fmt.Sprintf(", %s with unknown outcome", humanize.Count(s.Unknown))
	}
	return text
}

// addContinuation adds to the hint of err, which may be nil, how to write the rest of the input.
func (s produceSummary) addContinuation(err error) error {
	if err == nil || (s.Written == 0 && s.Skip == 0) {
		return err
	}
	hint := fmt.Sprintf("to continue without a hole or a duplicate, repeat the command with --skip %d", s.Skip)
	if s.repeated > 0 {
		hint = fmt.Sprintf("to continue without a hole, repeat the command with --skip %d, which may write %s again",
			s.Skip, humanize.Plural(s.repeated, "record"))
	}
	if hinted, ok := errors.AsType[*admin.Error](err); ok && hinted.Hint != "" {
		hint = hinted.Hint + "\n  hint: " + hint
	}
	return &admin.Error{Message: err.Error(), Hint: hint, Err: err}
}
