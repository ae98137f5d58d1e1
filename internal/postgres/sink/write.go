package sink

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/postgres"
	"github.com/moldau/moldau/internal/recordjson"
)

const (
	deadLettersTable   = "moldau_dead_letters"
	deadLettersColumns = `sink text NOT NULL, topic text NOT NULL, partition integer NOT NULL,
  record_offset bigint NOT NULL, key bytea, value bytea, headers json, error text NOT NULL,
  failed_at timestamptz NOT NULL DEFAULT now()`

	// deletionShape is the shape of a deletion. Any other shape is an index into writer.shapes.
	deletionShape = -1
	// excerptLength limits how much of a key a message quotes.
	excerptLength = 200
)

// badRecord is an error that is caused by a record and would recur.
type badRecord struct{ problem, remedy string }

func (b *badRecord) Error() string { return b.problem }

func badf(remedy, format string, args ...any) error {
	return &badRecord{problem: fmt.Sprintf(format, args...), remedy: remedy}
}

// asBadRecord returns nil unless a record can be the cause of err.
func asBadRecord(err error) *badRecord {
	if bad, ok := errors.AsType[*badRecord](err); ok {
		return bad
	}
	failed, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return nil
	}
	// Invalid data, a violated constraint, an exceeded limit, an exception of a trigger, and the
	// syntax error of types such as tsquery. The last has the code of any syntax error in SQL, so
	// one in a trigger's statement is blamed on the records too.
	for _, prefix := range []string{"22", "23", "54", "P0", "42601"} {
		if strings.HasPrefix(failed.Code, prefix) {
			return &badRecord{problem: failed.Message, remedy: "Change the table so that it accepts the record."}
		}
	}
	return nil
}

// outcome is what a batch has done to one table.
type outcome struct {
	rows, deadLetters int64
	// lastRow is the file and the transaction of a written row, or zero if there is none. It is
	// stored with the offsets, so that the sink notices if the table is emptied or replaced later.
	lastRow rowVersion
}

// A writer applies the records of one batch to one table. It copies their fields as text into a
// temporary table, and applies ranges of its rows with SQL.
type writer struct {
	*session
	table   *table
	staging string // the temporary table: seq (the index in changes), shape, and c0, c1...
	changes []change
	// A shape says which columns of a row get their default value, with a byte of 1 for each.
	// shapes has the distinct ones in changes. Each needs its own INSERT.
	shapes []string
	outcome
}

// write applies the records of one topic to its table. The feed f has the state of that pair.
func (s *session) write(ctx context.Context, f *feed, records []*kgo.Record) (outcome, error) {
	w := &writer{
		session: s,
		table:   f.table,
		// It lasts as long as the connection, so a table that gains a column needs a new one.
		staging: fmt.Sprintf("moldau_staging_%d_%d", f.index, len(f.table.columns)),
	}
	d := decoder{table: f.table, options: &s.options, schemas: s.schemas}
	if err := d.checkKeyFields(ctx, records); err != nil {
		return w.outcome, err
	}
	for _, r := range records {
		if r.Attrs.IsControl() {
			continue
		}
		c, err := d.decode(ctx, r)
		if err != nil {
			err = w.reject(ctx, r, err)
		} else if !c.isDeletion || f.table.hasKey() {
			w.changes = append(w.changes, c)
		}
		if err != nil {
			return w.outcome, err
		}
	}
	if len(w.changes) == 0 {
		return w.outcome, nil
	}
	if err := w.stage(ctx); err != nil {
		return w.outcome, err
	}
	err := w.applyOrHalve(ctx, 0, len(w.changes))
	return w.outcome, err
}

func stagedColumn(i int) string { return "c" + strconv.Itoa(i) }

func (w *writer) stage(ctx context.Context) error {
	names := []string{"seq", "shape"}
	definitions := []string{"seq integer", "shape integer"}
	for i := range w.table.columns {
		names = append(names, stagedColumn(i))
		definitions = append(definitions, stagedColumn(i)+" text")
	}
	create := fmt.Sprintf("CREATE TEMPORARY TABLE IF NOT EXISTS %s (%s) ON COMMIT DELETE ROWS",
		w.staging, strings.Join(definitions, ", "))
	if _, err := w.conn.Exec(ctx, create); err != nil {
		return err
	}
	row := make([]any, len(names))
	rows := pgx.CopyFromSlice(len(w.changes), func(seq int) ([]any, error) {
		row[0], row[1] = seq, w.shapeOf(w.changes[seq])
		for i, text := range w.changes[seq].texts {
			row[2+i] = text
		}
		return row, nil
	})
	_, err := w.conn.CopyFrom(ctx, pgx.Identifier{"pg_temp", w.staging}, names, rows)
	return err
}

func (w *writer) shapeOf(c change) int {
	if c.isDeletion {
		return deletionShape
	}
	if !slices.Contains(w.shapes, c.defaulted) {
		w.shapes = append(w.shapes, c.defaulted)
	}
	return slices.Index(w.shapes, c.defaulted)
}

// applyOrHalve applies the changes from start to end. If the database rejects them, it applies their
// halves in order. That finds a bad record, and also resolves a violation that only the merging of
// changes has caused, as when two rows swap their values in a unique column.
func (w *writer) applyOrHalve(ctx context.Context, start, end int) error {
	if _, err := w.conn.Exec(ctx, "SAVEPOINT attempt"); err != nil {
		return err
	}
	lastRowBefore := w.lastRow
	failure := w.apply(ctx, start, end)
	if failure == nil {
		w.rows += int64(end - start)
		_, err := w.conn.Exec(ctx, "RELEASE attempt")
		return err
	}
	if asBadRecord(failure) == nil {
		return failure
	}
	if _, err := w.conn.Exec(ctx, "ROLLBACK TO attempt; RELEASE attempt"); err != nil {
		return err
	}
	w.lastRow = lastRowBefore
	if end-start == 1 {
		return w.reject(ctx, w.changes[start].record, failure)
	}
	middle := (start + end) / 2
	if err := w.applyOrHalve(ctx, start, middle); err != nil {
		return err
	}
	return w.applyOrHalve(ctx, middle, end)
}

func (w *writer) apply(ctx context.Context, start, end int) error {
	staged := fmt.Sprintf("(SELECT * FROM pg_temp.%s WHERE seq >= %d AND seq < %d)", w.staging, start, end)
	if err := w.checkValuesFit(ctx, staged); err != nil {
		return err
	}
	if w.table.hasKey() {
		// Keep only the last change of each key.
		var keys []string
		for _, i := range w.table.key {
			keys = append(keys, w.table.columns[i].keyValue(stagedColumn(i)))
		}
		staged = fmt.Sprintf("(SELECT DISTINCT ON (%s) * FROM %s staged ORDER BY %[1]s, seq DESC)",
			strings.Join(keys, ", "), staged)
	}
	shapes := map[int]bool{}
	for _, c := range w.changes[start:end] {
		shapes[w.shapeOf(c)] = true
	}
	for _, shape := range slices.Sorted(maps.Keys(shapes)) { // deletions first, which frees unique values
		var err error
		if shape == deletionShape {
			err = w.deleteRows(ctx, staged)
		} else {
			err = w.insertRows(ctx, staged, shape)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// queryOnce runs a statement without preparing it, because its plan depends on the size of the batch.
func (w *writer) queryOnce(ctx context.Context, sql string, results ...any) error {
	return w.conn.QueryRow(ctx, sql, pgx.QueryExecModeExec).Scan(results...)
}

// checkValuesFit returns a *badRecord error if a column would silently round or cut a staged value.
func (w *writer) checkValuesFit(ctx context.Context, staged string) error {
	var cases []string
	for i := range w.table.columns {
		if changed := w.table.columns[i].changedByType(stagedColumn(i), w.options.AllowRounding); changed != "" {
			cases = append(cases, fmt.Sprintf("WHEN %s THEN %d", changed, i))
		}
	}
	if len(cases) == 0 {
		return nil
	}
	var index *int
	query := fmt.Sprintf("SELECT min(CASE %s END) FROM %s staged", strings.Join(cases, " "), staged)
	if err := w.queryOnce(ctx, query, &index); err != nil || index == nil {
		return err
	}
	c := w.table.columns[*index]
	return badf("Give the column a wider type. For numbers and times, --allow-rounding accepts the loss.",
		"the column %s of type %s would round or cut the value", c.Name, c.BoundedType)
}

const triggerRemedy = "Disable the trigger that returns NULL."

func (w *writer) deleteRows(ctx context.Context, staged string) error {
	conditions := []string{fmt.Sprintf("staged.shape = %d", deletionShape)}
	for _, i := range w.table.key {
		c := &w.table.columns[i]
		conditions = append(conditions,
			fmt.Sprintf("target.%s %s %s", c.quotedName(), c.KeyEquals, c.keyValue("staged."+stagedColumn(i))))
	}
	matches := strings.Join(conditions, " AND ")
	deletion := fmt.Sprintf("DELETE FROM %s target USING %s staged WHERE %s", w.table.name, staged, matches)
	if _, err := w.conn.Exec(ctx, deletion); err != nil {
		return err
	}
	var remains bool
	query := fmt.Sprintf("SELECT count(*) > 0 FROM %s target, %s staged WHERE %s", w.table.name, staged, matches)
	if err := w.queryOnce(ctx, query, &remains); err != nil || !remains {
		return err
	}
	return badf(triggerRemedy, "a trigger has kept the row from being deleted")
}

// insertRows appends or upserts the rows of one shape. An upsert replaces the whole row, so that the
// result does not depend on the records that batching or compaction has dropped.
func (w *writer) insertRows(ctx context.Context, staged string, shape int) error {
	var names, values, keys, assignments []string
	for i, c := range w.table.columns {
		isWritten := !c.IsGenerated && w.shapes[shape][i] == 0
		if isWritten {
			names = append(names, c.quotedName())
			values = append(values, stagedColumn(i)+"::"+c.Type)
		}
		// A read-only column is GENERATED ALWAYS, so an update cannot set it. Another identity
		// column keeps its value if it is in the key, where it is equal anyway, or if the record
		// lacks it, because its default would be a new number each time.
		keepsValue := c.IsReadOnly || (c.IsIdentity && (c.isKey() || !isWritten))
		if !keepsValue {
			assignments = append(assignments, fmt.Sprintf("%s = excluded.%[1]s", c.quotedName()))
		}
		if c.isKey() {
			keys = append(keys, c.quotedName())
		}
	}
	insert := "INSERT INTO " + w.table.name
	if len(names) > 0 {
		insert += " (" + strings.Join(names, ", ") + ") OVERRIDING SYSTEM VALUE"
	}
	insert += " SELECT " + strings.Join(values, ", ") + " FROM incoming ORDER BY seq"
	// With nothing to update, an existing row is skipped, so the count of written rows proves
	// nothing.
	isCounted := !w.table.hasKey() || len(assignments) > 0
	if !isCounted {
		insert += " ON CONFLICT (" + strings.Join(keys, ", ") + ") DO NOTHING"
	} else if w.table.hasKey() {
		insert += " ON CONFLICT (" + strings.Join(keys, ", ") + ") DO UPDATE SET " + strings.Join(assignments, ", ")
	}
	// The query also returns the transaction ID (xmin) of the written rows. A partitioned table
	// cannot return it, so it is read from a marker row in the staging table, which gets the same.
	// The marker has no seq, so it is never applied.
	query := fmt.Sprintf(`WITH incoming AS (SELECT * FROM %s staged WHERE shape = %d),
			written AS (%s RETURNING tableoid AS part),
			marker AS (INSERT INTO pg_temp.%s DEFAULT VALUES RETURNING xmin AS transaction)
		SELECT (SELECT count(*) FROM incoming), count(*),
			coalesce(max(part), 0), coalesce(pg_relation_filenode(max(part)), 0), (SELECT transaction FROM marker)
		FROM written`, staged, shape, insert, w.staging)
	var incoming, written int64
	var row rowVersion
	if err := w.queryOnce(ctx, query, &incoming, &written, &row.Table, &row.File, &row.Transaction); err != nil {
		return err
	}
	if isCounted && written != incoming {
		return badf(triggerRemedy, "a trigger has kept the row from being written")
	}
	if written > 0 {
		w.lastRow = row
	}
	return nil
}

// reject stores a bad record as a dead letter, or returns the error that stops the sink. It returns any
// other failure unchanged.
func (w *writer) reject(ctx context.Context, r *kgo.Record, failure error) error {
	bad := asBadRecord(failure)
	if bad == nil {
		return failure
	}
	if !w.options.DeadLetters {
		remedy := bad.remedy + " With --dead-letters, the sink puts such records into a table and continues."
		return postgres.Stopf(strings.TrimSpace(remedy), "the record at offset %d of %s-%d with the key %q: %s",
			r.Offset, r.Topic, r.Partition, r.Key[:min(len(r.Key), excerptLength)], bad.problem)
	}
	insert := "INSERT INTO " + w.ownTable(deadLettersTable) +
		" (sink, topic, partition, record_offset, key, value, headers, error) VALUES ($1, $2, $3, $4, $5, $6, $7, $8)"
	problem := strings.ToValidUTF8(strings.ReplaceAll(bad.problem, "\x00", ""), "?")
	headers := recordjson.Exact(r).Object().Headers
	_, err := w.conn.Exec(ctx, insert, w.runner.Name, r.Topic, r.Partition, r.Offset, r.Key, r.Value, headers, problem)
	w.deadLetters++
	return err
}
