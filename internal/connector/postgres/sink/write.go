package sink

import (
	"cmp"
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

	"github.com/moldau/moldau/internal/client/recordjson"
)

const (
	deadLettersTable   = "moldau_dead_letters"
	deadLettersColumns = `sink text NOT NULL, topic text NOT NULL, partition integer NOT NULL,
  record_offset bigint NOT NULL, key bytea, value bytea, headers json, error text NOT NULL,
  failed_at timestamptz NOT NULL DEFAULT now()`

	// deletionShape is the shape of a deletion. Any other shape is an index into writer.shapes.
	deletionShape = -1
)

// badRecord is an error that is caused by a record and would recur.
type badRecord struct {
	problem, remedy string
	isOfValue       bool   // a wider column may accept the record
	nullColumn      string // the column whose NOT NULL is violated
	uniqueIndex     string // the index that is violated, qualified and quoted
}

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
	bad := &badRecord{problem: failed.Message, remedy: "Change the table so that it accepts the record."}
	switch class := failed.Code[:2]; {
	case class == "22":
		bad.isOfValue = true
	case failed.Code == "23502":
		bad.nullColumn = failed.ColumnName
	case failed.Code == "23505" && failed.ConstraintName != "":
		bad.uniqueIndex = pgx.Identifier{failed.SchemaName, failed.ConstraintName}.Sanitize()
	case class == "23", class == "54", class == "P0", failed.Code == "42601":
		// Another constraint, an exceeded limit, an exception of a trigger, or the syntax error of a
		// type such as tsquery. A syntax error in a trigger's statement is blamed on the record too.
	default:
		return nil
	}
	return bad
}

// outcome is what a batch has done to one table.
type outcome struct{ rows, deadLetters int64 }

// A writer applies the records of one batch to one table. It copies their fields as text into a
// temporary table, and applies ranges of its rows with SQL.
type writer struct {
	*session
	feed    *feed
	table   *table
	witness witness // the next one; the decoder updates its maps
	decoder *decoder
	staging string // the temporary table: seq (the index in changes), shape, and c0, c1...
	changes []change
	// A shape says which columns of a row get their default value, with a byte of 1 for each.
	// shapes has the distinct ones in changes. Each needs its own INSERT.
	shapes []string
	outcome
}

func (s *session) newWriter(f *feed, next witness) *writer {
	return &writer{
		session: s,
		feed:    f,
		table:   f.table,
		witness: next,
		decoder: &decoder{table: f.table, options: &s.options, schemas: s.schemas, witness: next},
		// It lasts as long as the connection, so a table that gains a column needs a new one.
		staging: fmt.Sprintf("moldau_staging_%d_%d", f.index, len(f.table.columns)),
	}
}

// write applies the decoded changes. It tries those of all tables together, and takes one table at a
// time only if a record is rejected.
func (s *session) write(ctx context.Context, writers []*writer) error {
	writers = slices.DeleteFunc(slices.Clone(writers), func(w *writer) bool { return len(w.changes) == 0 })
	if len(writers) == 0 {
		return nil
	}
	var staging pipeline
	for _, w := range writers {
		w.stage(&staging)
	}
	if err := staging.run(ctx, s.conn); err != nil {
		return err
	}
	rejection, err := s.attempt(ctx, func(p *pipeline) {
		for _, w := range writers {
			w.apply(p, 0, len(w.changes))
		}
	})
	if err != nil {
		return err
	}
	for _, w := range writers {
		if rejection == nil {
			w.rows += int64(len(w.changes))
		} else if err := w.applyOrHalve(ctx, 0, len(w.changes)); err != nil {
			return err
		}
	}
	return s.findWitnessRows(ctx, writers)
}

// attempt runs the statements that fill adds, after a savepoint. If a record can be the cause of their
// failure, it undoes them, and returns that failure as the rejection. Otherwise the savepoint remains.
func (s *session) attempt(ctx context.Context, fill func(*pipeline)) (rejection, err error) {
	var p pipeline
	p.add(statement{sql: "SAVEPOINT attempt"})
	fill(&p)
	failure := p.run(ctx, s.conn)
	if asBadRecord(failure) == nil {
		return nil, failure
	}
	_, err = s.conn.Exec(ctx, "ROLLBACK TO attempt; RELEASE attempt")
	return failure, err
}

// wrapError names the table in err, which may be nil.
func (w *writer) wrapError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("write to %s: %w", w.table.name, err)
}

// decode turns the records of the writer's topic into its changes.
func (w *writer) decode(ctx context.Context, records []*kgo.Record) error {
	f, d := w.feed, w.decoder
	current := slices.DeleteFunc(slices.Clone(records), f.isOutdated)
	if err := d.checkKeyFields(ctx, current); err != nil {
		return err
	}
	for _, r := range records {
		if !isChange(r) || (f.isOutdated(r) && isSourceRow(r)) {
			continue
		}
		c, err := d.decode(ctx, r)
		if err != nil {
			err = w.reject(ctx, c, err)
		} else if !c.isDeletion || f.table.hasKey() {
			w.changes = append(w.changes, c)
		}
		if err != nil {
			return err
		}
	}
	if len(w.changes) == 0 {
		return nil
	}
	if f.hasAllCommitted() && slices.ContainsFunc(w.changes, func(c change) bool { return c.isWholeRow }) {
		d.forgetFormerNames()
	}
	if d.nulledColumn != "" && !f.hasWarnedOfNull {
		f.hasWarnedOfNull = true
		w.runner.Log.Warn("a column stays null in rows whose records lack it", "table", f.table.name,
			"column", d.nulledColumn, "remedy", "If the source added it with its default, resync the table there.")
	}
	w.inheritOmitted()
	return nil
}

// inheritOmitted takes omitted values from the previous change of the same key in the batch, which
// may never reach the table.
func (w *writer) inheritOmitted() {
	if !slices.ContainsFunc(w.changes, func(c change) bool { return len(c.omitted) > 0 }) {
		return
	}
	last := map[string]*change{}
	for seq := range w.changes {
		c := &w.changes[seq]
		previous := last[string(c.record.Key)]
		for i := range c.omitted {
			if previous != nil && !previous.omitted[i] {
				c.texts[i] = previous.texts[i]
				delete(c.omitted, i)
			}
		}
		last[string(c.record.Key)] = c
	}
}

// stageOmitted takes the remaining omitted values from the table.
func (w *writer) stageOmitted(p *pipeline, start, end int) {
	seqsByColumn := map[int][]int{}
	for seq := start; seq < end; seq++ {
		for i := range w.changes[seq].omitted {
			seqsByColumn[i] = append(seqsByColumn[i], seq)
		}
	}
	for i, seqs := range seqsByColumn {
		const format = "UPDATE pg_temp.%s staged SET %s = target.%s FROM %s target WHERE staged.seq = ANY (%s) AND %s"
		name := w.table.columns[i].quotedName()
		update := fmt.Sprintf(format, w.staging, stagedColumn(i), name, w.table.name,
			formatIntegers(seqs), w.matchKeys())
		p.add(statement{table: w.table.name, sql: update})
	}
}

// formatIntegers returns an array in SQL.
func formatIntegers(values []int) string {
	texts := make([]string, len(values))
	for i, value := range values {
		texts[i] = strconv.Itoa(value)
	}
	return "'{" + strings.Join(texts, ",") + "}'::integer[]"
}

func stagedColumn(i int) string { return "c" + strconv.Itoa(i) }

// stage fills the temporary table. It sends an array for each column, because COPY would need a round
// trip for each table.
func (w *writer) stage(p *pipeline) {
	count := len(w.changes)
	definitions := []string{"seq integer", "shape integer"}
	values := []string{
		fmt.Sprintf("pg_catalog.generate_series(0, %d)", count-1),
		"pg_catalog.unnest($1::text[])::integer",
	}
	shapes := encodeTexts(count, func(seq int) []byte { return []byte(strconv.Itoa(w.shapeOf(w.changes[seq]))) })
	arrays := [][]byte{shapes}
	for i := range w.table.columns {
		definitions = append(definitions, stagedColumn(i)+" text")
		arrays = append(arrays, encodeTexts(count, func(seq int) []byte { return w.changes[seq].texts[i] }))
		values = append(values, fmt.Sprintf("pg_catalog.unnest($%d::text[])", len(arrays)))
	}
	create := fmt.Sprintf("CREATE TEMPORARY TABLE IF NOT EXISTS %s (%s) ON COMMIT DELETE ROWS",
		w.staging, strings.Join(definitions, ", "))
	p.add(statement{table: w.table.name, sql: create})
	insert := fmt.Sprintf("INSERT INTO pg_temp.%s SELECT %s", w.staging, strings.Join(values, ", "))
	p.add(statement{table: w.table.name, sql: insert, arguments: arrays})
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
	rejection, err := w.attempt(ctx, func(p *pipeline) { w.apply(p, start, end) })
	if err != nil {
		return err
	}
	if rejection == nil {
		w.rows += int64(end - start)
		_, err := w.conn.Exec(ctx, "RELEASE attempt")
		return w.wrapError(err)
	}
	if end-start == 1 {
		return w.wrapError(w.reject(ctx, w.changes[start], rejection))
	}
	middle := (start + end) / 2
	if err := w.applyOrHalve(ctx, start, middle); err != nil {
		return err
	}
	return w.applyOrHalve(ctx, middle, end)
}

// apply adds the statements that write the staged changes from start to end.
func (w *writer) apply(p *pipeline, start, end int) {
	staged := fmt.Sprintf("(SELECT * FROM pg_temp.%s WHERE seq >= %d AND seq < %d)", w.staging, start, end)
	w.checkValuesFit(p, staged)
	if w.table.hasKey() {
		w.stageOmitted(p, start, end)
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
		p.add(statement{table: w.table.name, sql: w.statement(staged, shape)})
	}
}

// checkValuesFit makes p fail with a *badRecord if a column would silently round or cut a staged value.
func (w *writer) checkValuesFit(p *pipeline, staged string) {
	var cases []string
	for i := range w.table.columns {
		if changed := w.table.columns[i].changedByType(stagedColumn(i), w.options.AllowRounding); changed != "" {
			cases = append(cases, fmt.Sprintf("WHEN %s THEN %d", changed, i))
		}
	}
	if len(cases) == 0 {
		return
	}
	query := fmt.Sprintf("SELECT min(CASE %s END) FROM %s staged", strings.Join(cases, " "), staged)
	p.add(statement{table: w.table.name, sql: query, check: w.explainMisfit})
}

// explainMisfit takes a row with the index of a column that would change a value, or with NULL.
func (w *writer) explainMisfit(row [][]byte) error {
	if row[0] == nil {
		return nil
	}
	index, err := strconv.Atoi(string(row[0]))
	if err != nil {
		return err
	}
	c := w.table.columns[index]
	return &badRecord{
		problem:   fmt.Sprintf("the column %s of type %s would round or cut the value", c.Name, c.BoundedType),
		remedy:    "Give the column a wider type. For numbers and times, --allow-rounding accepts the loss.",
		isOfValue: true,
	}
}

// matchKeys returns the SQL condition that the rows target and staged have the same key.
func (w *writer) matchKeys() string {
	var conditions []string
	for _, i := range w.table.key {
		c := &w.table.columns[i]
		conditions = append(conditions,
			fmt.Sprintf("target.%s %s %s", c.quotedName(), c.KeyEquals, c.keyValue("staged."+stagedColumn(i))))
	}
	return strings.Join(conditions, " AND ")
}

// statement returns the SQL that deletes, appends or upserts the rows of one shape. An upsert replaces
// the whole row, so that the result does not depend on what batching or compaction has dropped.
func (w *writer) statement(staged string, shape int) string {
	incoming := fmt.Sprintf("%s staged WHERE staged.shape = %d", staged, shape)
	if shape == deletionShape {
		return fmt.Sprintf("DELETE FROM %s target USING %s AND %s", w.table.name, incoming, w.matchKeys())
	}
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
	insert += " SELECT " + strings.Join(values, ", ") + " FROM " + incoming + " ORDER BY seq"
	if !w.table.hasKey() {
		return insert
	}
	insert += " ON CONFLICT (" + strings.Join(keys, ", ") + ")"
	if len(assignments) == 0 {
		return insert + " DO NOTHING"
	}
	return insert + " DO UPDATE SET " + strings.Join(assignments, ", ")
}

// reject stores a bad record as a dead letter, or returns it as an *obstacle. It returns any other
// failure unchanged.
func (w *writer) reject(ctx context.Context, c change, failure error) error {
	bad := asBadRecord(failure)
	if bad == nil {
		return failure
	}
	r := c.record
	if c.isDeletion && w.feed.isOutdated(r) {
		if isDone, err := w.deleteByFormerKey(ctx, c); isDone || err != nil {
			return err
		}
	}
	if slices.Contains(c.omittedNames, bad.nullColumn) {
		w.runner.Log.Warn("skipping a new row without a required value, which the source no longer has",
			"topic", r.Topic, "partition", r.Partition, "offset", r.Offset, "column", bad.nullColumn)
		return nil
	}
	alteration, err := w.alteration(ctx, c, bad)
	if err != nil {
		return err
	}
	willAlter := w.options.AlterTables && alteration != ""
	affectsAllRows := c.isWholeRow && len(c.unknown) > 0
	// A copied row can collide with an outdated one, whose tombstone follows. The table would lack both.
	mayReplaceRow := c.isCopied && bad.uniqueIndex != ""
	if !w.options.DeadLetters || willAlter || affectsAllRows || mayReplaceRow {
		remedy := cmp.Or(bad.remedy, "With --dead-letters, the sink puts such records into a table and continues.")
		if bad.uniqueIndex != "" {
			if err := w.conn.QueryRow(ctx, indexRemedy, bad.uniqueIndex).Scan(&remedy); err != nil {
				return err
			}
		}
		return &obstacle{
			record:      r,
			problem:     bad.problem,
			remedy:      remedy,
			alteration:  alteration,
			isCollision: bad.uniqueIndex != "",
		}
	}
	insert := "INSERT INTO " + w.ownTable(deadLettersTable) +
		" (sink, topic, partition, record_offset, key, value, headers, error) VALUES ($1, $2, $3, $4, $5, $6, $7, $8)"
	problem := strings.ToValidUTF8(strings.ReplaceAll(bad.problem, "\x00", ""), "?")
	headers := recordjson.Headers(r.Headers)
	_, err = w.conn.Exec(ctx, insert, w.runner.Name, r.Topic, r.Partition, r.Offset, r.Key, r.Value, headers, problem)
	w.deadLetters++
	return err
}
