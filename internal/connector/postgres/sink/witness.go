package sink

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"

	"github.com/jackc/pgx/v5"

	"github.com/moldau/moldau/internal/connector/postgres"
)

// witnessPartition is the partition whose row in moldau_offsets holds the witness of a topic's table.
const witnessPartition = 0

// A witness is what the sink remembers about a table. It is stored with the offsets.
type witness struct {
	TableOID uint32 `json:"tableOid"`
	// Row is where any one row was, or zero if there was none. TRUNCATE replaces that file, and
	// DELETE does not.
	Row dataFile `json:"row"`
	// Columns has the number (attnum) of each column, also by the names that were dropped or renamed
	// while records may still have them.
	Columns map[string]int16 `json:"columns"`
	// Types has the types of the columns in the source, from postgres.TypesHeader.
	Types map[string]string `json:"types"`
}

type dataFile struct {
	Table uint32 `json:"table"` // the OID of the table, or of its partition
	File  uint32 `json:"file"`  // 0 for a foreign partition
}

// checkWitness returns the witness that describes the feed's table now, or a finding if the table
// was emptied. VACUUM FULL, ALTER TABLE and a restored dump replace files too, but leave rows.
func (s *session) checkWitness(ctx context.Context, f *feed) (witness, postgres.Findings, error) {
	next := witness{TableOID: f.table.oid, Row: f.witness.Row, Columns: map[string]int16{}, Types: map[string]string{}}
	maps.Copy(next.Types, f.witness.Types)
	if next.TableOID == f.witness.TableOID {
		maps.Copy(next.Columns, f.witness.Columns)
	}
	for name, i := range f.table.byName {
		next.Columns[name] = f.table.columns[i].Number
	}
	if next.Row == (dataFile{}) {
		return next, nil, nil
	}
	const query = `SELECT coalesce(pg_relation_filenode($2::oid), 0) = $3
		AND $1::oid IN (SELECT $2::oid UNION ALL SELECT pg_partition_ancestors($2::oid))`
	isInUse, err := s.queryBool(ctx, query, f.table.oid, next.Row.Table, next.Row.File)
	if err == nil && !isInUse {
		next.Row, err = s.findRow(ctx, f.table)
	}
	if err != nil || next.Row != (dataFile{}) {
		return next, nil, err
	}
	return next, postgres.Findings{{
		Problem: fmt.Sprintf("%s was truncated or replaced, and lacks the records below its offsets", f.table.name),
		Remedy:  "That fills it again. To leave it empty: " + s.updatePositions(f, "witness = DEFAULT") + ";",
		SQL:     s.deletePositions(f),
	}}, nil
}

// findRow returns zero if the table is empty.
func (s *session) findRow(ctx context.Context, t *table) (row dataFile, err error) {
	query := "SELECT tableoid, coalesce(pg_relation_filenode(tableoid), 0) FROM " + t.name
	if len(t.key) == 1 { // the index avoids a scan of the pages that a purge of old rows has emptied
		query += " ORDER BY " + t.columns[t.key[0]].quotedName() + " DESC"
	}
	err = s.conn.QueryRow(ctx, query+" LIMIT 1").Scan(&row.Table, &row.File)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return row, fmt.Errorf("look for a row of %s: %w", t.name, err)
	}
	return row, nil
}

// storeWitness writes next if it differs from the loaded witness.
func (s *session) storeWitness(ctx context.Context, f *feed, next witness) error {
	maps.DeleteFunc(next.Types, func(name, _ string) bool { return next.Columns[name] == 0 })
	if reflect.DeepEqual(next, f.witness) {
		return nil
	}
	update := s.updatePositions(f, "witness = $1") + " AND partition = $2"
	if _, err := s.conn.Exec(ctx, update, next, witnessPartition); err != nil {
		return fmt.Errorf("store the witness of %s: %w", f.table.name, err)
	}
	return nil
}
