// Package sink writes the committed records of topics to PostgreSQL tables, exactly once.
//
// One database transaction writes a batch of rows and the offsets that follow them, so a table
// always reflects exactly the records below its stored offsets. Several processes (copies) of a
// sink may run. The transaction updates an offset only if it still has the value that this copy has
// read, which fences the other copies. After any error, the sink starts again from the stored
// offsets, which also settles a commit whose outcome was unknown.
//
// Each transaction locks its tables and reads their definitions again, so the sink follows migrations.
// Each of its steps sends the statements of all tables together, so the round trips do not depend on
// their number.
package sink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/postgres"
	"github.com/moldau/moldau/internal/kit/metric"
)

const (
	batchRecordsMax = 10_000
	fetchBytesMax   = 4 << 20
	fetchWaitMax    = 500 * time.Millisecond
	// commitIntervalMin keeps a trickle of records from causing a transaction each.
	commitIntervalMin = 25 * time.Millisecond
	// inspectionInterval is how often the topics and the waiting tables are checked, and the lag is measured.
	inspectionInterval = 2 * time.Second

	// becomeReplica turns off triggers and foreign keys, as PostgreSQL's own replication does. It lasts
	// for one transaction, so that a pooler cannot pass it on to an application.
	becomeReplica = "SELECT pg_catalog.set_config('session_replication_role', 'replica', true)"
)

// Route names a topic and the table that its records go to.
type Route struct {
	Topic string
	Table string // as in SQL, such as public."Orders"
}

// DefaultRoute leads a topic SOURCE.SCHEMA.TABLE to SCHEMA.TABLE, and any other to the table of its name.
func DefaultRoute(topic string) Route {
	name := pgx.Identifier{topic}
	if parts := strings.Split(topic, "."); len(parts) == 3 {
		name = pgx.Identifier{postgres.ParseTopicPart(parts[1]), postgres.ParseTopicPart(parts[2])}
	}
	return Route{Topic: topic, Table: name.Sanitize()}
}

// Options say what a sink writes. No two routes may have the same topic.
type Options struct {
	Routes []Route
	// Patterns select more topics, also later ones, which take their DefaultRoute. A * is any text.
	Patterns []string
	// Schema holds the sink's own tables, moldau_offsets and moldau_dead_letters.
	Schema string
	// Schemas returns the schema registry, once for each start of the work.
	Schemas func(context.Context) recordjson.Schemas

	IsDebezium      bool     // values are Debezium's change events
	DeadLetters     bool     // bad records go to a table instead of making theirs wait
	AlterTables     bool     // the sink creates tables, and adds and widens columns
	AllowRounding   bool     // a column may round a number or a time
	IgnoreDeletions bool     // skip deletions for tables without a primary key
	IgnoreFields    []string // fields that are not written
	IgnoreKeyFields []string // fields of the records' keys that the primary key may lack
	// TimeUnits has the units of Debezium's numbers for dates, times and intervals, by FIELD or
	// TOPIC.FIELD. A unit in the record's schema takes precedence. Only an entry with a topic applies
	// to a date column.
	TimeUnits map[string]time.Duration
	// TrustTimeUnits accepts timestamps that suggest a mistake in TimeUnits.
	TrustTimeUnits bool
}

// Sink is one copy of a sink connector.
type Sink struct {
	runner  *postgres.Runner
	options Options
	mu      struct {
		sync.Mutex
		tables []admin.ConnectorTable // by feed.index
	}
}

// New returns a sink, and adds its metrics to the runner.
func New(runner *postgres.Runner, options Options) *Sink {
	s := &Sink{runner: runner, options: options}
	runner.Metrics = s.writeMetrics
	return s
}

// Run works or stands by until ctx ends, or returns an error that needs an operator.
func (s *Sink) Run(ctx context.Context) error { return s.runner.Run(ctx, s.work) }

// A session is the work between two errors. It keeps nothing that the next one needs.
type session struct {
	*Sink
	conn           *pgx.Conn
	kafka          *kgo.Client
	schemas        recordjson.Schemas
	feeds          []*feed
	feedsByTopic   map[string]*feed
	layouts        map[string]*layoutLog // by source
	isReplica      bool                  // the role may run becomeReplica
	lastAlteration string
	// starts has the offsets of the feeds that have started since the last poll. The client gets them
	// together, because each addition makes it load the metadata of all its topics.
	starts map[string]map[int32]kgo.Offset
}

// A feed is the state of one route.
type feed struct {
	Route
	index           int
	isMatched       bool             // by a pattern
	added           time.Time        // when the pattern matched
	absence         string           // see explainAbsence
	layout          *postgres.Layout // of the source's table; nil unless it is needed and known
	tableVersion    string           // at its last inspection
	nextInspection  time.Time        // of its table, unless there is a reason
	topicInfo       connector.Topic  // the ID and the offsets of the topic, as of the last inspection
	table           *table           // nil until it is found
	isStarted       bool             // the client consumes the topic
	hasWarnedOfNull bool
	positions       map[int32]position   // the next offsets, as stored in the database, by partition
	lookaheads      map[int32]*lookahead // by partition, after an obstacle
	witness         witness
	problem         string        // why the table waits, with the remedy, or empty
	held            []*kgo.Record // what was fetched before the table began to wait; at most one batch
	// catchUpTarget is an earlier value of topicInfo. Once the positions reach its last stable
	// offsets, the sink has applied all records that were committed when those were listed.
	catchUpTarget connector.Topic
}

func (s *Sink) open(ctx context.Context) (*session, error) {
	conn, err := s.runner.Database.ConnectForWriting(ctx)
	if err != nil {
		return nil, err
	}
	kafka, err := s.runner.Kafka(ctx,
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.KeepControlRecords(), // so that the offsets pass the markers, and the lag reaches 0
		kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.FetchMaxBytes(fetchBytesMax),
		kgo.FetchMaxWait(fetchWaitMax),
	)
	if err != nil {
		postgres.Close(conn)
		return nil, err
	}
	opened := &session{
		Sink:         s,
		conn:         conn,
		kafka:        kafka,
		schemas:      s.options.Schemas(ctx),
		feedsByTopic: map[string]*feed{},
		layouts:      map[string]*layoutLog{},
		starts:       map[string]map[int32]kgo.Offset{},
	}
	for _, route := range s.options.Routes {
		opened.addFeed(route)
	}
	if err := opened.discoverTopics(ctx); err != nil {
		opened.close()
		return nil, err
	}
	return opened, nil
}

func (s *session) addFeed(route Route) *feed {
	f := &feed{Route: route, index: len(s.feeds), lookaheads: map[int32]*lookahead{}}
	s.feeds = append(s.feeds, f)
	s.feedsByTopic[route.Topic] = f
	return f
}

func (s *session) close() {
	postgres.Close(s.conn)
	s.kafka.Close()
}

func (s *Sink) work(ctx context.Context) error {
	opened, err := s.open(ctx)
	if err != nil {
		return err
	}
	defer opened.close()
	if err := opened.start(ctx); err != nil {
		return err
	}
	for {
		if err := opened.inspect(ctx); err != nil {
			return err
		}
		if err := opened.consumeUntil(ctx, time.Now().Add(inspectionInterval)); err != nil {
			return err
		}
	}
}

// start checks the preconditions and takes over from the previous copy.
func (s *session) start(ctx context.Context) error {
	// A finding is a problem with its remedy. Err is nil if all of them are only warnings.
	findings, err := s.check(ctx, true /* isStarting */)
	if err != nil {
		return err
	}
	if err := findings.Err(); err != nil {
		return err
	}
	for _, warning := range findings {
		s.runner.Log.Warn(warning.Problem, "remedy", warning.SQL)
	}
	return s.takeOver(ctx)
}

// startFeed has the next poll fetch from the stored positions.
func (s *session) startFeed(ctx context.Context, f *feed) error {
	if err := s.initializePositions(ctx, f); err != nil {
		return err
	}
	offsets := map[int32]kgo.Offset{}
	for partition, p := range f.positions {
		// With the epoch, the client notices a log that was truncated and has grown again.
		offsets[partition] = kgo.NoResetOffset().At(p.next).WithEpoch(p.leaderEpoch)
	}
	s.runner.Log.Info("writing a topic to a table", "topic", f.Topic, "table", f.table.name, "mode", f.table.mode())
	s.starts[f.Topic] = offsets
	f.isStarted = true
	return nil
}

func (s *session) consumeUntil(ctx context.Context, deadline time.Time) error {
	if len(s.starts) > 0 {
		s.kafka.AddConsumePartitions(s.starts)
		s.starts = map[string]map[int32]kgo.Offset{}
	}
	for time.Now().Before(deadline) {
		polling, cancel := context.WithDeadline(ctx, deadline)
		fetches := s.kafka.PollRecords(polling, batchRecordsMax)
		cancel()
		if err := ctx.Err(); err != nil {
			return err
		}
		batch, err := s.sortByFeed(fetches)
		if err != nil {
			return err
		}
		if len(batch) == 0 {
			continue
		}
		start := time.Now()
		if err := s.commit(ctx, batch); err != nil {
			return err
		}
		time.Sleep(commitIntervalMin - time.Since(start))
	}
	return nil
}

// A batch holds the records of one transaction, including markers.
type batch map[*feed][]*kgo.Record

func (s *session) sortByFeed(fetches kgo.Fetches) (batch, error) {
	if failures := fetches.Errors(); len(failures) > 0 {
		if failures[0].Topic == "" && errors.Is(failures[0].Err, context.DeadlineExceeded) {
			return nil, nil // the poll has found no records
		}
		return nil, s.explainFetchError(failures[0])
	}
	sorted := batch{}
	for _, fetch := range fetches {
		for _, fetched := range fetch.Topics {
			f := s.feedsByTopic[fetched.Topic]
			if fetched.TopicID != [16]byte{} && fetched.TopicID != f.topicInfo.ID {
				return nil, fmt.Errorf("the ID of the topic %s has changed", f.Topic) // the restart will fail too
			}
			for _, partition := range fetched.Partitions {
				if len(partition.Records) > 0 {
					sorted[f] = append(sorted[f], partition.Records...)
				}
			}
		}
	}
	return sorted, nil
}

func (s *session) explainFetchError(failed kgo.FetchError) error {
	if lost, ok := errors.AsType[*kgo.ErrDataLoss](failed.Err); ok {
		f := s.feedsByTopic[failed.Topic]
		return postgres.Findings{s.truncatedLog(f, failed.Partition, lost.ResetTo)}.Err()
	}
	if errors.Is(failed.Err, kerr.OffsetOutOfRange) { // the next start compares the offset with the log
		return fmt.Errorf("the offset of %s-%d is outside the log", failed.Topic, failed.Partition)
	}
	return fmt.Errorf("fetch %s-%d: %w", failed.Topic, failed.Partition, failed.Err)
}

// commit writes a batch and its offsets in one transaction, each feed's up to its first obstacle. It
// also checks the witness of each feed in the batch, even if the feed has no records.
func (s *session) commit(ctx context.Context, b batch) error {
	for f, records := range b {
		if err := s.checkGaps(ctx, f, records); err != nil {
			return err
		}
	}
	for {
		before := map[*feed]feed{}
		for f := range b {
			before[f] = *f
		}
		err := s.tryCommit(ctx, b)
		found, isObstacle := errors.AsType[*obstacle](err)
		if !isObstacle {
			return err
		}
		if _, err := s.conn.Exec(ctx, "ROLLBACK"); err != nil {
			return err
		}
		for f := range b {
			*f = before[f]
		}
		if err := s.alterOrHold(ctx, b, found); err != nil {
			return err
		}
	}
}

// listFeeds makes the status list the session's feeds, with the counts of earlier sessions.
func (s *session) listFeeds() {
	s.mu.Lock()
	defer s.mu.Unlock()
	byTopic := map[string]admin.ConnectorTable{}
	for _, t := range s.mu.tables {
		byTopic[t.Topic] = t
	}
	s.mu.tables = nil
	for _, f := range s.feeds {
		t := cmp.Or(byTopic[f.Topic], admin.ConnectorTable{Table: f.Table, Topic: f.Topic})
		t.Lag = new(f.lag())
		s.mu.tables = append(s.mu.tables, t)
	}
}

// report updates the status of a feed's table.
func (s *session) report(f *feed, o outcome) {
	s.mu.Lock()
	t := &s.mu.tables[f.index]
	isNewProblem := f.problem != "" && f.problem != t.Error && f.absence == ""
	if f.table != nil {
		t.Table = f.table.name
		t.State = f.table.mode() // "upsert" with a primary key, and otherwise "append"
	}
	if f.problem != "" {
		t.State = "waiting"
	}
	t.Error = f.problem
	if f.absence != "" {
		t.State, t.Error = f.absence, ""
	}
	t.Rows += o.rows
	t.DeadLetters += o.deadLetters
	t.Lag = new(f.lag())
	s.mu.Unlock()
	if isNewProblem {
		s.runner.Log.Warn("a table waits", "table", f.Table, "cause", f.problem)
	}
}

func (s *session) publishStatus() {
	s.mu.Lock()
	tables := slices.Clone(s.mu.tables)
	s.mu.Unlock()
	s.runner.Report(func(status *admin.ConnectorStatus) {
		status.Inspected = time.Now()
		status.State = admin.ConnectorRunning
		status.Tables = tables
	})
}

func (s *Sink) writeMetrics(w *metric.Writer) {
	s.mu.Lock()
	tables := slices.Clone(s.mu.tables)
	s.mu.Unlock()
	for _, t := range tables {
		w.Counter("moldau_pg_sink_records_total", "Records that were applied to the table.", t.Rows,
			s.runner.Labels("topic", t.Topic)...)
	}
	for _, t := range tables {
		w.Counter("moldau_pg_sink_dead_letters_total", "Records that went to moldau_dead_letters.", t.DeadLetters,
			s.runner.Labels("topic", t.Topic)...)
	}
	state, _ := s.runner.State()
	for _, t := range tables {
		if t.Lag != nil && state == admin.ConnectorRunning { // otherwise it has not looked at the topics since
			w.Gauge("moldau_pg_sink_lag", "Offsets that are not applied yet, also behind an open transaction.",
				float64(*t.Lag), s.runner.Labels("topic", t.Topic)...)
		}
	}
}
