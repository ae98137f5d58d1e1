package sink

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/connector/postgres"
)

// The sink stores its positions in PostgreSQL, in the same transaction as the rows. A feed is one
// topic with its table. A copy is one process of the sink, of which only one should be active.

const (
	offsetsTable = "moldau_offsets"
	// offsetsColumns have defaults, so that an operator can insert a row.
	offsetsColumns = `sink text, topic text, partition integer, next_offset bigint NOT NULL,
  leader_epoch integer NOT NULL DEFAULT -1, topic_id text NOT NULL DEFAULT '',
  witness jsonb NOT NULL DEFAULT '{}', caught_up_at timestamptz NOT NULL DEFAULT now(),
  PRIMARY KEY (sink, topic, partition)`

	// caughtUpPrecision limits how often an idle sink writes to the database.
	caughtUpPrecision = time.Minute
)

// position is a row of moldau_offsets.
type position struct {
	next        int64
	leaderEpoch int32  // of the record before next, or -1
	topicID     string // empty in a row that an operator has inserted
	// caughtUp is a time such that all records committed before it have been applied. Initially it
	// is the time of the sink's first start.
	caughtUp time.Time
}

var errFenced = errors.New("another copy or an operator has changed the stored offsets")

func (s *session) ownTable(name string) string {
	return pgx.Identifier{s.options.Schema, name}.Sanitize()
}

// takeOver ends the database session of the previous copy, which may be frozen while it holds locks.
// It then creates the sink's own tables.
func (s *session) takeOver(ctx context.Context) error {
	if err := postgres.TakeLock(ctx, s.conn, s.ownTable(s.runner.Name)); err != nil {
		return err
	}
	for _, own := range s.ownTables() {
		// CREATE TABLE IF NOT EXISTS needs the right to create it even if it exists.
		exists, err := s.queryBool(ctx, "SELECT to_regclass($1) IS NOT NULL", own.name)
		if err == nil && !exists {
			_, err = s.conn.Exec(ctx, own.definition)
		}
		if err != nil {
			return fmt.Errorf("create %s: %w", own.name, err)
		}
	}
	return nil
}

func (s *session) queryBool(ctx context.Context, sql string, args ...any) (result bool, err error) {
	err = s.conn.QueryRow(ctx, sql, args...).Scan(&result)
	return result, err
}

// loadPositions reads the feed's positions and its witness. It leaves both empty if moldau_offsets
// does not exist.
func (s *session) loadPositions(ctx context.Context, f *feed) error {
	rows, _ := s.conn.Query(ctx, s.positionsQuery(), s.runner.Name, f.Topic) // scanPositions returns the error
	return f.scanPositions(rows)
}

func (s *session) positionsQuery() string {
	return `SELECT partition, next_offset, leader_epoch, topic_id, caught_up_at, witness FROM ` +
		s.ownTable(offsetsTable) + ` WHERE sink = $1 AND topic = $2`
}

func (f *feed) scanPositions(rows pgx.Rows) error {
	f.positions = map[int32]position{}
	f.witness = witness{}
	var partition int32
	var p position
	var encodedWitness []byte
	targets := []any{&partition, &p.next, &p.leaderEpoch, &p.topicID, &p.caughtUp, &encodedWitness}
	_, err := pgx.ForEachRow(rows, targets, func() error {
		f.positions[partition] = p
		if partition != witnessPartition { // only the row of partition 0 holds the witness
			return nil
		}
		return json.Unmarshal(encodedWitness, &f.witness)
	})
	const undefinedTable = "42P01"
	if err != nil && postgres.SQLState(err) != undefinedTable {
		return fmt.Errorf("read the offsets: %w", err)
	}
	return nil
}

// initializePositions stores the positions of a first start. It fails if another copy has done so.
func (s *session) initializePositions(ctx context.Context, f *feed) error {
	if len(f.positions) == 0 {
		if _, err := s.conn.Exec(ctx, s.insertPositions(f)); err != nil {
			return fmt.Errorf("store the first offsets: %w", err)
		}
	}
	return s.loadPositions(ctx, f)
}

// insertPositions returns the statement that starts all partitions without a position at their start,
// or at their entry in starts if that is higher.
func (s *session) insertPositions(f *feed, starts ...int64) string {
	var rows []string
	for _, partition := range slices.Sorted(maps.Keys(f.topicInfo.Partitions)) {
		start := f.topicInfo.Partitions[partition].Start
		if int(partition) < len(starts) {
			start = max(start, starts[partition])
		}
		if _, isStored := f.positions[partition]; !isStored {
			rows = append(rows, fmt.Sprintf("(%s, %s, %d, %d)", quote(s.runner.Name), quote(f.Topic), partition, start))
		}
	}
	return fmt.Sprintf("INSERT INTO %s (sink, topic, partition, next_offset) VALUES %s;",
		s.ownTable(offsetsTable), strings.Join(rows, ", "))
}

func quote(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }

// reloadPositions reads the positions again, and fails if somebody else has changed the offsets.
func (s *session) reloadPositions(ctx context.Context, f *feed) error {
	rows, _ := s.conn.Query(ctx, s.positionsQuery(), s.runner.Name, f.Topic) // rescanPositions returns the error
	return f.rescanPositions(rows)
}

// queueReloadPositions is like reloadPositions, as a part of a batch.
func (s *session) queueReloadPositions(statements *pgx.Batch, f *feed) {
	statements.Queue(s.positionsQuery(), s.runner.Name, f.Topic).Query(f.rescanPositions)
}

func (f *feed) rescanPositions(rows pgx.Rows) error {
	known := f.positions
	if err := f.scanPositions(rows); err != nil {
		return err
	}
	if !maps.EqualFunc(known, f.positions, func(a, b position) bool { return a.next == b.next }) {
		return errFenced
	}
	return nil
}

// queueAdvancePositions stores the offsets that follow the records, if nobody else has changed them.
// The transaction must have reloaded the positions. It updates f before the transaction commits. That
// is safe, because f is restored if the transaction fails.
func (s *session) queueAdvancePositions(statements *pgx.Batch, f *feed, records []*kgo.Record) {
	stored := maps.Clone(f.positions)
	for _, r := range records {
		p := f.positions[r.Partition]
		p.next, p.leaderEpoch = r.Offset+1, r.LeaderEpoch
		f.positions[r.Partition] = p
	}
	f.noteProgress()

	update := `UPDATE ` + s.ownTable(offsetsTable) + `
		SET next_offset = $5, leader_epoch = $6, topic_id = $7, caught_up_at = $8
		WHERE sink = $1 AND topic = $2 AND partition = $3 AND next_offset = $4`
	for partition, p := range f.positions {
		if p != stored[partition] {
			queued := statements.Queue(update, s.runner.Name, f.Topic, partition, stored[partition].next,
				p.next, p.leaderEpoch, p.topicID, p.caughtUp)
			queued.Exec(expectOneRow)
		}
	}
}

func expectOneRow(tag pgconn.CommandTag) error {
	if tag.RowsAffected() != 1 {
		return errFenced
	}
	return nil
}

// noteProgress updates topicID and caughtUp in the positions. f.catchUpTarget holds last stable
// offsets that were listed earlier. Once all positions have reached them, the sink is caught up as
// of that listing, and the latest listing becomes the next target.
func (f *feed) noteProgress() {
	precision := f.withinTombstoneLifetime(caughtUpPrecision)
	isCaughtUp := true
	for partition, p := range f.positions {
		isCaughtUp = isCaughtUp && p.next >= f.catchUpTarget.Partitions[partition].Stable
	}
	for partition, p := range f.positions {
		p.topicID = f.topicInfo.ID.String()
		if isCaughtUp && f.catchUpTarget.Listed.Sub(p.caughtUp) > precision {
			p.caughtUp = f.catchUpTarget.Listed
		}
		f.positions[partition] = p
	}
	if isCaughtUp {
		f.catchUpTarget = f.topicInfo
	}
}

// withinTombstoneLifetime shortens a delay of caughtUp. That must stay well within delete.retention.ms,
// or an idle sink would count as overdue.
func (f *feed) withinTombstoneLifetime(delay time.Duration) time.Duration {
	if lifetime := f.topicInfo.TombstoneLifetime; lifetime > 0 {
		return min(delay, lifetime/10)
	}
	return delay
}
