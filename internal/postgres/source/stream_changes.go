package source

import (
	"context"
	"errors"
	"fmt"
)

// A tableRelation is the last Relation message of a listed table.
type tableRelation struct {
	relation
	table *table
	// partition is that of the next change, if the server has described it.
	partition *relation

	// These are nil until a change needs them. Earlier messages may be older than the table's copy.
	encoder *encoder
	isKept  []bool // false for a generated column
}

// handleRelation takes a description, which precedes a table's first change, and the first after any
// change of its catalog entries. That of a partitioned table is followed by that of the partition.
func (s *stream) handleRelation(m *cursor) error {
	r, err := m.relation()
	if err != nil {
		return err
	}
	for _, t := range s.tablesIn(phaseStreaming) {
		if t.Definition.OID != r.oid {
			continue
		}
		s.relations[r.oid] = &tableRelation{relation: r, table: t}
		if t.Definition.Kind == kindPartitioned {
			s.partitioned = s.relations[r.oid]
		}
		return nil
	}
	if s.partitioned != nil {
		s.partitioned.partition = &r
	}
	return nil
}

// handleChange writes a change that the topics lack.
func (s *stream) handleChange(ctx context.Context, kind byte, m *cursor) (err error) {
	if s.writer.isFull() {
		if err := s.split(ctx); err != nil {
			return err
		}
	}
	s.change.index = s.progress.changes
	if kind == 'T' {
		err = s.truncate(ctx, m)
	} else {
		err = s.changeRow(ctx, kind, m)
	}
	s.progress.written(s.progress.changes)
	return err
}

// relationOf returns the relation for a change, or nil if the change is to be skipped.
func (s *stream) relationOf(ctx context.Context, oid uint32) (*tableRelation, error) {
	r := s.relations[oid]
	if r == nil || r.table.Phase != phaseStreaming || s.change.lsn < r.table.Snapshot {
		return nil, nil
	}
	if r.encoder != nil {
		return r, nil
	}
	t := r.table
	if err := s.awaitVisible(ctx, s.change.xid); err != nil {
		return nil, err
	}
	if err := s.verifyDefinition(ctx, t); err != nil || t.Phase != phaseStreaming {
		return nil, err
	}
	n, problem := r.match(t.Definition)
	if problem == "" {
		var err error
		if r.encoder, err = s.newEncoder(ctx, t, s.server.database.Name, n); err != nil {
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

// match sets isKept, and returns how many columns of d the relation has. d is newer, so it may have more.
func (r *tableRelation) match(d *definition) (n int, problem string) {
	for _, described := range []*relation{&r.relation, r.partition} {
		if described == nil {
			continue
		}
		if d.part(described.oid) == nil {
			return 0, "a partition with rows was detached or dropped"
		}
		if identity := string(described.identity); identity != identityKey && identity != identityFull {
			return 0, "its replica identity was changed, so a change of a key may not be sent"
		}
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
	c := &s.change
	switch {
	case kind == 'I':
		return s.writeRow(ctx, r, opCreate, nil, c.after)
	case kind == 'D':
		return s.writeDeletion(ctx, r, c.before)
	case c.before != nil && !r.encoder.hasSameKey(c.before, c.after):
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

// readRows sets the rows of s.change. Without REPLICA IDENTITY FULL, the old row has only the key, and
// an update has it only if the key has changed.
func (s *stream) readRows(kind byte, m *cursor, r *tableRelation) (isOldComplete bool, err error) {
	c := &s.change
	c.before, c.after = nil, nil
	if marker := m.byte(); marker != 'N' {
		isOldComplete = marker == 'O'
		if s.old, err = m.tuple(s.old[:0], r.isKept, nil); err != nil {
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
	if s.partitioned != nil {
		s.partitioned.partition = nil // it was another table of the statement
	}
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
	earlier := s.progress.changes - 1
	s.progress.written(earlier)
	commit := s.split
	if earlier == 0 {
		commit = s.commitAndConfirm
	}
	if err := commit(ctx); err != nil {
		return err
	}
	for _, t := range tables {
		if err := s.emptyTopic(ctx, t, s.change.origin, s.split); err != nil {
			return err
		}
		if err := s.adoptTruncation(ctx, t, s.change.xid); err != nil {
			return err
		}
	}
	return nil
}
