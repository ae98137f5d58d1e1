package source

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/postgres"
)

// A table is listed if Source.Tables has its name, and otherwise matched by a pattern there. Nobody
// has asked for a matched table in particular, so it may disappear or be unsuitable without an alarm.

// IsPattern reports whether the schema or the table has a *, which stands for any characters.
func (n TableName) IsPattern() bool { return connector.IsPattern(n.String()) }

// Matches reports whether n is name, or a pattern for it.
func (n TableName) Matches(name TableName) bool {
	return connector.Matches(n.Schema, name.Schema) && connector.Matches(n.Table, name.Table)
}

func (n TableName) isMatchedBy(pattern TableName) bool { return pattern.Matches(n) }

func (s *Source) isListed(name TableName) bool { return slices.Contains(s.Tables, name) }

func (s *Source) isSelected(name TableName) bool {
	isMatched := slices.ContainsFunc(s.Tables, name.isMatchedBy)
	return s.isListed(name) || (isMatched && !slices.ContainsFunc(s.ExcludedTables, name.isMatchedBy))
}

func (s *Source) hasPatterns() bool { return slices.ContainsFunc(s.Tables, TableName.IsPattern) }

// extensionSchemasQuery lists the schemas that extensions have created, such as the one in which pg_repack
// keeps whole rows of other tables. A schema in which an extension is only installed is not its member.
const extensionSchemasQuery = `SELECT nspname::text FROM pg_namespace JOIN pg_depend ON objid = oid
	WHERE classid = 'pg_namespace'::regclass AND deptype = 'e'`

// selectTables chooses the tables at the start of a session, and applies the requested resyncs.
func (in *inspection) selectTables(ctx context.Context) error {
	in.tablesByName = map[TableName]*table{}
	for _, name := range in.Tables {
		if !name.IsPattern() {
			in.addTable(name)
		}
	}
	var skippedSchemas []string
	if err := in.db.QueryRow(ctx, "SELECT ARRAY("+extensionSchemasQuery+")").Scan(&skippedSchemas); err != nil {
		return fmt.Errorf("list the schemas of extensions: %w", err)
	}
	for _, key := range slices.Sorted(maps.Keys(in.stored.tables)) {
		name := in.stored.tables[key].Name
		if in.isSelected(name) && !slices.Contains(skippedSchemas, name.Schema) {
			in.addTable(name) // even a dropped one may have unread changes
		}
	}
	if _, err := in.discoverTables(ctx); err != nil {
		return err
	}
	for _, t := range in.tables {
		in.planCopy(t)
		if t.Phase == phaseStreaming && t.Encoding != in.Encoding {
			in.addProblem("restore --format and --envelope, or, "+in.resyncHint(t.Name),
				"the topic %s has the encoding %s, not %s", t.Topic, t.Encoding, in.Encoding)
		}
	}
	return nil
}

// addTable returns the table of a name, which it adds if necessary.
func (in *inspection) addTable(name TableName) *table {
	if t := in.tablesByName[name]; t != nil {
		return t
	}
	t := in.stored.tables[name.String()]
	if t == nil {
		t = &table{Name: name, Phase: phaseCopying}
	}
	in.chooseNames(t)
	in.tables = append(in.tables, t)
	in.tablesByName[name] = t
	return t
}

// planCopy applies a new slot, a resync and --no-copy to a table.
func (in *inspection) planCopy(t *table) {
	request, isRequested := in.stored.resyncOf(t.Name)
	// The first rows of a table that appears later precede its publication, so it needs its copy.
	isInitial := in.stored.tables[t.Name.String()] == nil && (in.stored.position == nil || in.isListed(t.Name))
	switch {
	case isRequested: // a copy that is needed for another reason still takes place
		t.IsCopyRequested = true
		t.SkipsCopy = request.SkipsCopy && (!t.needsCopy() || t.SkipsCopy || isInitial)
	case isInitial && in.SkipsFirstCopy:
		t.SkipsCopy = true
	case !in.needsSlot():
		return
	}
	isSkippingChanges := !t.SkipsCopy && (in.needsSlot() || t.skipsChanges())
	t.awaitCopy()
	if isSkippingChanges {
		t.Phase = phaseCopying
	}
}

// discoverTables adds the tables that the patterns match, and returns those without a current
// definition. It leaves out partitions, also detached ones, and the tables of PostgreSQL, of extensions
// and of sinks.
func (in *inspection) discoverTables(ctx context.Context) (found []*table, err error) {
	const query = `SELECT nspname, relname, c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
		WHERE relkind IN ('r', 'p') AND NOT relispartition AND relpersistence <> 't' AND c.oid >= $1
			AND relname NOT IN ('moldau_offsets', 'moldau_dead_letters')
			AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e')
			AND nspname NOT IN (` + extensionSchemasQuery + `)
		ORDER BY 1, 2`
	if !in.hasPatterns() {
		return nil, nil
	}
	byOID := map[uint32][]*table{}
	for _, t := range in.tables {
		byOID[t.Definition.OID] = append(byOID[t.Definition.OID], t)
	}
	partitions := in.knownPartitions()
	var name TableName
	var oid uint32
	rows, _ := in.db.Query(ctx, query, firstUserOID) // ForEachRow returns the error
	_, err = pgx.ForEachRow(rows, []any{&name.Schema, &name.Table, &oid}, func() error {
		isDetached := partitions[oid] && in.tablesByName[name] == nil
		if isDetached || !in.isSelected(name) {
			return nil
		}
		t := in.addTable(name)
		for _, former := range byOID[oid] {
			t.succeed(former)
		}
		if t.current == nil {
			found = append(found, t)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list the tables: %w", err)
	}
	return found, nil
}

// knownPartitions returns the OIDs of the present and former partitions of the followed tables.
func (in *inspection) knownPartitions() map[uint32]bool {
	oids := map[uint32]bool{}
	for _, t := range in.tables {
		for _, oid := range slices.Concat(t.Definition.partOIDs(), t.Detached) {
			if oid != t.Definition.OID {
				oids[oid] = true
			}
		}
	}
	return oids
}

// noteDetached adds the partitions that next lacks to t.Detached, and forgets those that are dropped.
func (in *inspection) noteDetached(ctx context.Context, t *table, next *definition) error {
	const query = "SELECT ARRAY(SELECT oid FROM pg_class WHERE oid = ANY ($1))"
	if next.OID != t.Definition.OID {
		t.Detached = nil // after a dump and restore, other tables may have these OIDs
		return nil
	}
	gone := slices.DeleteFunc(t.Definition.partOIDs(), func(oid uint32) bool { return next.part(oid) != nil })
	if len(gone) == 0 {
		return nil
	}
	if err := in.db.QueryRow(ctx, query, slices.Concat(t.Detached, gone)).Scan(&t.Detached); err != nil {
		return fmt.Errorf("look for the detached partitions of %s: %w", t.Name, err)
	}
	return nil
}

// succeed takes over the exclusions of a table that was renamed to t.
func (t *table) succeed(former *table) {
	if former == t {
		return
	}
	if !former.awaitsCopy() {
		former.awaitCopy() // its topic misses changes from now on, and its name may return
	}
	if slices.Contains(t.Origins, former.Name) {
		return
	}
	t.Origins = slices.Concat(t.Origins, former.Origins, []TableName{former.Name})
	t.EverExcluded = slices.Concat(t.EverExcluded, former.EverExcluded)
	if !t.wasFollowed() {
		t.Definition = former.Definition
	}
	t.hasUnsavedState = true
}

// findingsOf returns what is reported about a table.
func (s *Source) findingsOf(t *table) postgres.Findings {
	findings := slices.Concat(t.findings, t.topicFindings, s.olderRecordsWarning(t))
	if t.current != nil && t.current.hasMixedIdentities() {
		findings = append(findings, s.checkOldRows(t)...)
	}
	if s.isListed(t.Name) {
		return findings
	}
	if t.current == nil {
		return nil
	}
	if unsuitable := t.current.checkSuitable(); len(unsuitable) > 0 && !t.wasFollowed() {
		remedy := "to follow it: " + strings.TrimSuffix(unsuitable[0].Fix(), ";") + "; or add it to --exclude-tables"
		return postgres.Findings{warning(remedy, "%s, and it is skipped", unsuitable[0].Problem)}
	}
	return findings
}

// checkPatterns reports the patterns that seem to be misspelled.
func (in *inspection) checkPatterns() {
	matchedBy := func(pattern TableName) []*table {
		return in.tablesWhere(func(t *table) bool { return t.current != nil && pattern.Matches(t.Name) })
	}
	for _, pattern := range in.Tables {
		if pattern.IsPattern() && len(matchedBy(pattern)) == 0 {
			in.findings = append(in.findings, warning("unless it will be created, check --tables",
				"no table matches %s", pattern))
		}
	}
	for pattern, columns := range in.ExcludedColumns {
		for _, name := range columns {
			hasColumn := func(t *table) bool { return t.current.columnNamed(name).Number != 0 }
			if in.isListed(pattern) && !pattern.IsPattern() { // checkTable covers it
				continue
			}
			if !slices.ContainsFunc(matchedBy(pattern), hasColumn) {
				// A misspelled name must not reveal a column in the first copy.
				unknown := problem("check --exclude-columns", "no table %s has a column %s", pattern, name)
				unknown.IsWarning = in.stored.position != nil || len(in.tables) == 0
				in.findings = append(in.findings, unknown)
			}
		}
	}
}

// checkExcludedTables keeps a misspelled name from revealing a table in the first copy.
func (in *inspection) checkExcludedTables(ctx context.Context) error {
	const query = `SELECT EXISTS (SELECT FROM pg_tables WHERE schemaname = $1 AND tablename = $2)`
	for _, name := range in.ExcludedTables {
		if name.IsPattern() || in.stored.position != nil {
			continue
		}
		var exists bool
		if err := in.db.QueryRow(ctx, query, name.Schema, name.Table).Scan(&exists); err != nil {
			return fmt.Errorf("look for the table %s: %w", name, err)
		}
		if !exists {
			unknown := problem("check --exclude-tables; for a table that will be created, end its name with *",
				"the excluded table %s does not exist", name)
			unknown.IsWarning = len(in.tables) == 0
			in.findings = append(in.findings, unknown)
		}
	}
	return nil
}
