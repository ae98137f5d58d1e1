package source

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
)

// verifyPartitions compares the partitions of a PostgreSQL table in its stored definition and in
// the current one, next. It returns a problem if rows may have appeared or vanished without being
// replicated: with an attached partition, or because a partition got a new data file. The caller
// has checked that next has all stored partitions.
//
// Replication sends a TRUNCATE of the whole table, but not that of a partition. Both create new
// files. So next keeps the old file of each partition, and t.rewrittenAt notes the end of the WAL.
// It is a problem only if the stream reaches that point without a TRUNCATE of the whole table.
func (s *session) verifyPartitions(ctx context.Context, t *table, next *definition) (problem string, err error) {
	for i := range next.Parts {
		p := &next.Parts[i]
		if known := t.Definition.part(p.OID); known != nil {
			p.EmptyAt = known.EmptyAt
			p.AttachedBy64 = known.AttachedBy64
			continue
		}
		attached, _ := strconv.ParseUint(p.AttachedBy, 10, 32) // PostgreSQL has printed it
		p.AttachedBy64 = widenTransaction(uint32(attached), next.NextTransaction)
		if p.Kind == kindTable && p.File != p.OID { // the first file of a table has its OID
			return fmt.Sprintf("the new partition %s was truncated or rewritten", p.Name), nil
		}
		hasRows, err := s.mayHaveBroughtRows(ctx, t, p)
		if err != nil || hasRows {
			return fmt.Sprintf("the partition %s was attached, and may have had rows", p.Name), err
		}
	}
	rewritten := t.Definition.rewrittenPart(next)
	switch {
	case rewritten == nil:
		t.rewrittenAt = 0
	case t.rewrittenAt == 0:
		if t.rewrittenAt, err = s.readWALEnd(ctx); err != nil {
			return "", err
		}
	case s.position.LSN >= t.rewrittenAt:
		return fmt.Sprintf("the partition %s was truncated or rewritten", rewritten.Name), nil
	}
	for _, p := range t.Definition.Parts {
		next.part(p.OID).File = p.File
	}
	return "", nil
}

// attachmentQuery tells from the catalog how the table $1 became a partition. The system columns xmin and
// cmin of any row name the transaction that wrote it and the command within it. Each savepoint has
// its own xmin, but the commands are counted across savepoints. Once xmax is set, cmin may be overwritten.
//
//   - ATTACH PARTITION rewrites the entries of all columns in the command that writes the entry in
//     pg_inherits. An entry from an earlier command of that transaction means CREATE TABLE ... PARTITION OF.
//   - The entry of the system column ctid is never rewritten, so it tells when the table was created.
//   - A vacuum, which makes reltuples positive, may have cleared the xmax of rows.
const attachmentQuery = `
SELECT
  EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped
    AND a.xmin = attached.xmin AND a.cmin::text::int8 < attached.cmin::text::int8 AND a.xmax = 0 AND attached.xmax = 0),
  created.xmin = attached.xmin AND attached.xmax = 0 AND c.relkind = 'r' AND c.reltuples <= 0,
  created.cmin::text::int8, attached.cmin::text::int8,
  coalesce(pg_get_partition_constraintdef($1), 'true')
FROM pg_inherits attached
JOIN pg_class c ON c.oid = attached.inhrelid
JOIN pg_attribute created ON created.attrelid = c.oid AND created.attname = 'ctid'
WHERE attached.inhrelid = $1`

// An attachment is a row of attachmentQuery.
type attachment struct {
	WasAlwaysPartition bool
	// IsNewTable says that one transaction has created and attached it, with these two commands.
	IsNewTable                   bool
	CreateCommand, AttachCommand int64
	Bounds                       string // the SQL condition for its rows
}

// mayHaveBroughtRows reports whether a new partition has rows that may be older than its
// attachment. The stream lacks those.
func (s *session) mayHaveBroughtRows(ctx context.Context, t *table, p *part) (hasRows bool, err error) {
	rows, _ := s.db.Query(ctx, attachmentQuery, p.OID) // CollectOneRow returns the error
	a, err := pgx.CollectOneRow(rows, pgx.RowToStructByPos[attachment])
	if err != nil {
		return false, fmt.Errorf("read how %s became a partition: %w", p.Name, err)
	}
	if a.WasAlwaysPartition {
		return false, nil
	}
	query := fmt.Sprintf("SELECT %s WHERE %s", t.Definition.from(t.Name), a.Bounds)
	if a.IsNewTable {
		// Only the transaction p.AttachedBy could write rows before the attachment, and only
		// between the two commands. cmin finds those of its savepoints, unless xmax is set. The
		// test errs on the safe side: it also counts rows with that transaction's own xmin from
		// after the attachment.
		query += fmt.Sprintf(" AND (xmin = '%s' OR xmax <> 0 OR cmin::text::int8 BETWEEN %d AND %d)",
			p.AttachedBy, a.CreateCommand+1, a.AttachCommand-1)
	} else {
		// Any row may be older, so the partition passes only if it is empty now. A streamed change
		// of it from before EmptyAt shows that it had rows earlier. Those may have been removed
		// while it was detached, which is not replicated, so partitionProblem then stops the table.
		p.EmptyAt, err = s.readWALEnd(ctx)
		if err != nil {
			return false, err
		}
	}
	if err := s.db.QueryRow(ctx, "SELECT EXISTS ("+query+")").Scan(&hasRows); err != nil {
		return false, fmt.Errorf("look for rows in the new partition %s: %w", p.Name, err)
	}
	return hasRows, nil
}

func (s *session) readWALEnd(ctx context.Context) (end pglogrepl.LSN, err error) {
	if err := s.db.QueryRow(ctx, "SELECT pg_current_wal_insert_lsn()::text").Scan(&end); err != nil {
		return 0, fmt.Errorf("read the end of the WAL: %w", err)
	}
	return end, nil
}

// verifyNewPartition looks for a TRUNCATE of a partition by the transaction that has created it. That
// keeps the partition's file, and is not sent. It does remove the first row that the transaction has
// inserted, and it makes the server describe the partition again before any further change.
//
// The current change must be an insert that follows the Relation message of a partition.
func (s *stream) verifyNewPartition(ctx context.Context, r *tableRelation) error {
	t := r.table
	p := t.Definition.part(s.partitionRelation.oid)
	// Only the transaction that has attached the partition matters. If it did so in a savepoint,
	// AttachedBy64 is the ID of the savepoint, which is higher than that of the transaction.
	if p == nil || s.transaction() > p.AttachedBy64 {
		return nil
	}
	writer, err := s.readRowVersion(ctx, t, p, s.change.after)
	if err != nil {
		return fmt.Errorf("look for a row in the new partition %s: %w", p.Name, err)
	}
	isOriginal := writer == p.AttachedBy || writer == strconv.FormatUint(uint64(s.change.xid), 10)
	isDescribedAgain := slices.Contains(s.newPartitions, p.OID)
	s.newPartitions = append(s.newPartitions, p.OID)
	switch {
	case writer == "":
		s.stop(t, fmt.Sprintf("the new partition %s lacks its first row, so it may have been truncated", p.Name))
	case !isOriginal || isDescribedAgain:
		s.logDoubt(t, fmt.Sprintf("the transaction that created the partition %s may have truncated it", p.Name))
	}
	return nil
}

// readRowVersion returns the transaction that has last written the row of a partition with the key
// of r, or "" if there is no such row.
func (s *session) readRowVersion(ctx context.Context, t *table, p *part, r row) (xid string, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var condition string
	const boundsQuery = "SELECT coalesce(pg_get_partition_constraintdef($1), 'true')"
	if err := s.db.QueryRow(ctx, boundsQuery, p.OID).Scan(&condition); err != nil {
		return "", err
	}
	// Texts are compared, because the empty search path hides the operators of extensions. The first row
	// is at the start of the partition, so it needs no index.
	var key []any
	for _, i := range t.Definition.keyIndexes() {
		key = append(key, string(r[i]))
		name := pgx.Identifier{t.Definition.Columns[i].Name}.Sanitize()
		condition += fmt.Sprintf(" AND format('%%s', %s) = $%d", name, len(key))
	}
	query := fmt.Sprintf("SELECT coalesce((SELECT xmin::text %s WHERE %s LIMIT 1), '')",
		t.Definition.from(t.Name), condition)
	err = s.db.QueryRow(ctx, query, key...).Scan(&xid)
	return xid, err
}

// recordNewDataFiles records the data files that the transaction xid, a replicated TRUNCATE of the
// whole table, has given to the partitions.
func (s *session) recordNewDataFiles(ctx context.Context, t *table, xid uint32) error {
	now, err := readDefinition(ctx, s.db, t.Name, s.publicationName())
	if err != nil || now == nil {
		return err
	}
	for _, p := range now.Parts {
		wasLastAlteredByTruncate := p.Version == strconv.FormatUint(uint64(xid), 10)
		if known := t.Definition.part(p.OID); known != nil && wasLastAlteredByTruncate {
			known.File = p.File
		}
	}
	t.rewrittenAt = 0
	t.hasUnsavedState = true
	return nil
}
