package source

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/moldau/moldau/internal/connector/postgres"
	"github.com/moldau/moldau/internal/kit/env"
)

// The number of rows in a range follows the size and the speed of the previous range. A range that
// reaches a maximum is cut off, which costs its connection.
const (
	rangeRowsFirst = 500
	rangeGrowthMax = 4

	rangeBytes, rangeBytesMax = 2 << 20, 8 << 20
	rangeTime, rangeTimeMax   = 400 * time.Millisecond, time.Second
)

// errAltered means that a table no longer has the definition of the last comparison.
var errAltered = errors.New("the table was altered")

// A tableScan reads the published rows and columns of a table in the order of its key, on a connection
// of its own. Each range is a transaction, so a migration waits for one range at most. Only the database
// compares keys, so their collation does not matter.
type tableScan struct {
	source     *Source
	table      *table // with only its names and the expected definition
	fields     []field
	keyIndexes []int    // into fields
	lastKey    []string // nil at the start of the table
	awaited    []string // the transactions for which an earlier scan has waited in vain, or nil

	db     *pgx.Conn
	filter string // the publication's row filter, in SQL
}

// run visits each range, with a position in the WAL that follows all changes that the range has seen.
func (s *tableScan) run(ctx context.Context, visit func(*rowRange, pglogrepl.LSN)) (err error) {
	if s.db, err = s.source.Runner.Database.Connect(ctx); err != nil {
		return err
	}
	defer func() { postgres.Close(s.db) }()
	if err := s.awaitWriters(ctx); err != nil {
		return fmt.Errorf("wait for the transactions that write to the table: %w", err)
	}
	if err := s.readFilter(ctx); err != nil {
		return fmt.Errorf("read the row filter: %w", err)
	}
	for rows := (&rowRange{columns: len(s.fields), limit: rangeRowsFirst}); ; rows = rows.successor() {
		if err := s.readRange(ctx, rows); err != nil {
			return err
		}
		end, err := readEndOfWAL(ctx, s.db)
		if err != nil {
			return err
		}
		visit(rows, end)
		if rows.count < rows.limit && !rows.isCutOff {
			return nil
		}
		s.lastKey = rows.key(rows.count-1, s.keyIndexes)
	}
}

// awaitWriters waits for the end of the transactions that have written to the table, without delaying
// others. A transaction keeps its locks until it is visible.
func (s *tableScan) awaitWriters(ctx context.Context) error {
	const query = `SELECT array_agg(virtualtransaction), array_agg(DISTINCT coalesce(pid, 0)) FROM pg_locks
		WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database()) AND relation = ANY ($1)
			AND mode = 'RowExclusiveLock' AND granted AND ($2::text[] IS NULL OR virtualtransaction = ANY ($2))`
	const delayMax = 2 * time.Second
	open := openWritersError{transactions: s.awaited}
	for delay := 10 * time.Millisecond; ; delay *= 2 {
		found := s.db.QueryRow(ctx, query, s.table.Definition.partOIDs(), open.transactions)
		if err := found.Scan(&open.transactions, &open.pids); err != nil || len(open.transactions) == 0 {
			return err
		}
		if delay > delayMax {
			open.seen = time.Now()
			return open
		}
		if err := env.Sleep(ctx, env.RealClock{}, delay); err != nil {
			return err
		}
	}
}

// An openWritersError ends a scan that has waited for some seconds, so that other tables get their turn.
type openWritersError struct {
	transactions []string // their virtual IDs
	pids         []int32
	seen         time.Time
}

func (e openWritersError) Error() string {
	return fmt.Sprintf("the copy waits for open transactions that have written to the table, with the pids %v", e.pids)
}

func (s *tableScan) readFilter(ctx context.Context) error {
	const query = `SELECT pg_get_expr(prqual, prrelid) FROM pg_publication_rel
		WHERE prrelid = $1 AND prpubid = (SELECT oid FROM pg_publication WHERE pubname = $2)`
	s.filter = "true"
	if d := &s.table.Definition; d.Membership.HasRowFilter {
		return s.db.QueryRow(ctx, query, d.OID, s.source.publicationName()).Scan(&s.filter)
	}
	return nil
}

// readRange reads the rows after lastKey in one transaction.
func (s *tableScan) readRange(ctx context.Context, rows *rowRange) error {
	if err := s.lockUnaltered(ctx); err != nil {
		return err
	}
	// The keys after (1, 2) are those with a = 1 and b > 2, and then those with a > 1. A row comparison
	// would say that at once, but cannot name an operator for each column.
	for bound := s.lastKey; ; {
		if err := s.readAfter(ctx, rows, bound); err != nil {
			return fmt.Errorf("read the rows: %w", err)
		}
		if len(bound) <= 1 || rows.count == rows.limit || rows.isCutOff {
			break
		}
		bound = bound[:len(bound)-1]
	}
	if !rows.isCutOff {
		_, err := s.db.Exec(ctx, "COMMIT")
		return err
	}
	postgres.Close(s.db) // only that ends the query
	db, err := s.source.Runner.Database.Connect(ctx)
	if err == nil {
		s.db = db
	}
	return err
}

// lockUnaltered begins a transaction that keeps migrations away from the table, and returns errAltered
// if one has come first.
func (s *tableScan) lockUnaltered(ctx context.Context) error {
	// The timeout frees the table if this process freezes. Unlike LOCK, the SELECT needs the right for
	// only one column.
	const begin = "BEGIN READ ONLY; SET LOCAL idle_in_transaction_session_timeout = '10s'; SELECT %s LIMIT 0"
	const undefinedTable = "42P01"
	expected := &s.table.Definition
	_, err := s.db.Exec(ctx, fmt.Sprintf(begin, expected.from()))
	if postgres.SQLState(err) == undefinedTable {
		return errAltered
	}
	if err != nil {
		return fmt.Errorf("lock the table: %w", err)
	}
	current, err := s.source.readDefinition(ctx, s.db, s.table)
	if err != nil {
		return err
	}
	if !reflect.DeepEqual(current, expected) {
		return errAltered
	}
	// With poor statistics, the planner would sort the rest of the table for each range.
	_, err = s.db.Exec(ctx, "SET LOCAL enable_sort = off; SET LOCAL max_parallel_workers_per_gather = 0")
	return err
}

// readAfter adds the rows whose keys exceed bound in its last column, and equal it in the others. bound
// is a prefix of a key. If it is empty, the rows are the first of the table.
func (s *tableScan) readAfter(ctx context.Context, rows *rowRange, bound []string) error {
	var names, order []string
	for _, f := range s.fields {
		names = append(names, pgx.Identifier{f.name}.Sanitize())
	}
	for _, i := range s.keyIndexes {
		order = append(order, names[i])
	}
	conditions := []string{"(" + s.filter + ")"}
	var values row
	var types []uint32
	for n, value := range bound {
		f := s.fields[s.keyIndexes[n]]
		operator := f.operator("=")
		if n == len(bound)-1 {
			operator = f.operator(">")
		}
		conditions = append(conditions, fmt.Sprintf("%s %s $%d", order[n], operator, n+1))
		values = append(values, []byte(value))
		types = append(types, f.parameterType())
	}
	query := fmt.Sprintf("SELECT %s %s WHERE %s ORDER BY %s LIMIT %d", strings.Join(names, ", "),
		s.table.Definition.from(), strings.Join(conditions, " AND "), strings.Join(order, ", "), rows.limit-rows.count)

	// The rows arrive in their text form, as in the stream.
	result := s.db.PgConn().ExecParams(ctx, query, values, types, nil /* their formats */, nil /* result formats */)
	for result.NextRow() {
		rows.add(result.Values())
		if rows.isCutOff {
			return nil
		}
	}
	_, err := result.Close()
	return err
}

// A rowRange holds consecutive rows of a table.
type rowRange struct {
	columns      int
	count, limit int  // of rows
	isCutOff     bool // by rangeBytesMax or rangeTimeMax
	text         []byte
	values       []textSpan // by row and column

	// The time counts from the first row, because a shorter range would not begin sooner.
	began   time.Time
	elapsed time.Duration
}

// A textSpan locates a value in rowRange.text. Its length is -1 for NULL.
type textSpan struct{ start, length int32 }

func (r *rowRange) add(values row) {
	if r.count == 0 {
		r.began = time.Now()
		r.text = slices.Grow(r.text, 1) // an empty value must not be nil
	}
	for _, value := range values {
		span := textSpan{start: int32(len(r.text)), length: int32(len(value))}
		if value == nil {
			span.length = -1
		}
		r.values = append(r.values, span)
		r.text = append(r.text, value...)
	}
	r.count++
	r.elapsed = time.Since(r.began)
	r.isCutOff = r.count < r.limit && (r.bytes() > rangeBytesMax || r.elapsed > rangeTimeMax)
}

func (r *rowRange) bytes() int {
	const spanBytes = 8
	return len(r.text) + spanBytes*len(r.values)
}

// successor returns an empty range with the limit at which rows like these fill rangeBytes or rangeTime.
func (r *rowRange) successor() *rowRange {
	growth := min(rangeGrowthMax, rangeBytes/float64(r.bytes()), float64(rangeTime)/float64(r.elapsed+1))
	limit := max(int(growth*float64(r.count)), 1)
	const slack = 1.1
	return &rowRange{
		columns: r.columns,
		limit:   limit,
		text:    make([]byte, 0, int(slack*growth*float64(len(r.text)))),
		values:  make([]textSpan, 0, limit*r.columns),
	}
}

func (r *rowRange) appendRow(dst row, index int) row {
	for _, span := range r.values[index*r.columns:][:r.columns] {
		var value []byte
		if span.length >= 0 {
			value = r.text[span.start:][:span.length]
		}
		dst = append(dst, value)
	}
	return dst
}

func (r *rowRange) key(index int, keyIndexes []int) (key []string) {
	values := r.appendRow(nil, index)
	for _, i := range keyIndexes {
		key = append(key, string(values[i]))
	}
	return key
}
