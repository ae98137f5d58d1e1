package source

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
)

// A migration can change the old rows of a table without a record. A matched table is then copied again,
// so that nobody has to act. A listed table gets a warning instead, for consumers that want no repeated
// rows, and so does one whose copy would be expensive. The warning makes the table outdated.
//
// A converted column only gets a warning. The same migration may run later in a sink's database, where it
// would convert the copied values a second time.

// A difference says how the old rows of a table may differ from their records. It is zero if they do not.
type difference struct {
	kind  differenceKind
	cause string
}

// The kinds are in the order of their importance.
type differenceKind int

const (
	noDifference    differenceKind = iota
	droppedColumn                  // the records still have all values of the rows
	convertedColumn                // noteConversions warns of it
	otherForm                      // a user may want a copy, as after a new exclusion
	otherValues
)

func differs(kind differenceKind, format string, args ...any) difference {
	return difference{kind, fmt.Sprintf(format, args...)}
}

// or returns the more important difference.
func (d difference) or(other difference) difference {
	if other.kind > d.kind {
		return other
	}
	return d
}

// handleDifference copies a table again, or warns.
func (s *session) handleDifference(ctx context.Context, t *table, d difference) error {
	isAutomatic := !s.isListed(t.Name) && s.AutoResyncRowsMax > 0
	switch {
	case d.kind == noDifference, d.kind == droppedColumn && isAutomatic:
		return nil
	case t.Copy != nil: // a copy must end equal to the table
		s.requestCopy(t, d.cause)
		s.awaitMoreMigrations(t)
		return nil
	case d.kind == convertedColumn:
		return nil
	case d.kind != otherValues || !isAutomatic:
		s.warn(t, d.cause)
		return nil
	case len(s.checkReadable(t.current)) > 0:
		s.warn(t, d.cause+", and the role lacks the rights for a copy")
		return nil
	case t.current.Kind != kindTable && t.Warning != "": // the topic may be the only place that still has them
		s.warn(t, d.cause+", and a resync deletes the rows of any dropped or detached partitions")
		return nil
	}
	rows, err := s.estimateRows(ctx, t)
	if err != nil {
		return err
	}
	if rows > s.AutoResyncRowsMax {
		s.warn(t, d.cause+", and the table exceeds --auto-resync-max-rows")
		return nil
	}
	s.requestCopy(t, d.cause)
	s.awaitMoreMigrations(t)
	return nil
}

// awaitMoreMigrations delays the copy of a matched table until the next comparison, so that a burst of
// migrations causes one copy.
func (s *session) awaitMoreMigrations(t *table) {
	if !s.isListed(t.Name) {
		t.isMigrating = true
		t.copyNotBefore = time.Now().Add(s.VerifyInterval)
	}
}

// differenceUnder compares the records of a table with its old rows under the definition next.
func (t *table) differenceUnder(next *definition) (found difference) {
	known := &t.Definition
	isRewritten := len(known.rewrittenParts(next)) > 0
	hasConversion := false
	for _, c := range known.writtenColumns() {
		hasConversion = hasConversion || known.conversionOf(c, next) != ""
		found = found.or(known.columnDifference(c, next))
	}
	recorded := slices.Concat(namesOf(known.writtenColumns()), t.DroppedColumns)
	for _, c := range next.writtenColumns() {
		before := known.column(c.Number)
		isNew := before.Number == 0
		mayHaveValues := c.HasInitialValue || isRewritten // a volatile default rewrites the table
		switch {
		case isNew && slices.Contains(recorded, c.Name):
			found = found.or(differs(otherValues, "the column %s was dropped and added again", c.Name))
		case before.ExcludedAs != "" || before.IsUnpublished: // a typo must not copy a secret of every row
			found = found.or(differs(otherForm, "the column %s was added, because it is no longer left out", c.Name))
		case isNew && isRewritten && hasConversion && !c.HasInitialValue: // the conversion explains the rewrite
			found = found.or(differs(otherForm, "the column %s was added, perhaps with a default", c.Name))
		case before.isLeftOut(), isNew && mayHaveValues:
			found = found.or(differs(otherValues, "the column %s was added with values for the existing rows", c.Name))
		}
	}
	for _, name := range t.unknownColumns {
		if next.columnNamed(name).Number == 0 {
			found = found.or(differs(otherValues, "the new column %s was renamed or dropped", name))
		}
	}
	return found
}

// noteStreamedColumns remembers the columns of a change that no comparison has seen. If a migration adds,
// fills and renames a column, the catalog shows only a new column without a default.
func (t *table) noteStreamedColumns(columns []column) {
	known := slices.Concat(namesOf(t.Definition.Columns), t.DroppedColumns, t.unknownColumns)
	for _, c := range columns {
		if !slices.Contains(known, c.Name) {
			t.unknownColumns = append(t.unknownColumns, c.Name)
		}
	}
}

// noteDroppedColumns adds the columns that next lacks to DroppedColumns.
func (t *table) noteDroppedColumns(next *definition) {
	for _, c := range t.Definition.writtenColumns() {
		if next.columnNamed(c.Name).Number == 0 && !slices.Contains(t.DroppedColumns, c.Name) {
			t.DroppedColumns = append(t.DroppedColumns, c.Name)
		}
	}
}

// columnDifference says how the values of one of its columns may have changed under next.
func (d *definition) columnDifference(c column, next *definition) difference {
	now := next.column(c.Number)
	switch {
	case now.Number == 0:
		return differs(droppedColumn, "the column %s was dropped", c.Name)
	case now.isLeftOut():
		return differs(otherForm, "the column %s was left out", c.Name)
	case now.Name != c.Name:
		return differs(otherValues, "the column %s was renamed to %s", c.Name, now.Name)
	case d.conversionOf(c, next) != "":
		return difference{convertedColumn, d.conversionOf(c, next)}
	case now.FieldLayout != c.FieldLayout:
		return differs(otherValues, "a composite type in the column %s has gained or lost a field", c.Name)
	}
	for oid, label := range c.EnumLabels {
		if now.EnumLabels[oid] != label {
			return differs(otherValues, "the value %s of the column %s was renamed", label, c.Name)
		}
	}
	return difference{}
}

// conversionOf describes how one of its columns was converted under next, or returns "".
func (d *definition) conversionOf(c column, next *definition) string {
	now := next.column(c.Number)
	isRewritten := len(d.rewrittenParts(next)) > 0
	// VACUUM FULL also replaces the files. It alters only the columns that have an initial value.
	hasOwnVersion := now.Version != c.Version && !c.HasInitialValue && !d.followsRetypedColumn(now, next)
	isAltered := now.declaredType != c.declaredType || hasOwnVersion
	staysText := isText(c.Type) && isText(now.Type)
	isConverted := (isAltered && isRewritten) || (now.Type != c.Type && !staysText)
	switch {
	case now.Number == 0 || now.isLeftOut() || !isConverted:
		return ""
	case now.isWiderThan(c.declaredType):
		return fmt.Sprintf("the column %s was converted to a wider type (harmless without USING)", now.Name)
	}
	return fmt.Sprintf("the column %s was converted", now.Name)
}

// noteConversions warns of the columns that were converted under next. The warning outlasts a copy that
// the source decides on, because only a user knows when the sinks' tables have been migrated too.
func (s *session) noteConversions(t *table, next *definition) {
	if next.OID != t.Definition.OID {
		return
	}
	for _, c := range t.Definition.writtenColumns() {
		cause := t.Definition.conversionOf(c, next)
		if cause == "" {
			continue
		}
		t.IsDismissed = false
		if slices.Contains(t.Conversions, cause) {
			continue
		}
		t.Conversions = append(t.Conversions, cause)
		s.Runner.Log.Warn("the rows of sinks and older records may differ from the table", "table", t.Name.String(),
			"cause", cause, "remedy", s.dismissalHint(t)+s.conversionHint(t))
	}
}

func (s *Source) conversionHint(t *table) string {
	return "first migrate any sink's table that you have created yourself; " + s.resyncHint(t.Name)
}

// followsRetypedColumn reports whether the transaction that has last altered a column of next has changed
// the type of an earlier one. That can give all later columns a new version.
func (d *definition) followsRetypedColumn(now column, next *definition) bool {
	return slices.ContainsFunc(d.Columns, func(before column) bool {
		after := next.column(before.Number)
		return before.Number < now.Number && after.Version == now.Version && after.declaredType != before.declaredType
	})
}

// isWiderThan reports whether t is another type than old that holds its numbers or texts unchanged.
func (t declaredType) isWiderThan(old declaredType) bool {
	switch {
	case t == old:
		return false
	case isInteger(t.Type) && isInteger(old.Type):
		return t.Type == pgtype.Int8OID || old.Type == pgtype.Int2OID
	case isText(t.Type) && isText(old.Type):
		return t.Modifier < 0 || (0 <= old.Modifier && old.Modifier < t.Modifier)
	case t.Type == pgtype.NumericOID && old.Type == pgtype.NumericOID:
		// PostgreSQL rejects a value with too many digits before the point, and rounds only those after it.
		_, scale := field{modifier: t.Modifier}.precisionAndScale()
		_, oldScale := field{modifier: old.Modifier}.precisionAndScale()
		return t.Modifier < 0 || (0 <= old.Modifier && oldScale <= scale)
	}
	return false
}
