package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
)

// This file handles the messages of PostgreSQL's logical replication. Their kind is 'I' (insert),
// 'U' (update), 'D' (delete) or 'T' (truncate). A Relation message describes the columns of the
// changes that follow it. A partition here is one of a PostgreSQL table. A table's copy is the
// initial export of its rows, which includes all changes before table.SnapshotLSN.

// A tableRelation is the last Relation message of a listed table.
type tableRelation struct {
	relation
	table *table

	// These are set only when a change needs them, because a Relation message from before the
	// table's copy may not match its definition.
	encoder *encoder
	isKept  []bool // false for a generated column
	// stopChecker finds rows that used an enum or a composite type before it was altered. It
	// assumes that transactions commit in the order of their IDs.
	stopChecker typeChecker
	// doubtChecker assumes the worst order of commits, and causes only a warning. It passes all
	// transactions above lastDoubtful.
	doubtChecker typeChecker
	lastDoubtful int64
}

// setCheckers prepares the checks for rows with the first n columns of the table.
func (r *tableRelation) setCheckers(n int) {
	columns := r.table.Definition.Columns[:n]
	r.stopChecker = newTypeChecker(columns)
	r.doubtChecker, r.lastDoubtful = newDoubtChecker(columns)
}

// handleRelation handles a Relation message. The server sends one before a table's first change,
// and again after its catalog entries have changed. For a partitioned table, a second one follows
// for the partition.
func (s *stream) handleRelation(m *cursor) error {
	r, err := m.relation()
	if err != nil {
		return err
	}
	for _, t := range s.tablesIn(phaseStreaming) {
		if t.Definition.OID == r.oid {
			s.relations[r.oid] = &tableRelation{relation: r, table: t}
		}
	}
	// The message does not say whether it is a partition's. If the next change is in a partitioned
	// table, the last message before it is. stream.handle resets the field after each change.
	s.partitionRelation = &r
	return nil
}

// handleChange writes a change that the topics lack.
func (s *stream) handleChange(ctx context.Context, kind byte, m *cursor) (err error) {
	if s.writer.isFull() {
		// Commit the Kafka transaction in the middle of the database transaction.
		if err := s.split(ctx); err != nil {
			return err
		}
	}
	s.change.index = s.progress.changesReceived
	if kind == 'T' {
		err = s.truncate(ctx, m)
	} else {
		err = s.changeRow(ctx, kind, m)
	}
	// After an error, this position is never committed: the source aborts its transaction and
	// restarts.
	s.progress.written(s.progress.changesReceived)
	return err
}

// relationOf returns the relation for a change, or nil if the change is to be skipped.
func (s *stream) relationOf(ctx context.Context, oid uint32) (*tableRelation, error) {
	r := s.relations[oid]
	if r == nil || r.table.Phase != phaseStreaming || s.change.lsn < r.table.SnapshotLSN {
		return nil, nil
	}
	if r.encoder != nil {
		return r, nil
	}
	t := r.table
	// Replication can send a transaction before queries see it. The definition must include what
	// this one has altered.
	if err := s.awaitVisible(ctx, s.change.xid); err != nil {
		return nil, err
	}
	if err := s.verifyDefinition(ctx, t); err != nil {
		return nil, err
	}
	if t.Phase != phaseStreaming {
		return nil, nil
	}
	n, problem := r.match(t.Definition)
	if t.Definition.Kind == kindPartitioned && s.partitionRelation != nil {
		problem = cmp.Or(problem, s.partitionProblem(t.Definition, s.partitionRelation))
	}
	if problem == "" {
		r.setCheckers(n)
		var err error
		if r.encoder, err = s.newEncoder(ctx, t, s.server.database.Name, t.Definition.Columns[:n]); err != nil {
			return nil, err
		}
		if r.encoder.keySchemaID != t.KeySchemaID {
			problem = "the schema of its keys has another ID in the registry, so new records would not replace old ones"
		}
	}
	if problem != "" {
		s.stop(t, problem)
		return nil, nil
	}
	return r, nil
}

// partitionProblem says why the current change, which is in a partition, cannot be followed, or returns "".
func (s *stream) partitionProblem(d *definition, partition *relation) string {
	if d.part(partition.oid) == nil {
		return "a partition with rows was detached or dropped"
	}
	if d.wasFoundEmptyAfter(partition.oid, s.change.lsn) {
		return "a partition has lost its rows, perhaps while it was detached"
	}
	return partition.identityProblem()
}

func (r *relation) identityProblem() string {
	if identity := string(r.identity); identity != identityKey && identity != identityFull {
		return "its replica identity was changed, so a change of a key may not be sent"
	}
	return ""
}

// match sets isKept, and returns how many columns of d the relation has. d is newer, so it may have more.
func (r *tableRelation) match(d *definition) (n int, problem string) {
	if problem := r.identityProblem(); problem != "" {
		return 0, problem
	}
	r.isKept = make([]bool, len(r.columns))
	for i, c := range r.columns {
		if d.Generated[c.name] != "" {
			continue
		}
		if n == len(d.Columns) || d.Columns[n].Name != c.name || d.Columns[n].Type != c.typeOID {
			return 0, fmt.Sprintf("the column %s was dropped, renamed or changed", c.name)
		}
		r.isKept[i] = true
		n++
	}
	for _, index := range d.keyIndexes() {
		if index >= n {
			return 0, "the publication leaves out a column of its key"
		}
	}
	return n, ""
}

func (s *stream) changeRow(ctx context.Context, kind byte, m *cursor) error {
	r, err := s.relationOf(ctx, m.uint32())
	if r == nil {
		return err
	}
	isOldComplete, err := s.readRows(kind, m, r)
	if errors.Is(err, errValueOmitted) {
		s.stop(r.table, "an update has omitted a large value; it and all its partitions need REPLICA IDENTITY FULL")
		return nil
	}
	if err != nil {
		return err
	}
	if err := s.verifyRow(ctx, kind, r); err != nil {
		return err
	}
	if r.table.Phase != phaseStreaming {
		return nil
	}
	c := &s.change
	switch {
	case kind == 'I':
		return s.writeRow(ctx, r, opCreate, nil, c.after)
	case kind == 'D':
		return s.writeDeletion(ctx, r, c.before)
	case c.before != nil && !r.encoder.hasSameKey(c.before, c.after): // an update of the key
		after := c.after
		if err := s.writeDeletion(ctx, r, c.before); err != nil {
			return err
		}
		return s.writeRow(ctx, r, opCreate, nil, after)
	case isOldComplete:
		return s.writeRow(ctx, r, opUpdate, c.before, c.after)
	}
	return s.writeRow(ctx, r, opUpdate, nil, c.after)
}

// transaction returns the 64-bit ID of the current transaction, of which the stream has the low 32 bits.
func (s *stream) transaction() int64 { return widenTransaction(s.change.xid, s.nextTransaction) }

// verifyRow stops the table if the new row may have been altered or removed without a change.
func (s *stream) verifyRow(ctx context.Context, kind byte, r *tableRelation) error {
	if s.change.after == nil {
		return nil
	}
	if err := s.verifyTypes(ctx, r); err != nil {
		return err
	}
	if r.table.Phase != phaseStreaming {
		return nil
	}
	s.reportTypeDoubt(r)
	// The first change of a new partition is an insert that follows the partition's Relation
	// message.
	if kind != 'I' || s.partitionRelation == nil {
		return nil
	}
	return s.verifyNewPartition(ctx, r)
}

// verifyTypes stops the table if an enum or a composite type in the new row may have been altered after
// the change.
func (s *stream) verifyTypes(ctx context.Context, r *tableRelation) error {
	newRow := s.change.after
	if r.stopChecker.problem(newRow, s.transaction()) == "" {
		return nil
	}
	// An enum may just have a new value, for which PostgreSQL sends no Relation message.
	t := r.table
	if err := s.awaitVisible(ctx, s.change.xid); err != nil {
		return err
	}
	if err := s.verifyDefinition(ctx, t); err != nil {
		return err
	}
	if t.Phase != phaseStreaming {
		return nil
	}
	r.setCheckers(len(newRow))
	if problem := r.stopChecker.problem(newRow, s.transaction()); problem != "" {
		s.stop(t, problem)
	}
	return nil
}

// reportTypeDoubt warns if a type in the new row may have been altered after the change. That
// depends on the order of commits, which the catalog lacks. Stopping the table would also hit a
// migration that adds two enum values and uses one.
func (s *stream) reportTypeDoubt(r *tableRelation) {
	if s.transaction() > r.lastDoubtful {
		return
	}
	if doubt := r.doubtChecker.problem(s.change.after, s.transaction()); doubt != "" {
		s.logDoubt(r.table, doubt)
		r.lastDoubtful = 0 // one warning is enough
	}
}

// readRows sets the rows of s.change. Without REPLICA IDENTITY FULL, the old row has only the key, and
// an update has it only if the key has changed.
func (s *stream) readRows(kind byte, m *cursor, r *tableRelation) (isOldComplete bool, err error) {
	c := &s.change
	c.before, c.after = nil, nil
	// A marker precedes each row: 'K' for the old key, 'O' for the whole old row, 'N' for the new
	// row.
	if marker := m.byte(); marker != 'N' {
		isOldComplete = marker == 'O'
		if s.old, err = m.tuple(s.old[:0], r.isKept, nil /* source of omitted values */); err != nil {
			return false, err
		}
		c.before = s.old
		if kind == 'D' {
			return isOldComplete, nil
		}
		m.byte() // N
	}
	s.new, err = m.tuple(s.new[:0], r.isKept, c.before)
	c.after = s.new
	return isOldComplete, err
}

func (s *stream) writeRow(ctx context.Context, r *tableRelation, op operation, before, after row) error {
	c := &s.change
	c.op = op
	c.before, c.after = before, after
	return s.writer.writeChange(ctx, r.table, r.encoder, c, after, false /* isTombstone */)
}

func (s *stream) writeDeletion(ctx context.Context, r *tableRelation, before row) error {
	c := &s.change
	c.op = opDelete
	c.before, c.after = before, nil
	if s.Encoding == Debezium {
		if err := s.writer.writeChange(ctx, r.table, r.encoder, c, before, false /* isTombstone */); err != nil {
			return err
		}
	}
	return s.writer.writeChange(ctx, r.table, r.encoder, c, before, true /* isTombstone */)
}

// truncate empties the topics of some tables. The position stays before this change until that is done,
// so a restart finishes it.
func (s *stream) truncate(ctx context.Context, m *cursor) error {
	s.partitionRelation = nil // it is one of the statement's tables, and no partition
	n := m.uint32()
	m.byte() // the options
	var tables []*table
	for ; n > 0 && !m.isShort; n-- {
		r, err := s.relationOf(ctx, m.uint32())
		if err != nil {
			return err
		}
		if r != nil {
			tables = append(tables, r.table)
		}
	}
	if err := m.err(); err != nil || len(tables) == 0 {
		return err
	}
	// The keys are read back from the topics, so they must be committed.
	earlier := s.progress.changesReceived - 1
	s.progress.written(earlier)
	// A commit splits the database transaction only if that has changes before this one.
	commit := s.split
	if earlier == 0 {
		commit = s.commitAndConfirm
	}
	if err := commit(ctx); err != nil {
		return err
	}
	from := s.change.origin // the LSN, the ID and the time of the transaction, for the tombstones
	for _, t := range tables {
		if err := s.emptyTopic(ctx, t, from, s.split); err != nil {
			return err
		}
		// TRUNCATE replaces the data files, which would otherwise look like an unreplicated change.
		if err := s.recordNewDataFiles(ctx, t, s.change.xid); err != nil {
			return err
		}
	}
	return nil
}
