// Package source copies PostgreSQL tables to compacted topics: their rows and every change,
// exactly once for consumers with read_committed.
//
// Several processes of a source may run, of which one is active. A session is one attempt of that
// process to work. It fences its predecessor, reads the stored state, checks that the database and
// the topics still fit that state, and then follows the replication slot. It copies tables in ranges
// between the changes of that stream, as copy.go explains.
// Every error ends the session, so there is one path of recovery.
//
// Three invariants hold:
//
//  1. The WAL position and the tables' states are in the same Kafka transaction as the records.
//  2. The slot is confirmed only up to a committed position.
//  3. Once a table's first copy has begun, each change with a key is written, with the columns that the
//     table had then. A doubt about older records causes a warning or another copy, and skips no change.
package source

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/schemas"
	"github.com/moldau/moldau/internal/connector/postgres"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/kit/metric"
)

// Source is one process of a source connector. Set the exported fields before calling a method.
type Source struct {
	Runner          *postgres.Runner
	Tables          []TableName            // names or patterns, as in the next two fields
	ExcludedTables  []TableName            // exceptions from the patterns of Tables
	ExcludedColumns map[TableName][]string // the names of the columns to leave out
	// SkipsFirstCopy applies to listed tables, and to those that a pattern matches at the first start.
	SkipsFirstCopy bool
	Encoding       Encoding
	Partitions     int32 // of the topics that it creates
	// MaxCompactionLag, unless 0, becomes max.compaction.lag.ms of the tables' topics, also of those
	// that exist. It must not be below MinCompactionLag.
	MaxCompactionLag time.Duration
	// AutoResyncRowsMax is the size up to which a matched table is copied again after a migration has
	// changed its old rows. 0 turns that off.
	AutoResyncRowsMax int64
	// VerifyInterval is how often the catalog and the topics are compared with the stored state.
	VerifyInterval time.Duration
	// Registry connects to the schema registry. Only Avro needs it.
	Registry func(context.Context) (*schemas.Client, error)

	// blockedAt is the commit LSN of the last transaction that could not be written without an operator.
	// The status keeps that error until a session has passed it.
	blockedAt pglogrepl.LSN
	// mustStartOver says that the stream has shown a gap during a resync of all tables.
	mustStartOver bool

	records           atomic.Int64 // committed
	splitTransactions atomic.Int64 // database transactions that took several Kafka transactions
	commitDelay       atomic.Int64 // a time.Duration, from the database's last commit to Kafka's
}

// Run works until ctx ends, or returns an error that needs an operator.
func (s *Source) Run(ctx context.Context) error {
	// An inactive process would otherwise notice a wrong connection string only when it takes over.
	if err := s.rejectOtherDatabase(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	var monitor sync.WaitGroup
	defer monitor.Wait()
	defer cancel()
	monitor.Go(func() { s.reportRetainedWAL(ctx) })
	s.Runner.Metrics = s.writeMetrics
	return s.Runner.Run(ctx, s.runSession)
}

// slot returns the name of the replication slot. It needs no quotes.
func (s *Source) slot() string { return "moldau_" + s.Runner.Name }

func (s *Source) publicationName() string { return s.slot() }

func (s *Source) resyncAllHint() string {
	return "to copy all tables again, run: moldau pg resync " + humanize.ShellWord(s.Runner.Name)
}

func (s *Source) resyncHint(table TableName) string {
	return fmt.Sprintf("to copy the table again, run: moldau pg resync %s --tables %s",
		humanize.ShellWord(s.Runner.Name), humanize.ShellWord(table.String()))
}

// reportRetainedWAL keeps reporting how much WAL PostgreSQL retains for the slot. It runs outside
// the sessions, because the WAL grows most while they fail.
func (s *Source) reportRetainedWAL(ctx context.Context) {
	var db *pgx.Conn
	for ctx.Err() == nil {
		var retained *int64
		db, retained = s.measureRetainedWAL(ctx, db)
		s.Runner.Report(func(status *admin.ConnectorStatus) { status.RetainedWALBytes = retained })
		select {
		case <-ctx.Done():
		case <-time.After(admin.ConnectorReportInterval):
		}
	}
	if db != nil {
		postgres.Close(db)
	}
}

// measureRetainedWAL connects if db is nil, and returns the connection if it is still usable. It drops
// errors other than its own timeout, because the session reports them.
func (s *Source) measureRetainedWAL(ctx context.Context, db *pgx.Conn) (_ *pgx.Conn, bytes *int64) {
	const query = `SELECT (SELECT (pg_current_wal_lsn() - restart_lsn)::int8
		FROM pg_replication_slots WHERE slot_name = $1)`
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	defer func() {
		if bytes == nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
			s.Runner.Log.Warn("cannot measure the retained WAL in time", "waited", requestTimeout.String())
		}
	}()
	if db == nil {
		var err error
		if db, err = s.Runner.Database.Connect(ctx); err != nil {
			return nil, nil
		}
	}
	if err := db.QueryRow(ctx, query, s.slot()).Scan(&bytes); err != nil {
		postgres.Close(db)
		return nil, nil
	}
	return db, bytes
}

func (s *Source) writeMetrics(w *metric.Writer) {
	labels := s.Runner.Labels()
	w.Counter("moldau_pg_source_records_total", "Records committed to the topics of tables.",
		s.records.Load(), labels...)
	w.Counter("moldau_pg_source_split_transactions_total",
		"Database transactions that were written in more than one Kafka transaction.",
		s.splitTransactions.Load(), labels...)
	w.Seconds("moldau_pg_source_delay_seconds",
		"Time from the database's commit to Kafka's, for the last change. It is 0 when nothing changes.",
		time.Duration(s.commitDelay.Load()), labels...)
}
