package source

import (
	"context"
	"fmt"
	"reflect"
	"slices"

	"github.com/moldau/moldau/internal/connector/postgres"
)

// compareCatalog compares the definition of each table with the stored one, to find the statements
// that replication does not send. It never keeps a change from being written:
//
//   - If changes may be missing, or keys have changed, the table is copied again.
//   - If only the values of old rows may have changed, it is copied again or gets a warning.
//   - If PostgreSQL cannot send its changes, it waits with a problem, and is copied when that is fixed.
func (s *session) compareCatalog(ctx context.Context) error {
	horizon, err := s.readHorizon(ctx)
	if err != nil {
		return err
	}
	// The version is read first, so that it differs next time if a migration comes in between.
	version, err := s.readCatalogVersion(ctx)
	if err != nil {
		return err
	}
	isUnchanged := version == s.catalogVersion
	s.catalogVersion = version
	err = s.compareTables(ctx, func(t *table) bool {
		if t.current == nil {
			return s.isListed(t.Name)
		}
		if !isUnchanged || t.unknownColumns != nil {
			return true
		}
		// The version covers neither the role's rights nor composite types.
		isComposite := func(c column) bool { return c.FieldLayout != "" }
		return t.needsCopy() || slices.ContainsFunc(t.current.Columns, isComposite)
	})
	if err == nil {
		s.horizon = horizon
	}
	return err
}

// readCatalogVersion returns a checksum of the transactions that have written the catalog entries of
// the tables. It costs a small part of reading their definitions.
func (s *session) readCatalogVersion(ctx context.Context) (version string, err error) {
	const query = `SELECT sum(hashtextextended(xmin::text, 0))::text FROM (
		SELECT xmin FROM pg_class WHERE oid = ANY ($1)
		UNION ALL SELECT xmin FROM pg_attribute WHERE attrelid = ANY ($1) AND attnum > 0
		UNION ALL SELECT xmin FROM pg_index WHERE indrelid = ANY ($1)
		UNION ALL SELECT xmin FROM pg_inherits WHERE inhparent = ANY ($1)
		UNION ALL SELECT xmin FROM pg_depend WHERE refclassid = 'pg_publication'::regclass
		UNION ALL SELECT xmin FROM pg_publication
		UNION ALL SELECT xmin FROM pg_namespace
		UNION ALL SELECT xmin FROM pg_enum) entries`
	if err := s.db.QueryRow(ctx, query, s.currentOIDs()).Scan(&version); err != nil {
		return "", fmt.Errorf("read the version of the catalog: %w", err)
	}
	return version, nil
}

// compareTables compares the new tables, and those that may have changed.
func (s *session) compareTables(ctx context.Context, mayHaveChanged func(*table) bool) error {
	p, err := s.readPublication(ctx)
	if err != nil {
		return err
	}
	found, err := s.discoverTables(ctx)
	if err != nil {
		return err
	}
	reported := map[*table]postgres.Findings{}
	for _, t := range s.tables {
		reported[t] = s.findingsOf(t)
	}
	if err := s.checkNewTopics(ctx); err != nil {
		return err
	}
	tables := s.tablesWhere(func(t *table) bool { return mayHaveChanged(t) || slices.Contains(found, t) })
	definitions, err := s.readDefinitions(ctx, s.db, tables)
	if err != nil {
		return err
	}
	for _, t := range tables {
		current := definitions[t]
		if t.isMigrating && !current.hasSameColumns(t.current) {
			s.awaitMoreMigrations(t)
		}
		if !reflect.DeepEqual(current, t.current) {
			t.current = current
			t.copyAfter = 0
		}
		if err := s.compareTable(ctx, t, p); err != nil {
			return err
		}
		t.findings = s.checkTable(t, t.current, p)
		if t.SkipsCopy && current != nil && len(s.checkExcludedElsewhere(t, current.writtenColumns())) > 0 {
			t.SkipsCopy = false // only a copy makes up for the changes that it misses while it waits
			t.hasUnsavedState = true
		}
		s.keepFirstChanges(t)
		known := slices.Concat(reported[t], s.olderRecordsWarning(t)) // warn has logged that
		isKnown := func(f postgres.Finding) bool { return slices.Contains(known, f) }
		s.logFindings(slices.DeleteFunc(s.findingsOf(t), isKnown))
	}
	return s.compareOwners(ctx)
}

func (s *session) compareOwners(ctx context.Context) error {
	findings, err := s.checkSuperuser(ctx)
	if err != nil {
		return err
	}
	if !slices.Equal(findings, s.roleFindings) {
		s.logFindings(findings)
	}
	s.roleFindings = findings
	return nil
}

func (s *session) compareTable(ctx context.Context, t *table, p publication) error {
	known, next := &t.Definition, t.current
	if next == nil && t.Layout.Topic != "" && !t.Layout.IsDropped {
		t.Layout.IsDropped = true
		t.hasUnsavedState = true
	}
	switch {
	case next == nil && (t.Phase != phaseResyncing || t.Copy != nil || t.SkipsCopy):
		// When it appears, its topic gets all changes from when it is published, and a copy.
		t.SkipsCopy = false
		t.awaitCopy()
	case t.awaitsCopy(): // there is nothing to compare
	case next.OID != known.OID:
		s.requestCopy(t, "it was replaced by another table of the same name")
	case !known.Membership.isSame(next.Membership):
		s.requestCopy(t, "the publication was altered")
	case s.checkTable(t, next, p).Err() != nil:
		s.requestCopy(t, "some of its changes cannot be followed")
	case !reflect.DeepEqual(known, next) || t.Layout.Topic == "" || t.unknownColumns != nil:
		return s.adoptDefinition(ctx, t, next)
	}
	return nil
}

// adoptDefinition replaces the stored definition of a table that is still the same, and published.
func (s *session) adoptDefinition(ctx context.Context, t *table, next *definition) error {
	known := &t.Definition
	key, err := s.fieldsOf(ctx, next.keyColumns())
	if err != nil {
		return err
	}
	s.noteKeyForm(t, describeKeyForm(key, s.Encoding), t.KeySchemaID)
	if known.mayHaveOtherKeys(next) {
		s.requestCopy(t, "the values of its key may have changed")
	}
	if t.awaitsCopy() {
		return nil // the changes that are still to be read need the old key
	}
	attached, err := s.attachedRows(ctx, known, next)
	if err != nil {
		return err
	}
	removal, err := s.partitionDifference(ctx, known, next)
	if err != nil {
		return err
	}
	// Partitions come and go every day, so they cause no copy.
	if removal != "" {
		s.warnOfRemovedRows(t, removal)
	}
	if attached != "" {
		s.warn(t, attached)
	}
	if err := s.compareOldRows(ctx, t, next); err != nil {
		return err
	}
	if t.Copy != nil && !t.Copy.IsRead && len(known.rewrittenParts(next)) > 0 {
		s.requestCopy(t, "it was rewritten or truncated during its copy")
	}
	return s.setDefinition(ctx, t, next)
}

func (s *session) setDefinition(ctx context.Context, t *table, d *definition) error {
	fields, err := s.fieldsOf(ctx, d.writtenColumns())
	if err != nil {
		return err
	}
	if err := s.noteDetached(ctx, t, d); err != nil {
		return err
	}
	t.noteDroppedColumns(d)
	t.Definition = *d
	t.unknownColumns = nil
	t.Layout.Topic = t.Topic
	t.Layout.IsDropped = false
	t.Layout.Key = namesOf(d.keyColumns())
	t.Layout.Columns = nil
	for _, f := range fields {
		column := postgres.LayoutColumn{Name: f.name, Type: f.typeName, BuiltInType: f.builtInTypeName}
		t.Layout.Columns = append(t.Layout.Columns, column)
	}
	for _, c := range d.Columns {
		if c.ExcludedAs != "" && !slices.Contains(t.EverExcluded, c.Name) {
			t.EverExcluded = append(t.EverExcluded, c.Name)
		}
	}
	t.hasUnsavedState = true
	return nil
}

// mayHaveOtherKeys reports whether a statement may have changed the values of a key column. A wider
// integer does not count, because that migration is common and concerns the largest tables.
func (d *definition) mayHaveOtherKeys(next *definition) bool {
	for _, c := range d.keyColumns() {
		now := next.column(c.Number)
		isWidened := now.Type != c.Type && isInteger(now.Type) && isInteger(c.Type)
		if !isWidened && d.columnDifference(c, next).kind != noDifference {
			return true
		}
	}
	return false
}

// partitionDifference says why rows may have left a partitioned table without a change, or returns "".
func (s *session) partitionDifference(ctx context.Context, d, next *definition) (string, error) {
	leaves := 0
	for _, p := range d.Parts {
		if now := next.part(p.OID); now == nil || now.AttachedBy != p.AttachedBy {
			return fmt.Sprintf("the partition %s %s", p.Name, causeDropped), nil
		}
		if p.Kind == kindTable {
			leaves++
		}
	}
	// Replication sends the TRUNCATE of a whole table, but not that of a partition.
	rewritten := d.rewrittenParts(next)
	isWholeTable := d.Kind == kindTable || (len(rewritten) == leaves && leaves > 1)
	if isWholeTable {
		return "", nil
	}
	for _, p := range rewritten {
		if hasOldRows, err := s.hasOldRows(ctx, next.part(p.OID)); !hasOldRows || err != nil {
			return fmt.Sprintf("the partition %s %s", p.Name, causeTruncated), err
		}
	}
	return "", nil
}

// rewrittenParts returns the parts that have another file in next.
func (d *definition) rewrittenParts(next *definition) (parts []part) {
	for _, p := range d.Parts {
		if now := next.part(p.OID); now != nil && now.File != p.File {
			parts = append(parts, p)
		}
	}
	return parts
}

// attachedRows says which new partition may have brought rows, or returns "".
func (s *session) attachedRows(ctx context.Context, known, next *definition) (string, error) {
	const query = "SELECT EXISTS (SELECT FROM pg_partition_tree($1::oid) WHERE pg_relation_size(relid) > 0)"
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for _, p := range next.Parts {
		if p.WasAlwaysPartition || known.part(p.OID) != nil {
			continue
		}
		var hasRows bool
		if err := s.db.QueryRow(ctx, query, p.OID).Scan(&hasRows); err != nil {
			return "", fmt.Errorf("read the size of %s: %w", p.Name, err)
		}
		if hasRows {
			return fmt.Sprintf("the partition %s was attached, and may have had rows", p.Name), nil
		}
	}
	return "", nil
}
