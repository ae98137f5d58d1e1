package sink

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/moldau/moldau/internal/postgres"
)

// witnessPartition is the partition whose row in moldau_offsets holds the witness of a topic's table.
const witnessPartition = 0

// A witness is evidence that a table still has what the sink has written. It is stored with the
// sink's offsets, in the table moldau_offsets. It reveals that the table has lost rows or columns
// which the records below the offsets have filled. It is zero while the sink knows of no row.
type witness struct {
	// OffsetsOID is the object ID of moldau_offsets. Restoring a dump changes it, and then the
	// other fields cannot be compared either.
	OffsetsOID uint32 `json:"offsetsOid"`
	// Row is a row that the sink has written last, or else any row.
	Row rowVersion `json:"row"`
	// Columns has the number (attnum) of each column and each field of a composite type, also of
	// dropped ones. PostgreSQL does not use a number twice, so another number means that the column
	// was replaced.
	Columns map[string]int16 `json:"columns"`
}

// A rowVersion names the data file that holds a row, and the transaction that wrote it. After
// TRUNCATE, the table has a new file and no row of that transaction. After VACUUM FULL or CLUSTER,
// it has a new file, but the row keeps its transaction.
type rowVersion struct {
	Table       uint32 `json:"table"`       // the OID of the table, or of its partition
	File        uint32 `json:"file"`        // 0 for a foreign partition
	Transaction uint32 `json:"transaction"` // the row's xmin
}

// checkWitness compares the loaded witness with the table, and returns the one that describes it
// now. f is one topic with its table. The findings are problems that stop the sink, each with its
// remedy.
func (s *session) checkWitness(ctx context.Context, f *feed) (next witness, _ postgres.Findings, err error) {
	stored := f.witness
	hadRows := stored.Row != rowVersion{}
	isComparable := hadRows && stored.OffsetsOID == s.offsetsOID

	next = witness{OffsetsOID: s.offsetsOID, Columns: map[string]int16{}}
	if isComparable {
		maps.Copy(next.Columns, stored.Columns)
		next.Row, err = s.findAgain(ctx, f.table, stored.Row)
	} else {
		next.Row, err = s.findRow(ctx, f.table, "true")
	}
	if err != nil {
		return next, nil, err
	}
	if hadRows && next.Row == (rowVersion{}) {
		finding, err := s.lostRows(ctx, f)
		return next, postgres.Findings{finding}, err
	}
	maps.Copy(next.Columns, f.table.columnNumbers())
	for _, name := range slices.Sorted(maps.Keys(stored.Columns)) {
		if isComparable && next.Columns[name] != stored.Columns[name] {
			problem := fmt.Sprintf("the column %s of %s was replaced by another of that name", name, f.table.name)
			return next, postgres.Findings{s.lostValues(f, problem)}, nil
		}
	}
	return next, nil, nil
}

// findAgain returns row if its file is still in use, and otherwise a row of the same transaction,
// or zero. A DELETE of the row therefore goes unnoticed until the file is replaced.
func (s *session) findAgain(ctx context.Context, t *table, row rowVersion) (rowVersion, error) {
	const query = `SELECT coalesce(pg_relation_filenode($2::oid), 0) = $3
		AND $1::text::regclass IN (SELECT $2::oid UNION ALL SELECT pg_partition_ancestors($2::oid))`
	isInUse, err := s.queryBool(ctx, query, t.name, row.Table, row.File)
	if err != nil {
		return rowVersion{}, fmt.Errorf("read the file of %s: %w", t.name, err)
	}
	if isInUse {
		return row, nil
	}
	return s.findRow(ctx, t, fmt.Sprintf("xmin = '%d'", row.Transaction))
}

// findRow returns zero if no row meets the SQL condition.
func (s *session) findRow(ctx context.Context, t *table, condition string) (row rowVersion, err error) {
	const query = "SELECT tableoid, coalesce(pg_relation_filenode(tableoid), 0), xmin FROM %s WHERE %s LIMIT 1"
	err = s.conn.QueryRow(ctx, fmt.Sprintf(query, t.name, condition)).Scan(&row.Table, &row.File, &row.Transaction)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return rowVersion{}, fmt.Errorf("look for a row of %s: %w", t.name, err)
	}
	return row, nil
}

// lostRows returns the finding for a table whose witnessed row is gone. In the remedies here,
// "That" refers to the finding's SQL, which is printed first.
func (s *session) lostRows(ctx context.Context, f *feed) (postgres.Finding, error) {
	hasRows, err := s.hasRows(ctx, f.table)
	if err != nil {
		return postgres.Finding{}, err
	}
	if hasRows {
		return s.lostValues(f, f.table.name+" was truncated, replaced, or rewritten by ALTER TABLE"), nil
	}
	return postgres.Finding{
		Problem: fmt.Sprintf("%s was truncated or replaced, and lacks the records below its offsets", f.table.name),
		Remedy:  "That fills it again. To leave it empty: " + s.deleteWitness(f),
		SQL:     s.deletePositions(f),
	}, nil
}

func (s *session) lostValues(f *feed, problem string) postgres.Finding {
	return postgres.Finding{
		Problem: problem + ", so it may lack what the records below its offsets have written",
		Remedy:  "That accepts the table as it is. To fill it again: " + s.refill(f),
		SQL:     s.deleteWitness(f),
	}
}

func (s *session) deleteWitness(f *feed) string {
	return s.updatePositions(f, "witness = DEFAULT") + ";"
}

// storeWitness writes next if it differs from the loaded witness.
func (s *session) storeWitness(ctx context.Context, f *feed, next witness) error {
	isKnown := next.Row == f.witness.Row && next.OffsetsOID == f.witness.OffsetsOID &&
		maps.Equal(next.Columns, f.witness.Columns)
	if isKnown || next.Row == (rowVersion{}) {
		return nil
	}
	update := s.updatePositions(f, "witness = $1") + " AND partition = $2"
	if _, err := s.conn.Exec(ctx, update, next, witnessPartition); err != nil {
		return fmt.Errorf("store the witness of %s: %w", f.table.name, err)
	}
	return nil
}
