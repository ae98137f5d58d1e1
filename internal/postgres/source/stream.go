package source

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/moldau/moldau/internal/postgres"
)

const (
	commitInterval = 100 * time.Millisecond
	// idleCommitInterval is how often the position advances without changes, so that WAL is released.
	idleCommitInterval = 10 * time.Second
)

// A stream writes the changes of the slot to the topics.
type stream struct {
	*session
	progress    progress
	replication *replication
	relations   map[uint32]*tableRelation // by OID; only those of listed tables
	// partitionRelation is the last Relation message since the previous change, or nil. If the next
	// change belongs to a partitioned table, it is that of the partition.
	partitionRelation *relation
	// newPartitions has the OIDs of the partitions that the current transaction has created and filled.
	newPartitions []uint32

	change   change // with the origin of the current transaction
	old, new row    // buffers

	isCommitDue  bool // at the end of the current database transaction
	isSplit      bool // the current database transaction is in several Kafka transactions
	lastCommit   time.Time
	lastVerified time.Time
}

// follow streams until an error.
func (s *session) follow(ctx context.Context) error {
	if err := s.verifyTablesAndTopics(ctx); err != nil {
		return err
	}
	if err := s.commit(ctx); err != nil {
		return err
	}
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
	s.Runner.Log.Info("streaming changes", "position", s.position.LSN.String())
	st := &stream{
		session:      s,
		progress:     progress{position: &s.position, received: slot.confirmed},
		replication:  r,
		relations:    map[uint32]*tableRelation{},
		lastCommit:   time.Now(),
		lastVerified: time.Now(),
	}
	err = st.run(ctx)
	const undefinedObject = "42704"
	switch {
	case errors.Is(err, errDatabaseLostChanges):
		return postgres.Stopf(s.resyncAllHint(), "%v", err)
	case postgres.SQLState(err) == undefinedObject:
		return postgres.Stopf(s.resyncAllHint(), "the publication %s was dropped: %v", s.publicationName(), err)
	}
	return err
}

func (s *stream) run(ctx context.Context) error {
	for ctx.Err() == nil {
		if err := s.replication.setDeadline(time.Now().Add(commitInterval)); err != nil {
			return err
		}
		for {
			message, err := s.replication.receive()
			if err != nil {
				return fmt.Errorf("read the replication slot %s: %w", s.slot(), err)
			}
			if message == nil {
				break
			}
			if err := s.handle(ctx, &cursor{rest: message}); err != nil {
				return err
			}
		}
		if err := s.tick(ctx); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// tick runs after each commitInterval.
func (s *stream) tick(ctx context.Context) error {
	s.isCommitDue = true
	switch {
	case !s.progress.isInTransaction:
		return s.settle(ctx)
	case s.writer.isOlderThan(transactionAgeMax):
		return s.split(ctx)
	}
	return nil
}

// settle commits and verifies if that is due. It runs between database transactions.
func (s *stream) settle(ctx context.Context) error {
	s.isCommitDue = false
	isIdleCommitDue := s.position != s.committed && time.Since(s.lastCommit) >= idleCommitInterval
	if s.writer.isInTransaction() || isIdleCommitDue || s.hasUnsavedTableState() {
		if err := s.commitAndConfirm(ctx); err != nil {
			return err
		}
	}
	s.confirm()
	if time.Since(s.lastVerified) < s.VerifyInterval {
		return nil
	}
	err := s.verifyTablesAndTopics(ctx)
	s.lastVerified = time.Now()
	return err
}

// hasUnsavedTableState reports whether the state of a table must be written to the position topic,
// as after a verification that has stopped it or found a new definition.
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
	hasChanges := s.writer.isInTransaction()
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

func (s *stream) handle(ctx context.Context, m *cursor) error {
	if m.byte() == pglogrepl.PrimaryKeepaliveMessageByteID {
		return s.handleKeepalive(m)
	}
	m.take(3 * 8) // two LSNs and a time, which say nothing about the order of changes
	switch kind := m.byte(); kind {
	case 'B':
		return s.handleBegin(m)
	case 'C':
		return s.handleCommit(ctx, m)
	case 'R':
		return s.handleRelation(m)
	case 'I', 'U', 'D', 'T':
		isNew, err := s.progress.next()
		if err == nil && isNew {
			err = s.handleChange(ctx, kind, m)
		}
		s.partitionRelation = nil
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

func (s *stream) handleBegin(m *cursor) error {
	s.change.origin = origin{lsn: m.lsn(), time: m.time(), xid: m.uint32()}
	s.progress.begin(commit{LSN: s.change.lsn, Micros: s.change.time.UnixMicro()})
	s.isSplit = false
	s.newPartitions = nil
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
	if s.isCommitDue || s.writer.transactionBytes >= transactionBytesMax/4 {
		return s.settle(ctx)
	}
	return nil
}
