package source

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector/postgres"
)

// A table is copied in ranges of pages, while its changes keep streaming. The method is that of DBLog
// (Andreakis and Papapanagiotou, 2020), with WAL positions in the place of its table of watermarks:
//
//  1. The table is published. The copy begins when the stream has reached the end of the WAL of that
//     moment. From then on, the stream writes the table's changes and remembers their keys.
//  2. A reader waits for the transactions that are writing to the table. Its queries therefore see
//     each change that was not published, or whose key is not remembered.
//  3. The reader reads a range, and then the end of the WAL.
//  4. When the stream has reached that position, it has written each change that the range has seen.
//     It then writes the rows whose keys it does not remember, and commits the end of the range.
//  5. If the topic had records before, a reader finds the keys that have had none since step 1, and the
//     stream deletes them.
//
// So each copied row is current at its place in the stream. Whenever the keys are forgotten, as at a
// restart, the copy continues with step 2.
//
// An update can move a row to a page that the copy has passed, but the stream writes that row. Only a
// rewrite, such as VACUUM FULL, moves rows without a change. It gives the table another file, which each
// range checks under its lock, and the copy then begins again.

// changedKeyBytesMax limits the memory of the remembered keys of all tables.
const changedKeyBytesMax = 32 << 20

// A tableCopy is the progress of a copy that has begun. The exported fields are stored.
type tableCopy struct {
	Starts   []int64      `json:"starts"` // the end offsets of the topic when the copy began
	Position scanPosition `json:"position,omitzero"`
	Rows     int64        `json:"rows"` // read so far
	// IsRead says that only the tombstones remain.
	IsRead bool `json:"isRead,omitempty"`

	changedKeys  keySet           // as in the records
	writers      openWritersError // zero unless the copy waits at step 2
	rowsEstimate int64            // of the whole table
	timeLeft     time.Duration
	tombstones   int64
}

func (c *tableCopy) hasOlderRecords() bool { return slices.Max(c.Starts) > 0 }

// prepareCopies publishes the tables that await a copy, and notes where in the stream it can begin.
func (s *stream) prepareCopies(ctx context.Context) error {
	tables := s.tablesWhere(func(t *table) bool { return t.isReadyToCopy() && t.awaitsCopy() && t.copyAfter == 0 })
	var published []*table
	for _, t := range tables {
		switch err := s.publish(ctx, t); {
		case postgres.SQLState(err) != "":
			s.postponeCopy(t, err)
		case errors.Is(err, errAltered):
			s.isComparisonDue = true
		case err != nil:
			return err
		default:
			published = append(published, t)
		}
	}
	if len(published) == 0 {
		return nil
	}
	end, err := readEndOfWAL(ctx, s.db)
	for _, t := range published {
		t.copyAfter = end
	}
	return err
}

// endOfWALQuery returns a position that follows the commit of each visible transaction, and that the
// stream will soon reach. The server sends only flushed WAL. If some is not, the query takes a
// transaction ID, whose commit has it flushed. So it must be a transaction of its own.
const endOfWALQuery = `SELECT lsn::text, CASE WHEN lsn > pg_current_wal_flush_lsn() THEN pg_current_xact_id() END
	FROM pg_current_wal_insert_lsn() lsn`

func readEndOfWAL(ctx context.Context, db *pgx.Conn) (end pglogrepl.LSN, err error) {
	if err := db.QueryRow(ctx, endOfWALQuery).Scan(&end, nil); err != nil {
		return 0, fmt.Errorf("read the end of the WAL: %w", err)
	}
	return end, nil
}

// hasReached reports whether all transactions that commit before lsn are written.
func (s *stream) hasReached(lsn pglogrepl.LSN) bool {
	if s.progress.received < lsn {
		s.replication.requestProgress()
	}
	return s.progress.received >= lsn
}

// beginCopies begins the prepared copies whose position the stream has reached.
func (s *stream) beginCopies(ctx context.Context) error {
	tables := s.tablesWhere(func(t *table) bool { return t.copyAfter != 0 && s.hasReached(t.copyAfter) })
	if len(tables) == 0 {
		return nil
	}
	if err := s.commitAndConfirm(ctx); err != nil { // all earlier records must precede the starts
		return err
	}
	for _, t := range tables {
		t.copyAfter = 0
	}
	tables = slices.DeleteFunc(tables, func(t *table) bool { return !t.isUsable() })
	if err := s.openTopics(ctx, tables...); err != nil {
		return err
	}
	topics, err := s.describeOwnTopics(ctx, tables...)
	if err != nil {
		return err
	}
	for _, t := range tables {
		switch err := s.beginCopy(ctx, t, topics[t.Topic]); {
		case errors.Is(err, errSchemaRejected):
			s.postponeCopy(t, err)
		case err != nil:
			return fmt.Errorf("begin to copy %s: %w", t.Name, err)
		}
	}
	if err := s.writer.loadTopics(tables); err != nil {
		return err
	}
	for _, r := range s.relations {
		r.target = nil // it depends on the definition and the phase of its table
	}
	s.stopReadingRows() // a smaller table may be next
	return nil
}

func (s *stream) beginCopy(ctx context.Context, t *table, topic *topicInfo) error {
	d := t.current
	e, err := s.newEncoder(ctx, t, d.writtenColumns(), namesOf(d.keyColumns()))
	if err != nil {
		return err
	}
	if !t.wasFollowed() {
		t.Phase = phaseCopying
	}
	t.Encoding = s.Encoding
	t.KeyForm, t.KeySchemaID = e.keyForm, e.keySchemaID
	if !t.SkipsCopy { // only a copy corrects the older records
		t.Warning, t.loggedWarning = "", ""
		t.KeepsRemovedRows = false
	}
	switch {
	case !t.IsCopyRequested:
		s.noteConversions(t, d)
	case !t.SkipsCopy:
		t.Conversions = nil
	}
	t.IsCopyRequested = false
	t.isMigrating = false
	t.copyError = nil
	if t.SkipsCopy {
		t.SkipsCopy = false
		t.Phase = phaseStreaming
		s.warn(t, causeSkippedCopy)
	} else {
		t.Copy = &tableCopy{Starts: slices.Clone(topic.ends[:len(t.output.ends)])}
		t.Layout.CopyStarts, t.Layout.TopicID = t.Copy.Starts, t.TopicID
	}
	return s.setDefinition(ctx, t, d)
}

// finishCopy commits the end of a copy.
func (s *stream) finishCopy(ctx context.Context, t *table) error {
	done := t.Copy
	t.Copy = nil
	t.CopyCause = ""
	t.Phase = phaseStreaming
	t.HasOldKeyForms = false
	t.copyError = nil
	t.hasUnsavedState = true
	if err := s.commitAndConfirm(ctx); err != nil {
		return err
	}
	s.Runner.Log.Info("copied the table", "table", t.Name.String(), "rows", done.Rows, "tombstones", done.tombstones)
	return nil
}

// rememberKey keeps the copy of a table from writing a row that the stream has written or deleted.
func (s *stream) rememberKey(to *target, r row) {
	c := to.table.Copy
	if c == nil || c.IsRead {
		return
	}
	s.key = to.encoder.appendKey(s.key[:0], r)
	if _, isKnown := c.changedKeys[string(s.key)]; isKnown {
		return
	}
	if c.changedKeys == nil {
		c.changedKeys = keySet{}
	}
	c.changedKeys[string(s.key)] = struct{}{}
	s.changedKeyBytes += len(s.key) + mapEntryBytes
	if s.changedKeyBytes > changedKeyBytesMax {
		s.forgetKeys()
	}
}

// forgetKeys frees the remembered keys. Their rows may then be copied after their change, which is
// needless but right.
func (s *stream) forgetKeys() {
	s.stopReadingRows()
	s.changedKeyBytes = 0
	for _, t := range s.tables {
		if t.Copy != nil {
			t.Copy.changedKeys = nil
			t.Copy.writers = openWritersError{}
		}
	}
}

// postponeCopy reports why a table cannot be copied now. The stream and the other copies go on.
func (s *session) postponeCopy(t *table, err error) {
	if t.copyError == nil || t.copyError.Error() != err.Error() {
		s.Runner.Log.Error("cannot copy the table yet", "table", t.Name.String(), "cause", describeError(err))
	}
	t.copyError = err
	t.copyNotBefore = time.Now().Add(s.VerifyInterval)
	s.report()
}

// describeError returns the message of an error, and its remedy if it has one.
func describeError(err error) string {
	if hinted, ok := errors.AsType[*admin.Error](err); ok && hinted.Hint != "" {
		return err.Error() + "; " + hinted.Hint
	}
	return err.Error()
}
