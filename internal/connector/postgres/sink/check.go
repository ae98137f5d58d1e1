package sink

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/postgres"
)

// A feed is one topic with the table to which the sink writes it. Its positions are the next
// offsets to apply, by partition, and are stored in the table moldau_offsets. A finding is a failed
// precondition. In its Remedy, "That" refers to the finding's SQL.

// Check tests the preconditions without changing anything.
func (s *Sink) Check(ctx context.Context) (postgres.Findings, error) {
	opened, err := s.open(ctx)
	if err != nil {
		return nil, err
	}
	defer opened.close()
	return opened.check(ctx, false /* isStarting */)
}

// check tests the preconditions. With isStarting, it leaves the problems of tables that the sink has
// written before or that a pattern matches to inspectTable, so that only those wait.
func (s *session) check(ctx context.Context, isStarting bool) (postgres.Findings, error) {
	findings, err := s.checkOwnTables(ctx)
	if err != nil {
		return nil, err
	}
	canReadPositions := len(findings) == 0
	// Read the positions before the logs' ends. Otherwise another running process of this sink
	// could advance a position beyond the end that was read, which would look like a truncated log.
	for _, f := range s.feeds {
		if !canReadPositions {
			break
		}
		if err := s.loadPositions(ctx, f); err != nil {
			return nil, err
		}
	}
	if err := s.describeTopics(ctx); err != nil {
		return nil, err
	}
	for _, f := range s.feeds {
		ofTable, err := s.checkTable(ctx, f)
		if err != nil {
			return nil, err
		}
		canWait := isStarting && (len(f.positions) > 0 || f.isMatched)
		if !canWait && !s.canCreate(f) {
			findings = append(findings, ofTable...)
		}
		if !f.topicInfo.Exists {
			findings = append(findings, missingTopic(f))
		}
		if ofTable.Err() != nil || !f.topicInfo.Exists || !canReadPositions {
			continue
		}
		if !isStarting || !f.isMatched {
			findings = append(findings, s.checkLog(f)...)
		}
		if canWait {
			continue
		}
		ofPositions, err := s.checkPositions(ctx, f)
		if err != nil {
			return nil, err
		}
		findings = append(findings, ofPositions...)
	}
	ofTriggers, err := s.checkTriggers(ctx)
	return slices.Concat(findings, ofTriggers, s.checkPatterns(), checkTimeUnits(s.options.TimeUnits, s.feeds)), err
}

func (s *session) checkPatterns() (findings postgres.Findings) {
	for _, pattern := range s.options.Patterns {
		if !slices.ContainsFunc(s.feeds, func(f *feed) bool { return connector.Matches(pattern, f.Topic) }) {
			problem := fmt.Sprintf("no topic matches %s, so the sink waits for one", pattern)
			findings = append(findings, postgres.Finding{Problem: problem, IsWarning: true})
		}
	}
	return findings
}

func missingTopic(f *feed) postgres.Finding {
	problem := fmt.Sprintf("the topic %s does not exist, so the sink waits for it", f.Topic)
	return postgres.Finding{Problem: problem, IsWarning: true}
}

// triggerProblems is a query that returns a postgres.Finding for the triggers, and one for the
// foreign keys, that act on the tables $1 or their partitions unless the session is a replica.
// tgenabled O is an ordinary trigger. The ID of a parent is 0 unless a partition has inherited it.
const triggerProblems = `
WITH roots AS (SELECT to_regclass(name) AS oid FROM unnest($1::text[]) name),
tree AS (SELECT oid FROM roots UNION SELECT relid FROM roots, pg_partition_tree(oid)),
found (effect, is_warning, name, relation, action) AS (
  SELECT 'triggers fire and can change the rows', true, tgname, tgrelid::regclass, 'DISABLE TRIGGER'
  FROM pg_trigger WHERE tgrelid IN (TABLE tree) AND tgenabled = 'O' AND NOT tgisinternal AND tgparentid = 0
  UNION ALL
  SELECT 'foreign keys can reject or delete valid rows', false, conname, conrelid, 'DROP CONSTRAINT'
  FROM pg_constraint WHERE confrelid IN (TABLE tree) AND conrelid IN (TABLE tree) AND conparentid = 0)
SELECT format('%I may not write as a replica, so these %s: %s', current_user, effect,
    string_agg(format('%I of %s', name, relation), ', ')),
  'That needs a superuser. Without one: ' || string_agg(format('ALTER TABLE %s %s %I;', relation, action, name), ' '),
  format(CASE WHEN current_setting('server_version_num')::int < 150000
    THEN 'ALTER ROLE %I SET session_replication_role = replica;'
    ELSE 'GRANT SET ON PARAMETER session_replication_role TO %I;' END, current_user),
  is_warning
FROM found WHERE current_setting('session_replication_role') <> 'replica' GROUP BY effect, is_warning`

// checkTriggers finds out whether the role may write as a replica, and reports what follows if not.
func (s *session) checkTriggers(ctx context.Context) (postgres.Findings, error) {
	const insufficientPrivilege = "42501"
	_, err := s.conn.Exec(ctx, becomeReplica)
	s.isReplica = err == nil
	if postgres.SQLState(err) != insufficientPrivilege {
		return nil, err
	}
	var tables []string
	for _, f := range s.feeds {
		tables = append(tables, f.Table)
	}
	rows, _ := s.conn.Query(ctx, triggerProblems, tables) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowToStructByPos[postgres.Finding])
}

// ownTable is a table that the sink creates for itself, with its CREATE TABLE statement.
type ownTable struct{ name, definition string }

func (s *session) ownTables() []ownTable {
	define := func(name, columns string) ownTable {
		return ownTable{s.ownTable(name), fmt.Sprintf("CREATE TABLE %s (%s);", s.ownTable(name), columns)}
	}
	tables := []ownTable{define(offsetsTable, offsetsColumns)}
	if s.options.DeadLetters {
		tables = append(tables, define(deadLettersTable, deadLettersColumns))
	}
	return tables
}

// ownTableProblems is a query that returns each problem of one of the sink's own tables, with the
// SQL that fixes it. $1 is the table, $2 its schema and $3 its CREATE TABLE statement.
const ownTableProblems = `
WITH own AS (
  SELECT to_regclass($1::text) AS oid, format('GRANT SELECT, INSERT, UPDATE ON %s TO %I;', $1, current_user) AS grants)
SELECT format('the schema %I for the offsets does not exist', $2::text),
  format('CREATE SCHEMA %I AUTHORIZATION %I;', $2, current_user)
WHERE NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = $2)
UNION ALL SELECT format('%s does not exist, and %I cannot create it', $1, current_user), $3::text || E'\n' || grants
FROM own, pg_namespace n WHERE own.oid IS NULL AND nspname = $2 AND NOT has_schema_privilege(n.oid, 'CREATE')
UNION ALL SELECT format('%I lacks rights on %s', current_user, $1), grants FROM own
WHERE NOT (has_table_privilege(oid, 'SELECT') AND has_table_privilege(oid, 'INSERT') AND has_table_privilege(oid, 'UPDATE'))
UNION ALL SELECT format('%s is unlogged, so a crash empties it', $1), format('ALTER TABLE %s SET LOGGED;', $1)
FROM own JOIN pg_class USING (oid) WHERE relpersistence <> 'p'`

const databaseProblems = `
SELECT format('%I cannot create temporary tables', current_user),
  format('GRANT TEMPORARY ON DATABASE %I TO %I;', current_database(), current_user)
WHERE NOT has_database_privilege(current_database(), 'TEMPORARY')`

func (s *session) checkOwnTables(ctx context.Context) (postgres.Findings, error) {
	findings, err := s.queryProblems(ctx, databaseProblems)
	if err != nil {
		return nil, err
	}
	for _, own := range s.ownTables() {
		found, err := s.queryProblems(ctx, ownTableProblems, own.name, s.options.Schema, own.definition)
		if err != nil {
			return nil, err
		}
		findings = append(findings, found...)
	}
	return slices.Compact(findings), nil
}

func (s *session) queryProblems(ctx context.Context, query string, args ...any) (postgres.Findings, error) {
	rows, _ := s.conn.Query(ctx, query, args...) // CollectRows returns the error
	findings, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (f postgres.Finding, err error) {
		err = row.Scan(&f.Problem, &f.SQL)
		return f, err
	})
	if err != nil {
		return nil, fmt.Errorf("check the preconditions: %w", err)
	}
	return findings, nil
}

// tableProblems is a query that returns whatever could make a table differ from the records, with
// the SQL that fixes it. $1 is the table's OID, $2 the number of the topic's partitions, and $3 the
// table's name.
//
// The catalog's codes: contype p, u and x are primary key, unique and exclusion constraints.
// relpersistence p is a logged table. attidentity a is GENERATED ALWAYS. indkey
// starts at index 0, and its columns after the first indnkeyatts are those of INCLUDE.
//
// The order of the records does not matter to a unique index that contains the primary key, or an
// identity column, which numbers the rows itself. Without a primary key, key is NULL and no index
// is reported: rows are only added, so duplicates conflict in any order.
const tableProblems = `
WITH t AS (
  SELECT $1::oid::regclass AS oid, $3::text AS name,
    (SELECT (indkey::int2[])[:indnkeyatts - 1] FROM ` + keyIndex + ` i) AS key),
tree AS (SELECT oid FROM t UNION SELECT relid FROM t, pg_partition_tree(t.oid))
SELECT format('%I lacks the right to %s on %s', current_user, needed, name),
  format('GRANT %s ON %s TO %I;', needed, name, current_user)
FROM t, unnest('{SELECT,INSERT}'::text[] || CASE WHEN key IS NOT NULL THEN '{UPDATE,DELETE}'::text[] END) needed
WHERE NOT has_table_privilege(oid, needed)

UNION ALL SELECT format('%s is unlogged, so a crash empties it while the offsets stay', oid::regclass),
  format('ALTER TABLE %s SET LOGGED;', oid::regclass)
FROM tree JOIN pg_class USING (oid) WHERE relpersistence <> 'p'

UNION ALL SELECT format('row-level security can hide rows of %s from %I', name, current_user),
  format('ALTER ROLE %I BYPASSRLS;', current_user)
FROM t WHERE row_security_active(oid)

UNION ALL SELECT format('the rule %I can change what is written to %s', rulename, name),
  format('DROP RULE %I ON %s;', rulename, name)
FROM t JOIN pg_rewrite ON ev_class = t.oid

UNION ALL SELECT format('the primary key of %s is deferrable, which upserts do not support', name),
  format('ALTER TABLE %s DROP CONSTRAINT %I, ADD %s;', name, conname, split_part(pg_get_constraintdef(c.oid), ' DEFERRABLE', 1))
FROM t JOIN pg_constraint c ON conrelid = t.oid WHERE contype = 'p' AND condeferrable

UNION ALL SELECT format('equal values of the key column %I of %s can have different texts, and so different partitions',
    attname, name),
  format('ALTER TABLE %s ALTER %I TYPE text;', name, attname)
FROM t JOIN pg_attribute ON attrelid = t.oid AND attnum = ANY (key)
JOIN pg_type ON pg_type.oid = atttypid JOIN pg_collation ON pg_collation.oid = attcollation
WHERE $2::int > 1 AND (typname = 'citext' OR NOT collisdeterministic)

UNION ALL SELECT format('the index %s can reject valid rows of %s, because the %s partitions of the topic are applied in no order',
    indexrelid::regclass, name, $2),
  coalesce('ALTER TABLE ' || name || ' DROP CONSTRAINT ' || quote_ident(conname), 'DROP INDEX ' || indexrelid::regclass) || ';'
FROM t JOIN pg_index ON indrelid = t.oid LEFT JOIN pg_constraint ON conindid = indexrelid AND contype IN ('p', 'u', 'x')
WHERE $2 > 1 AND (indisunique OR indisexclusion) AND NOT key <@ (indkey::int2[])[:indnkeyatts - 1]
  AND NOT EXISTS (SELECT FROM pg_attribute
    WHERE attrelid = t.oid AND attnum = ANY ((indkey::int2[])[:indnkeyatts - 1]) AND attidentity = 'a')`

// checkTable reads the definition of the feed's table, and checks it.
func (s *session) checkTable(ctx context.Context, f *feed) (postgres.Findings, error) {
	described, err := describeTable(ctx, s.conn, f.Table)
	if err != nil {
		return nil, fmt.Errorf("describe %s: %w", f.Table, err)
	}
	if described == nil {
		return postgres.Findings{s.missingTable(f)}, nil
	}
	f.table = described
	f.tableVersion = described.version
	for _, other := range s.feeds[:f.index] {
		if other.table != nil && other.table.name == f.table.name && f.table.hasKey() {
			problem := fmt.Sprintf("the topics %s and %s both go to %s, in no order",
				other.Topic, f.Topic, f.table.name)
			return postgres.Findings{{Problem: problem, Remedy: "Give each topic its own table."}}, nil
		}
	}
	return s.queryProblems(ctx, tableProblems, f.table.oid, len(f.topicInfo.Partitions), f.table.name)
}

func (s *session) missingTable(f *feed) postgres.Finding {
	missing := postgres.Finding{
		Problem: fmt.Sprintf("there is no table %s for the topic %s", f.Table, f.Topic),
		Remedy:  "Create it with a column for each field, or name another one: --topics " + f.Topic + "=TABLE",
	}
	switch {
	case f.source() == "":
	case !s.options.AlterTables:
		missing.Remedy += ". With --alter-tables, the sink creates the tables of a source."
	case len(f.positions) > 0:
		missing.SQL = s.deletePositions(f)
		missing.Remedy = "That creates and fills it again."
	}
	return missing
}

// checkPositions compares the loaded positions with the table.
func (s *session) checkPositions(ctx context.Context, f *feed) (postgres.Findings, error) {
	if len(f.positions) > 0 {
		return s.checkWitness(ctx, f)
	}
	row, err := s.findRow(ctx, f.table)
	if err != nil || row == (dataFile{}) {
		return nil, err
	}
	create := fmt.Sprintf("CREATE TABLE IF NOT EXISTS %s (%s);\n", s.ownTable(offsetsTable), offsetsColumns)
	grant := fmt.Sprintf("GRANT SELECT, INSERT, UPDATE ON %s TO %s;\n",
		s.ownTable(offsetsTable), pgx.Identifier{s.conn.Config().User}.Sanitize())
	return postgres.Findings{{
		Problem: fmt.Sprintf("%s has rows, but no offsets of the topic %s are stored, so records could repeat",
			f.table.name, f.Topic),
		Remedy: "Empty the table or restore its offsets. The SQL keeps the rows and applies the whole topic.",
		SQL:    create + grant + s.insertPositions(f),
	}}, nil
}

// checkLog finds positions that do not belong to the log.
func (s *session) checkLog(f *feed) (findings postgres.Findings) {
	for _, partition := range slices.Sorted(maps.Keys(f.positions)) {
		p := f.positions[partition]
		log, exists := f.topicInfo.Partitions[partition]
		switch {
		case p.topicID != "" && p.topicID != f.topicInfo.ID.String():
			return postgres.Findings{s.replacedTopic(f)}
		case exists && p.next < log.Start:
			findings = append(findings, postgres.Finding{
				Problem: fmt.Sprintf("offsets %d to %d of %s-%d were deleted before the sink applied them",
					p.next, log.Start-1, f.Topic, partition),
				Remedy: "That continues without those records.",
				SQL:    s.movePosition(f, partition, log.Start),
			})
		case exists && p.next > log.End:
			findings = append(findings, s.truncatedLog(f, partition, log.End))
		}
	}
	if len(f.positions) > 0 && len(f.topicInfo.Partitions) > len(f.positions) {
		findings = append(findings, postgres.Finding{
			Problem: fmt.Sprintf("%s has partitions without stored offsets: they are new, or the rows were deleted",
				f.Topic),
			Remedy: "That reads them from their start. If keys have moved between partitions, an older record " +
				"can overwrite a newer one, so write those keys again once the sink has caught up.",
			SQL: s.insertPositions(f),
		})
	}
	return findings
}

// replacedTopic has no SQL for --check to print, because each remedy loses or repeats rows in some case:
// the new topic may have all of the old one's records, some of them, or none.
func (s *session) replacedTopic(f *feed) postgres.Finding {
	return postgres.Finding{
		Problem: fmt.Sprintf("the topic %s was deleted and created again, or is in another cluster", f.Topic),
		Remedy: "If it is a mirror that was promoted, or that has failed over and has had no producer since, " +
			"continue at the same offsets: " + s.updatePositions(f, "topic_id = '', leader_epoch = -1") + "; " +
			"If it has only new records, keep the rows and read it from its start: " +
			s.updatePositions(f, "topic_id = '', leader_epoch = -1, next_offset = 0") + "; " +
			"If it has all rows, as after a resync of its source, fill the table again: " + s.refill(f),
	}
}

func (s *session) truncatedLog(f *feed, partition int32, end int64) postgres.Finding {
	return postgres.Finding{
		Problem: fmt.Sprintf("%s-%d was truncated to offset %d, but the sink has applied it up to %d",
			f.Topic, partition, end, f.positions[partition].next),
		Remedy: "That keeps the rows of the lost records. To fill the table again: " + s.refill(f),
		SQL:    s.movePosition(f, partition, end),
	}
}

func (s *session) expiredTombstones(f *feed, p position) postgres.Finding {
	return postgres.Finding{
		Problem: fmt.Sprintf("compaction may have removed deletions from %s: the sink has been behind since %s, "+
			"for longer than delete.retention.ms has kept them", f.Topic, p.caughtUp.UTC().Format(time.RFC3339)),
		Remedy: "That fills the table again. To accept leftover rows: " +
			s.updatePositions(f, "caught_up_at = now()") + ";",
		SQL: s.refill(f),
	}
}

// refill returns the SQL that empties the table and makes the sink apply the topic from its start.
// Like the functions below, it only builds the text.
func (s *session) refill(f *feed) string {
	return fmt.Sprintf("TRUNCATE %s; %s", f.table.name, s.deletePositions(f))
}

func (s *session) deletePositions(f *feed) string {
	return fmt.Sprintf("DELETE FROM %s WHERE %s;", s.ownTable(offsetsTable), s.matchPositions(f))
}

func (s *session) movePosition(f *feed, partition int32, offset int64) string {
	update := s.updatePositions(f, fmt.Sprintf("next_offset = %d, leader_epoch = -1", offset))
	return fmt.Sprintf("%s AND partition = %d;", update, partition)
}

func (s *session) updatePositions(f *feed, assignments string) string {
	return fmt.Sprintf("UPDATE %s SET %s WHERE %s", s.ownTable(offsetsTable), assignments, s.matchPositions(f))
}

func (s *session) matchPositions(f *feed) string {
	return fmt.Sprintf("sink = %s AND topic = %s", quote(s.runner.Name), quote(f.Topic))
}
