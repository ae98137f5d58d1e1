package source

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/postgres"
)

const (
	// copyCommitInterval is also how often the progress of a copy is updated.
	copyCommitInterval = time.Second
	copyLogInterval    = 5 * time.Second
	// liveKeyBytesMax limits the memory for the keys that emptyTopic collects at a time.
	liveKeyBytesMax = 16 << 20
)

// copyTables writes the rows of all new or resynced tables to their topics, from one snapshot. The
// source's permanent replication slot is older than the snapshot, so it has all later changes.
func (s *session) copyTables(ctx context.Context) error {
	tables := s.tablesIn(phaseCopying)
	if len(tables) == 0 {
		return nil
	}
	for _, t := range tables {
		if err := s.checkKeys(ctx, t); err != nil {
			return err
		}
	}
	earlier := map[*table]*definition{}
	for _, t := range tables {
		// The source stops a table if a streamed change may be older than the last alteration of an
		// enum or a composite type that it uses. The snapshot waits for the open transactions, so
		// no streamed change is older than the alterations so far.
		t.Definition.forgetTypeChanges()
		earlier[t] = t.Definition
		if err := s.emptyTopic(ctx, t, origin{lsn: s.position.LSN, time: time.Now()}, s.commit); err != nil {
			return err
		}
	}
	if err := s.commit(ctx); err != nil {
		return err
	}
	snapshot, err := s.beginSnapshot(ctx)
	if err != nil {
		return err
	}
	// The definitions must be those of the snapshot, so that every later change of them is noticed.
	if err := s.checkTablesToCopy(ctx); err != nil { // it replaces each t.Definition
		return err
	}
	if err := s.findings.Err(); err != nil { // the problems that checkTablesToCopy has found
		return err
	}
	for _, t := range tables {
		// Only the alterations since the earlier definition can still stop the table.
		t.Definition.inheritTypeChanges(earlier[t])
		if err := s.copyTable(ctx, t, snapshot); err != nil {
			return fmt.Errorf("copy %s: %w", t.Name, err)
		}
	}
	_, err = s.db.Exec(ctx, "COMMIT")
	return err
}

// beginSnapshot begins a transaction on s.db, and returns a position in the WAL (an LSN). The
// transaction sees exactly the transactions that commit before that position.
func (s *session) beginSnapshot(ctx context.Context) (pglogrepl.LSN, error) {
	conn, err := s.Runner.Database.ConnectReplication(ctx)
	if err != nil {
		return 0, err
	}
	defer postgres.Close(conn) // that drops the slot, and the imported snapshot stays valid
	s.Runner.Log.Info("taking a snapshot, which waits for open transactions")
	slot, err := pglogrepl.CreateReplicationSlot(ctx, conn, fmt.Sprintf("%s_copy%d", s.slot(), conn.PID()), "pgoutput",
		pglogrepl.CreateReplicationSlotOptions{
			Temporary:      true,
			Mode:           pglogrepl.LogicalReplication,
			SnapshotAction: "EXPORT_SNAPSHOT",
		})
	if err != nil {
		return 0, fmt.Errorf("create a temporary replication slot: %w", err)
	}
	const begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET TRANSACTION SNAPSHOT '%s'"
	if _, err := s.db.Exec(ctx, fmt.Sprintf(begin, slot.SnapshotName)); err != nil {
		return 0, fmt.Errorf("import the snapshot: %w", err)
	}
	return pglogrepl.ParseLSN(slot.ConsistentPoint)
}

// from returns the FROM clause for a table's rows. Tables that inherit from it are not published.
func (d *definition) from(name TableName) string {
	if d.Kind == kindPartitioned {
		return "FROM " + name.quoted()
	}
	return "FROM ONLY " + name.quoted()
}

func (s *session) copyTable(ctx context.Context, t *table, snapshot pglogrepl.LSN) error {
	d := t.Definition
	if d.Membership.Version == "" { // it has no entry in the publication
		return fmt.Errorf("the table has left the publication %s", s.publicationName())
	}
	e, err := s.newEncoder(ctx, t, s.server.database.Name, d.Columns)
	if err != nil {
		return err
	}
	// The table or the registry may have changed while the snapshot or other tables were awaited.
	if err := s.checkKeys(ctx, t); err != nil {
		return err
	}
	// The types are committed with the first rows. If the copy is interrupted, the next one must
	// know whether its keys still have the same bytes, and so go to the same partitions.
	t.KeyTypes = d.describeKeyTypes(s.Encoding)
	t.hasUnsavedState = true
	var names []string
	for _, c := range d.Columns {
		names = append(names, pgx.Identifier{c.Name}.Sanitize())
	}
	// Restart the table's count, so that its progress omits the tombstones of emptyTopic.
	s.reportedRows -= t.rows
	t.rows = 0
	log := s.Runner.Log.With("table", t.Name.String(), "rows_estimate", d.estimateRows())
	log.Info("copying the table")
	logged := time.Now()

	// The rows arrive in their text form, as in the stream. After an error, closing the connection ends them.
	query := fmt.Sprintf("SELECT %s %s", strings.Join(names, ", "), d.from(t.Name))
	rows := s.db.PgConn().ExecParams(ctx, query,
		nil /* values */, nil /* their types */, nil /* their formats */, nil /* result formats: text */)
	c := change{op: opRead, origin: origin{lsn: snapshot, time: time.Now()}}
	for rows.NextRow() {
		c.after = rows.Values()
		if err := s.writer.writeChange(ctx, t, e, &c, c.after, false /* isTombstone */); err != nil {
			return err
		}
		const rowsPerClockReading = 256
		isDue := t.rows%rowsPerClockReading == 0 && s.writer.isOlderThan(copyCommitInterval)
		if !isDue && !s.writer.isFull() {
			continue
		}
		if err := s.commit(ctx); err != nil {
			return err
		}
		if time.Since(logged) >= copyLogInterval {
			logged = time.Now()
			log.Info("copying the table", "rows", t.rows)
		}
	}
	if _, err := rows.Close(); err != nil {
		return err
	}
	if err := s.checkNotRewritten(ctx, d); err != nil {
		return err
	}
	t.Phase = phaseStreaming
	t.SnapshotLSN = snapshot
	t.Encoding = s.Encoding
	t.KeySchemaID = e.keySchemaID
	t.hasUnsavedState = true
	if err := s.commit(ctx); err != nil {
		return err
	}
	log.Info("copied the table", "rows", t.rows)
	return nil
}

// checkNotRewritten returns an error if the table or one of its partitions got a new data file
// after the snapshot, as with TRUNCATE or ALTER TABLE. The snapshot sees no rows in that file. The
// source then restarts and copies the table again.
func (s *session) checkNotRewritten(ctx context.Context, d *definition) error {
	for _, p := range d.Parts {
		if p.Kind != kindTable {
			continue
		}
		// Unlike a query of pg_class, the function ignores the snapshot.
		const query = "SELECT coalesce(pg_relation_filenode($1::oid), 0)"
		var file uint32
		if err := s.db.QueryRow(ctx, query, p.OID).Scan(&file); err != nil {
			return fmt.Errorf("read the file of %s: %w", p.Name, err)
		}
		if file != p.File {
			return fmt.Errorf("%s was rewritten after the snapshot", p.Name)
		}
	}
	return nil
}

// emptyTopic writes a tombstone for each live key of a table's topic. Deleting the records instead would
// leave the rows in the consumers. All earlier records must be committed. If it is interrupted, it can
// be repeated. It calls commit when the Kafka transaction is large or old.
func (s *session) emptyTopic(ctx context.Context, t *table, from origin, commit func(context.Context) error) error {
	topic, err := s.describeOwnTopic(ctx, t)
	if err != nil {
		return err
	}
	for p := range topic.ends {
		// A large partition is read in pieces. A key that is live in one piece may be deleted in a
		// later one, but a second tombstone does no harm.
		for rest := topic.offsets(p); rest.Start < rest.End; {
			var keys map[string]struct{}
			if keys, rest.Start, err = s.readLiveKeys(ctx, t.topic, int32(p), rest); err != nil {
				return err
			}
			for key := range keys {
				if err := s.writer.writeTombstone(ctx, t, int32(p), key, from); err != nil {
					return err
				}
			}
			if !s.writer.isFull() && !s.writer.isOlderThan(copyCommitInterval) {
				continue
			}
			if err := commit(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// describeOwnTopic fails if the table's topic was replaced or has got more partitions.
func (s *session) describeOwnTopic(ctx context.Context, t *table) (*topicInfo, error) {
	topics, err := s.kafka.describe(ctx, t.topic)
	if err != nil {
		return nil, err
	}
	topic := topics[t.topic]
	if topic == nil || topic.id != t.TopicID || len(topic.ends) != len(t.StartsAtCopy) {
		return nil, fmt.Errorf("the topic %s has changed", t.topic)
	}
	return topic, nil
}

// readLiveKeys returns the keys whose last record in a range is not a tombstone, and the offset at
// which to continue. It stops early at the memory limit, or before the open Kafka transaction could
// time out.
func (s *session) readLiveKeys(
	ctx context.Context, topic string, partition int32, offsets admin.OffsetRange,
) (keys map[string]struct{}, next int64, err error) {
	const entryBytes = 64 // roughly what the map needs for a key, besides its bytes
	keys, next = map[string]struct{}{}, offsets.End
	bytes := 0
	err = s.kafka.admin.ReadCommittedRecords(ctx, topic, partition, offsets, func(r admin.Record) bool {
		before := len(keys)
		if r.Value == nil {
			delete(keys, string(r.Key))
		} else {
			keys[string(r.Key)] = struct{}{}
		}
		bytes += (len(keys) - before) * (len(r.Key) + entryBytes)
		if bytes >= liveKeyBytesMax || s.writer.isOlderThan(transactionAgeMax) {
			next = int64(r.Offset) + 1
			return false
		}
		return true
	})
	if err != nil {
		return nil, 0, fmt.Errorf("read the keys of the topic %s: %w", topic, err)
	}
	return keys, next, nil
}
