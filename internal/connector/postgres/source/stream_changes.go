package source

import "context"

// This file handles the changes of PostgreSQL's logical replication. Their kind is 'I' (insert),
// 'U' (update), 'D' (delete) or 'T' (truncate).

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
	if err != nil {
		return err
	}
	s.progress.written(s.progress.changesReceived)
	return nil
}

func (s *stream) changeRow(ctx context.Context, kind byte, m *cursor) error {
	to, err := s.targetOf(ctx, m.uint32())
	if err != nil || to.table == nil {
		return err
	}
	isOldComplete, err := s.readRows(kind, m, to)
	if err != nil {
		return err
	}
	c := &s.change
	if to.encoder == nil || to.encoder.lacksKey(c.before) || to.encoder.lacksKey(c.after) {
		s.requestCopy(to.table, "it was changed while it had no key")
		return nil
	}
	if err := s.readOmitted(ctx, to); err != nil {
		return err
	}
	switch {
	case kind == 'I':
		return s.writeRow(ctx, to, opCreate, nil, c.after)
	case kind == 'D':
		return s.writeDeletion(ctx, to, c.before)
	case c.before != nil && !to.encoder.hasSameKey(c.before, c.after): // an update of the key
		after := c.after
		if err := s.writeDeletion(ctx, to, c.before); err != nil {
			return err
		}
		return s.writeRow(ctx, to, opCreate, nil, after)
	case isOldComplete:
		return s.writeRow(ctx, to, opUpdate, c.before, c.after)
	}
	return s.writeRow(ctx, to, opUpdate, nil, c.after)
}

// readRows sets the rows of s.change. Without REPLICA IDENTITY FULL, the old row has only the key, and
// an update has it only if the key has changed.
func (s *stream) readRows(kind byte, m *cursor, to *target) (isOldComplete bool, err error) {
	c := &s.change
	c.before, c.after = nil, nil
	// A marker precedes each row: 'K' for the old key, 'O' for the whole old row, 'N' for the new
	// row.
	if marker := m.byte(); marker != 'N' {
		isOldComplete = marker == 'O'
		if s.old, err = m.tuple(s.old[:0], to.isKept, nil /* source of omitted values */); err != nil {
			return false, err
		}
		c.before = s.old
		if kind == 'D' {
			return isOldComplete, nil
		}
		m.byte() // N
	}
	s.new, err = m.tuple(s.new[:0], to.isKept, c.before)
	c.after = s.new
	return isOldComplete, err
}

func (s *stream) writeRow(ctx context.Context, to *target, op operation, before, after row) error {
	c := &s.change
	c.op = op
	c.before, c.after = before, after
	s.rememberKey(to, after)
	return s.writer.writeChange(ctx, to.table, to.encoder, c, after, false /* isTombstone */)
}

func (s *stream) writeDeletion(ctx context.Context, to *target, before row) error {
	c := &s.change
	c.op = opDelete
	c.before, c.after = before, nil
	s.rememberKey(to, before)
	if s.Encoding == Debezium {
		if err := s.writer.writeChange(ctx, to.table, to.encoder, c, before, false /* isTombstone */); err != nil {
			return err
		}
	}
	return s.writer.writeChange(ctx, to.table, to.encoder, c, before, true /* isTombstone */)
}

// truncate empties the topics of some tables. The position stays before this change until that is done,
// so a restart finishes it.
func (s *stream) truncate(ctx context.Context, m *cursor) error {
	n := m.uint32()
	m.byte() // the options
	var tables []*table
	for ; n > 0 && !m.isShort; n-- {
		to, err := s.targetOf(ctx, m.uint32())
		if err != nil {
			return err
		}
		if to.table != nil {
			tables = append(tables, to.table)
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
	for _, t := range tables {
		s.discardRanges(t)
		if err := s.emptyTopic(ctx, t); err != nil {
			return err
		}
	}
	return nil
}
