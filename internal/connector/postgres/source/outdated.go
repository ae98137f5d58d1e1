package source

import (
	"context"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/connector/postgres"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// A table is outdated if its old rows have changed without records, and no copy is under way to correct
// that. Its changes are still written, but the status fails until a user asks for a copy or dismisses it.

// The starts of the warnings that leave the status good, because no row has changed. They are stored, and
// any other warning makes its table outdated.
const (
	causeSkippedCopy    = "its copy was skipped with --no-copy"
	causeOmittedValues  = "large values were omitted from updates before a migration"
	causeDeletedRecords = "records were deleted from partition"
	causeOtherProducer  = "another producer has written"
)

// The ends of the warnings about rows that have left with their partition. They are stored too.
const (
	causeDropped   = "was detached or dropped"
	causeTruncated = "was truncated or rewritten"
)

func isChangeOfRows(cause string) bool {
	others := []string{causeSkippedCopy, causeOmittedValues, causeDeletedRecords, causeOtherProducer}
	isStartOfCause := func(start string) bool { return strings.HasPrefix(cause, start) }
	return cause != "" && !slices.ContainsFunc(others, isStartOfCause)
}

func (t *table) isOutdated() bool {
	hasDifference := isChangeOfRows(t.Warning) || len(t.Conversions) > 0
	return hasDifference && !t.IsDismissed && !t.awaitsCopy() && t.current != nil
}

// warnOfRemovedRows is warn for rows that have left with their partition. Jobs drop partitions every day,
// so a dismissal covers later ones too. Any other change of rows is the more important cause.
func (s *session) warnOfRemovedRows(t *table, cause string) {
	hasOtherAlarm := isChangeOfRows(t.Warning) && !isRemovalOfRows(t.Warning) && !t.IsDismissed
	if !t.KeepsRemovedRows && !hasOtherAlarm {
		s.warn(t, cause)
	}
}

func isRemovalOfRows(cause string) bool {
	return strings.HasSuffix(cause, causeDropped) || strings.HasSuffix(cause, causeTruncated)
}

// warn reports until the next copy that the older records of a table may differ from its rows.
func (s *session) warn(t *table, cause string) {
	if t.awaitsCopy() {
		return
	}
	isKnown := cause == t.Warning || cause == t.loggedWarning
	t.loggedWarning = cause
	if isChangeOfRows(cause) && t.IsDismissed {
		t.IsDismissed = false
		isKnown = false
	}
	// A lesser cause must not end the alarm.
	if cause != t.Warning && (isChangeOfRows(cause) || !isChangeOfRows(t.Warning)) {
		t.Warning = cause
		isKnown = false
	}
	if isKnown {
		return
	}
	t.hasUnsavedState = true
	s.Runner.Log.Warn("older records may differ from the table", "table", t.Name.String(), "cause", cause,
		"remedy", s.dismissalHint(t)+s.resyncHint(t.Name))
}

func (s *Source) olderRecordsWarning(t *table) (findings postgres.Findings) {
	if t.awaitsCopy() || t.current == nil {
		return nil
	}
	const format = "older records may differ from the table %s, because %s"
	if t.Warning != "" {
		findings = append(findings, warning(s.resyncHint(t.Name), format, t.Name, t.Warning))
	}
	if len(t.Conversions) > 0 {
		causes := strings.Join(t.Conversions, " and ")
		findings = append(findings, warning(s.conversionHint(t), "the rows of sinks and "+format, t.Name, causes))
	}
	if len(findings) > 0 {
		findings[0].Remedy = s.dismissalHint(t) + findings[0].Remedy
	}
	return findings
}

// dismissalHint begins the remedy of an outdated table, and is empty for any other.
func (s *Source) dismissalHint(t *table) string {
	if !t.isOutdated() {
		return ""
	}
	return "if no consumer needs the old rows, use `moldau pg dismiss " + humanize.ShellWord(s.Runner.Name) +
		" --tables " +
		humanize.ShellWord(t.Name.String()) + "`; otherwise, "
}

// applyDismissals deletes the requests in the transaction that stores their effect. The warnings stay,
// because one about partitions still has to prevent an automatic copy, and a new sink still needs one.
func (s *session) applyDismissals(ctx context.Context) error {
	for _, name := range s.stored.dismissals {
		for _, t := range s.tables {
			hasWarning := t.Warning != "" || len(t.Conversions) > 0
			if hasWarning && (name == "" || name == t.Name.String()) {
				t.dismiss()
				s.Runner.Log.Info("dismissed the warning about older records", "table", t.Name.String())
			}
		}
		if err := s.writer.write(ctx, s.stateOutput, &kgo.Record{Key: []byte(dismissalKeyPrefix + name)}); err != nil {
			return err
		}
	}
	return nil
}

func (t *table) dismiss() {
	t.IsDismissed = true
	t.KeepsRemovedRows = t.KeepsRemovedRows || isRemovalOfRows(t.Warning)
	t.hasUnsavedState = true
}
