package source

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/postgres"
)

// errStateChanged ends a session because somebody else has written to the position topic, as
// `moldau pg resync` does to request that tables be copied again.
var errStateChanged = errors.New("the position topic has changed")

// A session is one attempt to work, which ends at the first error. One goroutine uses it. It stores
// its position in PostgreSQL's WAL, and the state of each table, in the source's position topic.
type session struct {
	*inspection          // the connections, and what was found at the start
	writer      *writer  // the transactional producer
	stateOutput *output  // the position topic
	position    position // of what has been given to the writer
	committed   position // as of the last Kafka commit
	// reportedRows is the sum of the tables' rows at the last commit.
	reportedRows int64
	// nextTransaction is the 64-bit transaction ID that the database had reached when the
	// definition of a table was last read. It supplies the upper half of the stream's 32-bit IDs.
	nextTransaction int64
}

func (s *Source) runSession(ctx context.Context) error {
	for {
		if err := s.trySession(ctx); !errors.Is(err, errStateChanged) {
			return err
		}
		s.Runner.Log.Info("reading the position topic again, because it has changed")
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
	defer w.close()
	// Kafka's fencing does not cover changes to the replication slot and the publication. Taking
	// this lock closes the connection of an earlier process that holds it, so that process cannot
	// act on stale state.
	if err := postgres.TakeLock(ctx, in.db, s.slot()); err != nil {
		return err
	}
	if err := in.inspect(ctx); err != nil {
		return err
	}
	if err := in.findings.Err(); err != nil {
		return err
	}
	s.logWarnings(in.findings)
	se := &session{inspection: in, writer: w}
	if err := se.prepare(ctx); err != nil {
		return err
	}
	// Only prepare replaces the slot or alters the publication. The rest writes to Kafka, which
	// fences this process, and confirms only committed positions to the slot.
	if err := postgres.ReleaseLock(ctx, in.db, s.slot()); err != nil {
		return err
	}
	if err := se.copyTables(ctx); err != nil {
		return err
	}
	return se.follow(ctx)
}

// prepare creates the topics, the publication and the replication slot. It commits a position
// before it creates the slot, so a slot that exists without a stored position was not created by
// this source.
func (s *session) prepare(ctx context.Context) error {
	if err := s.openTopics(ctx); err != nil {
		return err
	}
	if !s.needsSlot() {
		s.position = *s.stored.position
	}
	s.position.Version = stateVersion
	s.position.Database = s.server.database
	s.position.Timeline = s.server.timeline

	for name, t := range s.stored.tables {
		if slices.Contains(s.tables, t) || t.Phase == phaseStopped {
			continue
		}
		s.stop(t, "it was left out of --tables, so its changes were skipped")
		if err := s.store(ctx, tableKeyPrefix+name, t); err != nil {
			return err
		}
	}
	// inspect has put the tables of these requests into phaseCopying. The commit below stores that
	// phase and deletes the requests atomically.
	for name := range s.stored.resyncs {
		isListed := slices.ContainsFunc(s.Tables, func(listed TableName) bool { return listed.String() == name })
		isForAllTables := name == ""
		if !isForAllTables && !isListed {
			s.Runner.Log.Warn("ignoring the resync of a table that is not in --tables", "table", name)
		}
		tombstone := &kgo.Record{Key: []byte(resyncKeyPrefix + name)}
		if err := s.writer.write(ctx, s.stateOutput, tombstone); err != nil {
			return err
		}
	}
	if err := s.commit(ctx); err != nil {
		return err
	}
	// The publication comes first, because a slot fails on changes that are older than its
	// publication.
	err := s.publish(ctx, s.tablesIn(phaseCopying))
	if err != nil || !s.needsSlot() {
		return err
	}
	if s.position.LSN, err = s.createSlot(ctx); err != nil {
		return err
	}
	return s.commit(ctx)
}

func (s *session) openTopics(ctx context.Context) (err error) {
	if s.stored.topic == nil {
		if s.stored.topic, err = s.kafka.ensurePositionTopic(ctx, s.Runner.Name); err != nil {
			return err
		}
		if !s.stored.topic.isEmpty() {
			return errStateChanged // the broker that was asked had not known the topic yet
		}
	}
	s.stateOutput = s.writer.open(s.stored.topic)
	for _, t := range s.tables {
		if t.Phase == phaseStopped {
			s.logStopped(t)
			continue
		}
		topic, err := s.kafka.ensure(ctx, t.topic, s.Partitions, requiredConfigs())
		if err != nil {
			return err
		}
		t.output = s.writer.open(topic)
		if t.Phase == phaseCopying {
			t.TopicID = topic.id
			t.StartsAtCopy = topic.starts
			t.VerifiedEnds = topic.ends
			t.hasUnsavedState = true
		} else if problem := t.topicProblem(topic); problem != "" {
			s.stop(t, problem)
		} else {
			// The records above VerifiedEnds may be from another producer. verifyRecords looks for
			// those only in a partition that is longer than output.ends, so lowering that makes it
			// read them.
			copy(t.output.ends, t.VerifiedEnds)
		}
	}
	return nil
}

// stop makes the source skip the changes of a table, until a resync.
func (s *session) stop(t *table, problem string) {
	t.Phase, t.Problem = phaseStopped, problem
	t.hasUnsavedState = true
	s.logStopped(t)
}

// logDoubt reports that a topic may no longer match its table, for a cause that is usually harmless.
func (s *session) logDoubt(t *table, doubt string) {
	s.Runner.Log.Warn("the topic may differ from the table", "table", t.Name.String(), "doubt", doubt,
		"remedy", "if that has happened, "+s.resyncHint(t.Name))
}

func (s *Source) logWarnings(warnings postgres.Findings) {
	for _, warning := range warnings {
		s.Runner.Log.Warn(warning.Problem, "remedy", warning.Remedy)
	}
}

func (s *session) logStopped(t *table) {
	s.Runner.Log.Error("the table is stopped", "table", t.Name.String(), "cause", t.Problem,
		"remedy", s.resyncHint(t.Name))
}

func (s *session) store(ctx context.Context, key string, value any) error {
	encoded, err := json.Marshal(value)
	if err != nil {
		return fmt.Errorf("encode the record %s: %w", key, err)
	}
	if size := len(key) + len(encoded) + batchOverheadBytes; size > int(s.stateOutput.batchBytesMax) {
		hint := fmt.Sprintf("run: moldau topic alter %s -c max.message.bytes=%d", s.stateOutput.topic, 2*size)
		return postgres.Stopf(hint, "the record %s needs %d bytes, which the position topic rejects", key, size)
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
		if err := s.store(ctx, tableKeyPrefix+t.Name.String(), t); err != nil {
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
	s.report()
	return nil
}

func (s *session) report() {
	state := admin.ConnectorRunning
	var tables []admin.ConnectorTable
	var rows int64
	for _, t := range s.tables {
		status := admin.ConnectorTable{Table: t.Name.String(), Topic: t.topic, State: string(t.Phase), Rows: t.rows}
		switch t.Phase {
		case phaseCopying:
			state = admin.ConnectorCopying
			status.RowsEstimate = t.Definition.estimateRows()
		case phaseStopped:
			status.Error = t.Problem + "; " + s.resyncHint(t.Name)
		}
		tables = append(tables, status)
		rows += t.rows
	}
	s.records.Add(rows - s.reportedRows)
	s.reportedRows = rows
	s.Runner.Report(func(status *admin.ConnectorStatus) {
		status.State = state
		status.Position = s.committed.LSN.String()
		status.Tables = tables
	})
}
