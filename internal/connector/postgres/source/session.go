package source

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/postgres"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// errStateChanged ends a session because somebody else has changed one of its topics, as
// `moldau pg resync` does to request that tables be copied again.
var errStateChanged = errors.New("a topic has changed")

// A session is one attempt to work, which ends at the first error. One goroutine uses it. It stores
// its position in PostgreSQL's WAL, and the state of each table, in the source's position topic.
type session struct {
	*inspection          // the connections, and what was found at the start
	writer      *writer  // the transactional producer
	stateOutput *output  // the position topic
	position    position // of what has been given to the writer
	committed   position // as of the last Kafka commit
	// reportedRows is the sum of the tables' rows at the last commit.
	reportedRows   int64
	types          map[declaredType]field // the cache of fieldsOf
	catalogVersion string                 // at the last comparison
	horizon        string                 // the result of readHorizon before the last comparison, or ""
	lastReport     time.Time
	isReportDue    bool // a commit has followed the last report
}

func (s *Source) runSession(ctx context.Context) error {
	for {
		if err := s.trySession(ctx); !errors.Is(err, errStateChanged) {
			return err
		}
		s.Runner.Log.Info("restarting, because a resync or a dismissal was requested, or a topic was altered")
	}
}

func (s *Source) trySession(ctx context.Context) error {
	in, err := s.connect(ctx)
	if err != nil {
		return err
	}
	defer in.close()
	w, err := newWriter(ctx, s.Runner)
	if err != nil {
		return err
	}
	defer w.close(s.Runner.Log)
	// Kafka's fencing does not cover changes to the replication slot and the publication. Taking
	// this lock closes the connection of an earlier process that holds it, so that process cannot
	// act on stale state.
	if err := postgres.TakeLock(ctx, in.db, s.slot()); err != nil {
		return err
	}
	if err := in.inspect(ctx); err != nil {
		return err
	}
	if err := in.startError(); err != nil {
		return err
	}
	s.logFindings(in.allFindings())
	se := &session{inspection: in, writer: w, types: map[declaredType]field{}}
	if err := se.prepare(ctx); err != nil {
		return err
	}
	// Only prepare replaces the slot or creates the publication. The rest writes to Kafka, which
	// fences this process, and confirms only committed positions to the slot.
	if err := postgres.ReleaseLock(ctx, in.db, s.slot()); err != nil {
		return err
	}
	return se.follow(ctx)
}

// prepare creates the topics, the publication and the replication slot. It commits a position
// before it creates the slot, so a slot that exists without a stored position was not created by
// this source.
func (s *session) prepare(ctx context.Context) error {
	if err := s.openInitialTopics(ctx); err != nil {
		return err
	}
	if !s.needsSlot() {
		s.position = *s.stored.position
	} else {
		s.blockedAt = 0 // it may be an LSN of another server
	}
	s.position.Version = firstVersion
	if s.stored.position != nil {
		s.position.Version = s.stored.position.Version
	}
	s.position.Database = s.server.database
	s.position.Timeline = s.server.timeline

	for name, t := range s.stored.tables {
		if s.tablesByName[t.Name] == t || t.skipsChanges() {
			continue
		}
		t.Phase = phaseCopying // its changes are skipped, so it needs a copy if it is listed again
		t.Copy = nil
		t.SkipsCopy = false
		t.Layout.IsDropped = true
		s.Runner.Log.Warn("a table is no longer followed; while it is published, its updates need a key", "table", name,
			"remedy", fmt.Sprintf("ALTER PUBLICATION %s DROP TABLE %s;", s.publicationName(), t.Name.quoted()))
		if err := s.store(ctx, postgres.TableKeyPrefix+name, t); err != nil {
			return err
		}
	}
	// inspect has put the tables of these requests into phaseResyncing. The commit below stores that
	// phase and deletes the requests atomically.
	for name := range s.stored.resyncs {
		isFollowed := slices.ContainsFunc(s.tables, func(t *table) bool { return t.Name.String() == name })
		isForAllTables := name == ""
		if !isForAllTables && !isFollowed {
			s.Runner.Log.Warn("ignoring the resync of a table that is not in --tables", "table", name)
		}
		tombstone := &kgo.Record{Key: []byte(resyncKeyPrefix + name)}
		if err := s.writer.write(ctx, s.stateOutput, tombstone); err != nil {
			return err
		}
	}
	if err := s.applyDismissals(ctx); err != nil {
		return err
	}
	if err := s.commit(ctx); err != nil {
		return err
	}
	s.mustStartOver = false
	// The publication comes first, because a slot fails on changes that are older than its
	// publication.
	err := s.ensurePublication(ctx)
	if err != nil || !s.needsSlot() {
		return err
	}
	if s.position.LSN, err = s.createSlot(ctx); err != nil {
		return err
	}
	s.stored.position = &s.position
	s.isStartingOver = false
	return s.commit(ctx)
}

func (s *session) openInitialTopics(ctx context.Context) (err error) {
	if s.stored.topic == nil {
		if s.stored.topic, err = s.kafka.ensurePositionTopic(ctx, s.Runner.Name); err != nil {
			return err
		}
		if !s.stored.topic.isEmpty() {
			return errStateChanged // the broker that was asked had not known the topic yet
		}
	}
	s.stateOutput = s.writer.open(s.stored.topic, s.stored.topic.ends)
	tables := s.tablesWhere(func(t *table) bool {
		hasTopic := t.current != nil && t.TopicID != ""
		return hasTopic || t.isUsable() // a misspelled or skipped table must not create one
	})
	return s.openTopics(ctx, tables...)
}

// requestCopy has a table copied again. Its changes are written meanwhile.
func (s *session) requestCopy(t *table, cause string) {
	if t.awaitsCopy() && !t.SkipsCopy {
		return
	}
	t.SkipsCopy = false
	t.CopyCause = cause
	t.awaitCopy()
	s.Runner.Log.Info("the table will be copied again", "table", t.Name.String(), "cause", cause)
}

func (s *Source) logFindings(findings postgres.Findings) {
	for _, f := range findings {
		log := s.Runner.Log.Error
		if f.IsWarning {
			log = s.Runner.Log.Warn
		}
		log(f.Problem, "remedy", f.Fix())
	}
}

func (s *session) store(ctx context.Context, key string, value any) error {
	encoded, err := json.Marshal(value)
	if err != nil {
		return fmt.Errorf("encode the record %s: %w", key, err)
	}
	if size := len(key) + len(encoded) + batchOverheadBytes; size > int(s.stateOutput.batchBytesMax) {
		hint := fmt.Sprintf("run: moldau topic alter %s -c max.message.bytes=%d",
			humanize.ShellWord(s.stateOutput.topic), 2*size)
		return connector.Stopf(hint, "the record %s needs %d bytes, which the position topic rejects", key, size)
	}
	return s.writer.write(ctx, s.stateOutput, &kgo.Record{Key: []byte(key), Value: encoded})
}

// commit ends the Kafka transaction, with the position and the tables' states in it.
func (s *session) commit(ctx context.Context) error {
	for _, t := range s.tables {
		if !t.hasUnsavedState {
			continue
		}
		t.hasUnsavedState = false
		if s.hasEscapedNames(t) {
			s.position.Version = escapedNamesVersion
		}
		if err := s.store(ctx, postgres.TableKeyPrefix+t.Name.String(), t); err != nil {
			return err
		}
	}
	if err := s.store(ctx, positionKey, s.position); err != nil {
		return err
	}
	if err := s.writer.commit(ctx); err != nil {
		return err
	}
	s.committed = s.position
	s.countRows()
	s.isReportDue = true
	s.reportIfDue()
	return nil
}

func (s *session) countRows() {
	var rows int64
	for _, t := range s.tables {
		rows += t.rows
	}
	s.records.Add(rows - s.reportedRows)
	s.reportedRows = rows
}

// reportPausePerTable spaces the reports that follow commits. Each visits all tables, and the first copy
// of each table ends with a commit.
const reportPausePerTable = 500 * time.Microsecond

func (s *session) reportIfDue() {
	if s.isReportDue && time.Since(s.lastReport) >= time.Duration(len(s.tables))*reportPausePerTable {
		s.report()
	}
}

func (s *session) report() {
	s.isReportDue = false
	s.lastReport = time.Now()
	state := admin.ConnectorRunning
	tables := make([]admin.ConnectorTable, 0, len(s.tables))
	for _, t := range s.tables {
		if t.isReadyToCopy() {
			state = admin.ConnectorCopying
		}
		if t.current != nil || s.isListed(t.Name) {
			tables = append(tables, s.statusOf(t))
		}
	}
	var warnings []string
	for _, f := range s.roleFindings {
		warnings = append(warnings, f.Problem+"; "+f.Fix())
	}
	s.Runner.Report(func(status *admin.ConnectorStatus) {
		if s.committed.LSN > s.blockedAt || s.blockedAt == 0 {
			status.State = state
		}
		status.Position = s.committed.LSN.String()
		status.Tables = tables
		status.Warnings = warnings
	})
}

func (s *session) statusOf(t *table) admin.ConnectorTable {
	status := admin.ConnectorTable{
		Table: t.Name.String(),
		Topic: t.Topic,
		State: string(t.Phase),
		Rows:  t.rows,
	}
	if c := t.Copy; c != nil {
		status.Rows = c.Rows
		status.RowsEstimate = max(c.rowsEstimate, c.Rows)
		status.SecondsLeft = int64(c.timeLeft.Seconds())
	}
	var problems, warnings []string
	for _, f := range s.findingsOf(t) {
		if text := f.Problem + "; " + f.Fix(); f.IsWarning {
			warnings = append(warnings, text)
		} else {
			problems = append(problems, text)
		}
	}
	if t.CopyCause != "" && t.needsCopy() {
		warnings = append(warnings, "the table is copied again, because "+t.CopyCause)
	}
	if t.Copy != nil && t.Copy.writers.pids != nil {
		warnings = append(warnings, t.Copy.writers.Error())
	}
	status.Error = strings.Join(problems, " Also, ")
	status.Warning = strings.Join(warnings, "; also, ")
	if t.copyError != nil && t.current != nil {
		status.Error = cmp.Or(status.Error, describeError(t.copyError))
	}
	switch {
	case status.Error != "" || t.current == nil:
		status.State = "waiting"
	case !t.isUsable():
		status.State = "skipped"
	case t.isOutdated():
		status.State = admin.TableOutdated
	}
	return status
}
