package source

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector/postgres"
)

// Without REPLICA IDENTITY FULL, an update omits the large (TOAST) values that it does not change. The
// source reads them from the table, where a later change may have replaced them. So it also looks ahead
// in the stream, through all changes that the query may have seen:
//
//   - If none of them replaces the value, the table has the one of the update.
//   - Otherwise the value stays omitted. The change that has replaced it follows, so the key's last
//     record lacks nothing.
//
// The row's xmin only says how far to look. It cannot decide, because it is the same for two updates
// in one transaction, and that of a savepoint looks like that of a later transaction.
//
// If the changes do not fit the lookahead, the value is used only if the row shows no sign of a later
// change. The record then equals the row in the table, so it is still one that has existed.

// omittedValue stands in a row for a value that is not known. No text of PostgreSQL has this byte.
const omittedValue = "\x00"

func isOmitted(value []byte) bool { return string(value) == omittedValue }

// readOmitted fills in those omitted values of the current change that the table still has.
func (s *stream) readOmitted(ctx context.Context, to *target) error {
	c := &s.change
	if to.from == "" || !slices.ContainsFunc(c.after, isOmitted) {
		return nil
	}
	if s.ahead.fillFromEarlier(to, c.after) {
		return nil
	}
	if err := s.awaitVisible(ctx); err != nil {
		return err
	}
	s.countOmittedRead(to.table)
	// Reading ahead overwrites the connection's buffer.
	c.before, c.after = c.before.clone(), c.after.clone()
	var all, omitted []int
	for i, value := range c.after {
		all = append(all, i)
		if isOmitted(value) {
			omitted = append(omitted, i)
		}
	}
	isMigrated, err := s.fillFromTable(ctx, to, all)
	// A query for each value gets those whose columns the migration has left alone.
	for i := 0; isMigrated && err == nil && i < len(omitted); i++ {
		var isLost bool
		if isLost, err = s.fillFromTable(ctx, to, omitted[i:i+1]); isLost {
			s.warn(to.table, causeOmittedValues)
		}
	}
	return err
}

// fillFromTable reads some columns of the current change's row, and fills in those that are omitted.
// isMigrated says that the table no longer has them all.
func (s *stream) fillFromTable(ctx context.Context, to *target, indexes []int) (isMigrated bool, err error) {
	const insufficientPrivilege, invalidStatementClass, invalidDataClass = "42501", "42", "22"
	after := s.change.after
	stored, err := s.readStoredRow(ctx, to, after, indexes)
	switch state := postgres.SQLState(err); {
	case state == insufficientPrivilege && !to.hidesXmin:
		to.hidesXmin = true
		return s.fillFromTable(ctx, to, indexes)
	case state == insufficientPrivilege && len(indexes) > 1:
		return true, nil // the role may still read the omitted columns
	case state == insufficientPrivilege:
		return false, &admin.Error{
			Message: fmt.Sprintf("cannot read a large value that an update of %s has omitted: %v", to.table.Name, err),
			Hint:    fmt.Sprintf("let the role %s read all rows of the table", s.server.role),
		}
	case strings.HasPrefix(state, invalidStatementClass), strings.HasPrefix(state, invalidDataClass):
		return true, nil
	case err != nil:
		return false, fmt.Errorf("read a large value of %s: %w", to.table.Name, err)
	case stored == nil:
		return false, nil
	}
	isComplete, err := s.lookAheadFor(ctx, stored)
	if err != nil {
		return false, err
	}
	later, err := s.ahead.laterChanges(to, after)
	if err != nil {
		return false, err
	}
	if !isComplete && (later.hasChange() || s.isOfLaterChange(stored, indexes)) {
		return false, nil
	}
	for n, i := range indexes {
		// A large value is not NULL, so a column that has NULL was dropped and added again.
		if isOmitted(after[i]) && !later.replaces(i) && stored.values[n] != nil {
			after[i] = stored.values[n]
		}
	}
	s.ahead.keepForLater(to, after, later)
	return false, nil
}

// isOfLaterChange reports whether a row is known not to be the one that the current change has left.
func (s *stream) isOfLaterChange(stored *storedRow, indexes []int) bool {
	for n, i := range indexes {
		sent, found := s.change.after[i], stored.values[n]
		isSame := bytes.Equal(sent, found) && (sent == nil) == (found == nil)
		if !isOmitted(sent) && !isSame {
			return true
		}
	}
	// The ID of a savepoint follows that of its transaction, and precedes the IDs of all that begin after
	// the commit. One of those is ahead if there are more transactions than can be open at a time.
	hasNewerTransaction := s.ahead.transactions > s.server.transactionsMax
	isAfterCommit := hasNewerTransaction && precedes(s.ahead.newestXID, stored.xmin)
	return stored.xmin != 0 && (precedes(stored.xmin, s.change.xid) || isAfterCommit)
}

// precedes compares two transaction IDs, which wrap around.
func precedes(a, b uint32) bool { return int32(a-b) < 0 }

// A horizon is a position in the WAL that follows the commit of each transaction of a snapshot.
type horizon struct {
	visibility
	lsn pglogrepl.LSN
}

// covers reports whether the version of a row was committed before the horizon. Its xmin may be that of
// a savepoint, which snapshots do not list. So the older transactions that were open must still be.
func (h *horizon) covers(stored *storedRow) bool {
	mayHaveWritten := func(xid int64) bool {
		return precedes(uint32(xid), stored.xmin) && !slices.Contains(stored.running, xid)
	}
	return stored.xmin != 0 && h.includes(stored.xmin) && !slices.ContainsFunc(h.running, mayHaveWritten)
}

// lookAheadFor reads ahead through the transaction that has written a row, and reports whether that fits.
func (s *stream) lookAheadFor(ctx context.Context, stored *storedRow) (isComplete bool, err error) {
	if stored.xmin == s.change.xid {
		return s.readAhead(ctx, s.change.lsn+1)
	}
	if !s.horizon.covers(stored) {
		if s.ahead.isFull() {
			return false, nil
		}
		if err := s.horizon.read(ctx, s.db); err != nil {
			return false, fmt.Errorf("read the open transactions: %w", err)
		}
		if s.horizon.lsn, err = readEndOfWAL(ctx, s.db); err != nil {
			return false, err
		}
	}
	return s.readAhead(ctx, s.horizon.lsn)
}

// countOmittedRead names the remedy once a table has needed many queries.
func (s *stream) countOmittedRead(t *table) {
	const many = 1000
	t.omittedReads++
	if t.omittedReads == many {
		s.Runner.Log.Info("updates omit large values, and a query for each slows all tables down",
			"table", t.Name.String(), "queries", many,
			"remedy", "if the source falls behind, give the table and its partitions REPLICA IDENTITY FULL")
	}
}

// A storedRow is what the table has now for some columns of a row.
type storedRow struct {
	values  row
	xmin    uint32  // the transaction or savepoint that has written it, or 0 if that is unknown
	running []int64 // the transactions that the query has not seen
}

// readStoredRow returns nil if the table has no row with the key of r.
func (s *stream) readStoredRow(ctx context.Context, to *target, r row, indexes []int) (*storedRow, error) {
	fields := to.encoder.fields
	var conditions []string
	var key row
	for _, i := range to.encoder.keyIndexes {
		key = append(key, r[i])
		name := pgx.Identifier{fields[i].name}.Sanitize()
		conditions = append(conditions, fmt.Sprintf("%s OPERATOR(%s.=) $%d", name, fields[i].operatorSchema, len(key)))
	}
	results := []string{"xmin", "pg_current_snapshot()"}
	if to.hidesXmin {
		results[0] = "0"
	}
	for _, i := range indexes {
		// The cast gives the value the type that its column had at the update.
		results = append(results, pgx.Identifier{fields[i].name}.Sanitize()+"::"+fields[i].typeName)
	}
	query := fmt.Sprintf("SELECT %s %s WHERE %s", strings.Join(results, ", "),
		to.from, strings.Join(conditions, " AND "))
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	result := s.db.PgConn().ExecParams(ctx, query, key,
		nil /* their types */, nil /* their formats */, nil /* result formats: text */).Read()
	if result.Err != nil || len(result.Rows) == 0 {
		return nil, result.Err
	}
	found := result.Rows[0]
	xmin, _ := strconv.ParseUint(string(found[0]), 10, 32) // the server has formatted these numbers
	stored := &storedRow{values: found[2:], xmin: uint32(xmin)}
	snapshot := string(found[1]) // xmin:xmax:running,running
	running := snapshot[strings.LastIndexByte(snapshot, ':')+1:]
	for text := range strings.FieldsFuncSeq(running, func(r rune) bool { return r == ',' }) {
		xid, _ := strconv.ParseInt(text, 10, 64)
		stored.running = append(stored.running, xid)
	}
	return stored, nil
}

// visibility says which transactions a query has seen, by their 64-bit IDs.
type visibility struct {
	end     int64   // none from this one on; 0 before the first query
	running []int64 // nor these
}

func (v *visibility) read(ctx context.Context, db *pgx.Conn) error {
	const query = `SELECT pg_snapshot_xmax(s)::text::int8, ARRAY(SELECT pg_snapshot_xip(s)::text::int8)
		FROM pg_current_snapshot() s`
	return db.QueryRow(ctx, query).Scan(&v.end, &v.running)
}

func (v *visibility) includes(xid uint32) bool {
	distance := int64(int32(xid - uint32(v.end))) // the stream has only the low 32 bits
	return v.end != 0 && distance < 0 && !slices.Contains(v.running, v.end+distance)
}

// awaitVisible waits until queries see the current transaction. A commit reaches the WAL before it
// becomes visible, and long before if it waits for a synchronous standby.
func (s *stream) awaitVisible(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	xid := s.change.xid
	for !s.visible.includes(xid) {
		err := s.visible.read(ctx, s.db)
		if err == nil && !s.visible.includes(xid) {
			err = pause(ctx)
		}
		if err != nil {
			return fmt.Errorf("wait for the end of transaction %d: %w", xid, err)
		}
	}
	return nil
}
