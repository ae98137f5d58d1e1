package source

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
)

// The catalog does not tell whether a statement has concerned any row, so this file asks the table.

// compareOldRows handles a migration that may have changed rows without records. An empty table has none
// that could differ: the stream brings the deletions of those that it had.
func (s *session) compareOldRows(ctx context.Context, t *table, next *definition) error {
	d := t.differenceUnder(next)
	if d.kind != noDifference && t.Copy == nil {
		const query = "SELECT coalesce(sum(pg_relation_size(part)), 0) = 0 FROM unnest($1::oid[]) part"
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		var isEmpty bool
		if err := s.db.QueryRow(ctx, query, next.partOIDs()).Scan(&isEmpty); err != nil {
			return fmt.Errorf("read the size of %s: %w", t.Name, err)
		}
		if isEmpty {
			return nil
		}
	}
	s.noteConversions(t, next)
	return s.handleDifference(ctx, t, d)
}

// readHorizon returns a transaction ID before which all transactions have ended.
func (s *session) readHorizon(ctx context.Context) (xid string, err error) {
	if err := s.db.QueryRow(ctx, "SELECT pg_snapshot_xmin(pg_current_snapshot())::xid::text").Scan(&xid); err != nil {
		return "", fmt.Errorf("read the oldest running transaction: %w", err)
	}
	return xid, nil
}

// hasOldRows reports whether a partition with a new file has a row from before the last comparison, which
// saw the old file. VACUUM FULL and CLUSTER keep such rows with their transaction IDs, and TRUNCATE leaves
// none. It returns false if it cannot tell, as in the first comparison of a session.
func (s *session) hasOldRows(ctx context.Context, p *part) (found bool, _ error) {
	if s.horizon == "" {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	query := "SELECT EXISTS (SELECT FROM (SELECT xmin AS writer FROM ONLY " + p.Name + " LIMIT 1000) first " +
		"WHERE age(writer) > age($1::text::xid))"
	err := s.db.QueryRow(ctx, query, s.horizon).Scan(&found)
	if _, isRefusal := errors.AsType[*pgconn.PgError](err); err != nil && !isRefusal {
		return false, fmt.Errorf("read the rows of %s: %w", p.Name, err)
	}
	return found, nil
}
