package source

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/postgres"
)

const (
	commitInterval = 100 * time.Millisecond
	// copyPollInterval is how often the stream looks for the next piece of a copy.
	copyPollInterval = 5 * time.Millisecond
	// idleCommitInterval is how often the position advances without changes, so that WAL is released.
	idleCommitInterval = 10 * time.Second
)

// A stream writes the changes of the slot to the topics.
type stream struct {
	*session
	progress    progress
	replication *replication
	relations   map[uint32]*streamedRelation // by OID
	visible     visibility
	ahead       lookahead
	horizon     horizon // the last one that ahead was to reach

	reader          *reader    // nil unless one runs
	lastScan        *tableScan // it belongs to the reader while that reads rows
	changedKeyBytes int        // see changedKeyBytesMax

	change   change // with the origin of the current transaction
	old, new row    // buffers
	key      []byte // likewise

	isSettleDue     bool // at the end of the current database transaction
	isComparisonDue bool // likewise
	isAnnounced     bool // the log says that the copies at the start are done
	isSplit         bool // the current database transaction is in several Kafka transactions
	lastCommit      time.Time
	lastCompared    time.Time
	deadline        time.Time     // of receiveFor
	silence         time.Duration // spent waiting since the last message
}

// follow streams until an error.
func (s *session) follow(ctx context.Context) error {
	r, err := s.startReplication(ctx)
	if err != nil {
		return err
	}
	defer r.close()
	// Nobody else can move or replace the slot now.
	slot, err := s.readSlot(ctx)
	if err != nil {
		return err
	}
	if problem := slot.gapProblem(s.position.LSN); problem != "" {
		// This error is not permanent, because another process of the source may have taken over
		// and advanced the slot. The restart reads the stored position again, and stops if the gap
		// remains.
		return fmt.Errorf("the replication slot %s %s", s.slot(), problem)
	}
	st := &stream{
		session:     s,
		progress:    progress{position: &s.position, received: slot.confirmed},
		replication: r,
		relations:   map[uint32]*streamedRelation{},
		lastCommit:  time.Now(),
	}
	defer func() {
		st.stopReader()
		st.lastScan.close()
	}()
	err = st.run(ctx)
	if _, hasRemedy := errors.AsType[*admin.Error](err); hasRemedy {
		s.blockedAt = st.change.lsn
	}
	const undefinedObject = "42704"
	switch {
	case errors.Is(err, errDatabaseLostChanges):
		return s.handleGap(err)
	case postgres.SQLState(err) == undefinedObject:
		return s.handleGap(fmt.Errorf("the publication %s was dropped: %w", s.publicationName(), err))
	}
	return err
}

// handleGap ends the source, or starts over if a resync of all tables is still to be done.
func (s *session) handleGap(cause error) error {
	if s.stored.hasResyncOfAll() && len(s.tablesWhere((*table).needsCopy)) == len(s.tables) {
		s.mustStartOver = true
		return errStateChanged
	}
	return connector.Stopf(s.resyncAllHint(), "%v", cause)
}

func (s *stream) run(ctx context.Context) error {
	if err := s.compare(ctx); err != nil {
		return err
	}
	for ctx.Err() == nil {
		interval := commitInterval
		if s.isCopying() {
			interval = copyPollInterval
		}
		if err := s.receiveFor(ctx, interval); err != nil {
			return err
		}
		if err := s.tick(ctx); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (s *stream) isCopying() bool { return slices.ContainsFunc(s.tables, (*table).isReadyToCopy) }

// receiveFor handles the messages that arrive within an interval.
func (s *stream) receiveFor(ctx context.Context, interval time.Duration) error {
	s.deadline = time.Now().Add(interval)
	if err := s.replication.setDeadline(s.deadline); err != nil {
		return err
	}
	s.silence += interval
	for {
		if len(s.ahead.messages) > 0 && time.Now().After(s.deadline) {
			return nil
		}
		message := s.ahead.pop()
		var err error
		if message == nil {
			message, err = s.replication.receive()
		}
		if err != nil {
			return fmt.Errorf("read the replication slot %s: %w", s.slot(), err)
		}
		if message == nil {
			return s.checkSilence(ctx)
		}
		s.silence = 0
		if err := s.handle(ctx, message); err != nil {
			return err
		}
	}
}

// checkSilence fails if the server does not answer the heartbeats, and is not busy with a large
// transaction of other tables either.
func (s *stream) checkSilence(ctx context.Context) error {
	if s.silence < postgres.SilenceMax {
		return nil
	}
	s.silence = 0
	if !s.Runner.Database.IsServing(ctx, s.replication.conn.PID()) {
		return postgres.ErrSilent
	}
	return nil
}

// tick runs at least once in each commitInterval.
func (s *stream) tick(ctx context.Context) error {
	s.isSettleDue = true
	switch {
	case !s.progress.isInTransaction:
		return s.settle(ctx)
	case s.writer.isOlderThan(transactionAgeMax):
		return s.split(ctx)
	}
	return nil
}

// settle commits, copies and compares if that is due. It runs between database transactions.
func (s *stream) settle(ctx context.Context) error {
	s.isSettleDue = false
	isCopying := s.isCopying()
	if isCopying || s.reader != nil {
		if err := s.advanceCopies(ctx); err != nil {
			return err
		}
	}
	s.closeIdleScan()
	haveCopiesEnded := isCopying && !s.isCopying()
	isComparisonDue := s.isComparisonDue || haveCopiesEnded || time.Since(s.lastCompared) >= s.VerifyInterval
	// The short intervals of a copy must not multiply the commits.
	canWait := isCopying && !isComparisonDue && time.Since(s.lastCommit) < commitInterval && !s.writer.isFilling()
	isIdleCommitDue := s.position != s.committed && time.Since(s.lastCommit) >= idleCommitInterval
	if !canWait && (s.writer.isInTransaction() || isIdleCommitDue || s.hasUnsavedTableState()) {
		if err := s.commitAndConfirm(ctx); err != nil {
			return err
		}
	}
	s.confirm()
	s.reportIfDue()
	if isComparisonDue {
		return s.compare(ctx)
	}
	return nil
}

// compare looks for changes of the tables and topics that replication does not send, and prepares the
// copies that they need. No Kafka transaction may be open.
func (s *stream) compare(ctx context.Context) error {
	if err := s.compareTopics(ctx); err != nil {
		return err
	}
	if err := s.compareCatalog(ctx); err != nil {
		return err
	}
	s.lastCompared, s.isComparisonDue = time.Now(), false
	s.visible, s.horizon = visibility{}, horizon{} // before the transaction IDs wrap around
	if err := s.prepareCopies(ctx); err != nil {
		return err
	}
	s.report()
	isDelayed := func(t *table) bool { return t.isMigrating && t.isUsable() && t.copyError == nil }
	if !s.isAnnounced && !s.isCopying() && !slices.ContainsFunc(s.tables, isDelayed) {
		s.isAnnounced = true
		s.Runner.Log.Info("streaming changes", "position", s.position.LSN.String())
	}
	return nil
}

// hasUnsavedTableState reports whether the state of a table must be written to the position topic,
// as after a comparison that has found a new definition.
func (s *stream) hasUnsavedTableState() bool {
	return slices.ContainsFunc(s.tables, func(t *table) bool { return t.hasUnsavedState })
}

// split commits within a database transaction.
func (s *stream) split(ctx context.Context) error {
	if !s.isSplit {
		s.splitTransactions.Add(1)
	}
	s.isSplit = true
	return s.commitAndConfirm(ctx)
}

func (s *stream) commitAndConfirm(ctx context.Context) error {
	hasChanges := s.position.Last != s.committed.Last || s.position.Changes != s.committed.Changes
	if err := s.commit(ctx); err != nil {
		return err
	}
	s.lastCommit = time.Now()
	s.commitDelay.Store(0)
	if hasChanges {
		databaseCommit := time.UnixMicro(s.position.Last.Micros) // of the last written change
		delay := max(s.lastCommit.Sub(databaseCommit), 0)
		s.commitDelay.Store(int64(delay)) // for a metric
	}
	s.confirm()
	return nil
}

func (s *stream) confirm() {
	// After a restart, the slot first repeats transactions below the committed position. They are
	// confirmed only once they have arrived, because they prove that the database still has the
	// same history.
	if lsn := min(s.committed.LSN, s.progress.received); uint64(lsn) > s.replication.confirmed.Load() {
		s.replication.confirm(lsn)
	}
}

func (s *stream) handle(ctx context.Context, message []byte) error {
	m := &cursor{rest: message}
	switch kind := m.messageKind(); kind {
	case pglogrepl.PrimaryKeepaliveMessageByteID:
		return s.handleKeepalive(m)
	case 'B':
		return s.handleBegin(ctx, m)
	case 'C':
		return s.handleCommit(ctx, m)
	case 'R':
		return s.handleRelation(m)
	case 'I', 'U', 'D', 'T':
		isNew, err := s.progress.next()
		if err == nil && isNew {
			err = s.handleChange(ctx, kind, m)
		}
		return err
	}
	return m.err() // types and origins do not matter
}

func (s *stream) handleKeepalive(m *cursor) error {
	sent := m.lsn()
	m.time()
	if wantsReply := m.byte() != 0; wantsReply {
		// A server that shuts down waits until all that it has sent is confirmed, which needs a
		// commit. The zero time makes that due without waiting for idleCommitInterval.
		s.lastCommit = time.Time{}
	}
	if err := m.err(); err != nil {
		return err
	}
	return s.progress.reach(sent)
}

func (s *stream) handleBegin(ctx context.Context, m *cursor) error {
	s.change.origin = origin{lsn: m.lsn(), time: m.time(), xid: m.uint32()}
	if s.change.lsn == s.blockedAt && s.writer.isInTransaction() {
		// This transaction may fail again, which must not hold back the earlier ones.
		if err := s.commitAndConfirm(ctx); err != nil {
			return err
		}
	}
	s.progress.begin(commit{LSN: s.change.lsn, Micros: s.change.time.UnixMicro()})
	s.isSplit = false
	if now := time.Now(); s.change.time.After(now) {
		s.change.time = now // brokers reject timestamps that are far ahead
	}
	return m.err()
}

func (s *stream) handleCommit(ctx context.Context, m *cursor) error {
	m.byte() // the flags
	m.lsn()  // as in Begin
	end := m.lsn()
	if err := m.err(); err != nil {
		return err
	}
	if err := s.progress.end(end); err != nil {
		return err
	}
	// Committing early leaves room for the next database transaction to stay whole.
	if s.isSettleDue || s.writer.isFilling() {
		return s.settle(ctx)
	}
	return nil
}
