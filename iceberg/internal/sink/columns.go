package sink

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"github.com/moldau/moldau/iceberg/internal/rows"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/kit/humanize"
)

const replaceHint = "--replace-columns, which keeps the earlier values in a column with the suffix _old"

// applyDeclarations gives the table the declared columns.
func (s *session) applyDeclarations(ctx context.Context) error {
	for _, conflict := range s.declared.Conflicts(s.table.Schema()) {
		name := strings.Join(conflict.Path, ".")
		if s.Upsert && conflict.Change.IsConvertible && !s.ReplaceColumns {
			if err := s.convertColumn(ctx, conflict.Change); err != nil {
				return err
			}
			continue
		}
		if !s.ReplaceColumns {
			return connector.Stopf("add "+replaceHint+s.refillHint(),
				"--column conflicts with the table's column %s of the type %s", name, conflict.Type)
		}
		err := s.updateSchema(ctx, func(u *table.UpdateSchema) { u.RenameColumn(conflict.Path, conflict.FreeName) })
		if err != nil {
			return err
		}
		s.log.Info("renamed a column", "from", name, "to", conflict.FreeName)
	}
	_, err := s.withColumns(ctx, func() (rows.Row, error) { return nil, s.converter.CheckDeclared() })
	return err
}

func (s *session) typeChangeHint(change rows.TypeChange) string {
	return fmt.Sprintf("restart with --column '%s.%s' %s%s", s.Topic, change.Declaration(), replaceHint, s.refillHint())
}

// refillHint says how the rows of an upsert table get values in a new column.
func (s *session) refillHint() string {
	if !s.Upsert {
		return ""
	}
	hint := ", and with --keep-invalid for unread records of the old type; then write all keys again to fill the column"
	if source, name, _ := strings.Cut(s.Topic, "."); strings.Contains(name, ".") {
		hint += fmt.Sprintf(", for a PostgreSQL source with: moldau pg resync %s --tables %s",
			humanize.ShellWord(source), humanize.ShellWord(name))
	}
	return hint
}

// warnOfColumns follows a commit.
func (s *session) warnOfColumns() {
	for _, name := range s.converter.TakeEmptyColumns() {
		s.warnOnce("no record of this commit has a declared column; check its spelling in --column", name)
	}
	for _, name := range s.converter.NumericTextColumns() {
		s.warnOfText(name)
	}
}

func (s *session) warnOfText(column string) {
	s.warnOnce("a column becomes text; if it has numbers, declare their type with --column", column)
}

// warnOnce warns once of each column.
func (s *session) warnOnce(message, column string) {
	if !slices.Contains(s.warnedColumns, column) {
		s.warnedColumns = append(s.warnedColumns, column)
		s.log.Warn(message, "column", column)
	}
}

// changeColumns does what an error of the converter asks for, if the table allows it. It first commits
// the batch, whose rows have the old columns.
func (s *session) changeColumns(ctx context.Context, cause error) error {
	addition, isAddition := errors.AsType[rows.SchemaChange](cause)
	change, _ := errors.AsType[rows.TypeChange](cause)
	isConversion := s.Upsert && change.IsConvertible
	if !isAddition && !isConversion {
		return nil
	}
	if s.batch != nil {
		if err := s.commit(ctx); err != nil {
			return err
		}
	}
	if isConversion {
		return s.convertColumn(ctx, change)
	}
	return s.addColumns(ctx, addition.Schema)
}

func (s *session) addColumns(ctx context.Context, wanted *iceberg.Schema) error {
	before := s.table.Schema()
	if err := s.updateSchema(ctx, func(u *table.UpdateSchema) { u.UnionByNameWith(wanted) }); err != nil {
		return err
	}
	var changed []string
	for _, column := range s.table.Schema().Fields() {
		if old, existed := before.FindTypeByID(column.ID); !existed || !old.Equals(column.Type) {
			changed = append(changed, column.Name)
		}
	}
	s.log.Info("added or widened columns", "columns", strings.Join(changed, ","))
	return nil
}

func (s *session) updateSchema(ctx context.Context, change func(*table.UpdateSchema)) error {
	err := s.transact(ctx, func(tx *table.Transaction) error {
		update := tx.UpdateSchema(true /* caseSensitive */, false /* allowIncompatibleChanges */)
		change(update)
		return update.Commit()
	})
	if err != nil {
		return fmt.Errorf("change the columns: %w", err)
	}
	s.converter.SetSchema(s.table.Schema())
	return nil
}
