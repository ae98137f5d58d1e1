package source

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"
)

const (
	// lookaheadBytesMax limits the memory of the messages that are received and not handled yet.
	lookaheadBytesMax = 64 << 20
	// keptBytesMax limits the rows that are kept for later changes.
	keptBytesMax = 16 << 20
	// messageOverheadBytes is roughly what the queue and the indexes need for a message.
	messageOverheadBytes = 256
)

// A lookahead queues the messages that follow the current change, and tells what they do to its row.
// Messages are numbered from 1 in the order in which they are queued.
type lookahead struct {
	messages [][]byte
	bytes    int
	handled  int64 // the number of the last message that has left the queue

	reached      pglogrepl.LSN // all transactions that commit before it are queued or handled
	transactions int           // that begin in the queue
	newestXID    uint32        // of those, and of the ones before them since the queue had none

	indexes    map[*target]*changeIndex
	staleBytes int // of the handled messages that the indexes may cover
	keptBytes  int // of the kept rows in the indexes
}

func (l *lookahead) isFull() bool { return l.bytes >= lookaheadBytesMax }

func (l *lookahead) push(message []byte) {
	l.messages = append(l.messages, bytes.Clone(message))
	l.bytes += len(message) + messageOverheadBytes
	m := &cursor{rest: message}
	switch m.messageKind() {
	case pglogrepl.PrimaryKeepaliveMessageByteID:
		l.reached = max(l.reached, m.lsn())
	case 'B':
		m.take(2 * 8) // the LSN and the time
		xid := m.uint32()
		if l.transactions == 0 || precedes(l.newestXID, xid) {
			l.newestXID = xid
		}
		l.transactions++
	case 'C':
		m.take(1 + 8) // the flags, and the LSN at which the commit starts
		l.reached = max(l.reached, m.lsn())
	}
}

// pop returns the next message, or nil if the queue is empty.
func (l *lookahead) pop() []byte {
	if len(l.messages) == 0 {
		return nil
	}
	message := l.messages[0]
	l.messages[0] = nil
	l.messages = l.messages[1:]
	l.handled++
	l.bytes -= len(message) + messageOverheadBytes
	l.staleBytes += len(message) + messageOverheadBytes
	if (&cursor{rest: message}).messageKind() == 'B' {
		l.transactions--
	}
	if len(l.messages) == 0 || l.staleBytes >= lookaheadBytesMax {
		l.indexes = nil
		l.staleBytes, l.keptBytes = 0, 0
	}
	return message
}

// readAhead queues the transactions that commit before lsn. It reports false if they do not fit.
func (s *stream) readAhead(ctx context.Context, lsn pglogrepl.LSN) (isComplete bool, err error) {
	// The server tells its position only when asked, if it has no change to send.
	const pollInterval = 5 * time.Millisecond
	for s.ahead.reached < lsn && !s.ahead.isFull() {
		if err := s.replication.setDeadline(time.Now().Add(pollInterval)); err != nil {
			return false, err
		}
		message, err := s.replication.receive()
		if err != nil {
			return false, fmt.Errorf("read the replication slot %s: %w", s.slot(), err)
		}
		if message != nil {
			s.silence = 0
			s.ahead.push(message)
		} else {
			s.silence += pollInterval
			s.replication.requestProgress()
		}
		if err := cmp.Or(ctx.Err(), s.checkSilence(ctx)); err != nil {
			return false, err
		}
		if s.writer.isOlderThan(transactionAgeMax) {
			if err := s.split(ctx); err != nil {
				return false, err
			}
		}
	}
	return s.ahead.reached >= lsn, s.replication.setDeadline(s.deadline)
}

// rowChanges has the numbers of the last messages that have done something to one row, or 0.
type rowChanges struct {
	changed  int64
	removed  int64   // by a deletion, a new key or a TRUNCATE
	replaced []int64 // by field of the target
}

// laterChanges is the part of rowChanges that follows the current message.
type laterChanges struct {
	rowChanges
	current int64
}

func (c laterChanges) hasChange() bool { return max(c.changed, c.removed) > c.current }

func (c laterChanges) replaces(field int) bool {
	return c.removed > c.current || (c.replaced != nil && c.replaced[field] > c.current)
}

// laterChanges returns what the queued messages do to the row with the key of r.
func (l *lookahead) laterChanges(to *target, r row) (laterChanges, error) {
	index := l.indexes[to]
	if index == nil {
		index = &changeIndex{to: to, rows: map[string]rowChanges{}, kept: map[string]keptRow{}}
		index.setColumns(to.relation.columns)
		if l.indexes == nil {
			l.indexes = map[*target]*changeIndex{}
		}
		l.indexes[to] = index
	}
	index.last = max(index.last, l.handled)
	for _, message := range l.messages[index.last-l.handled:] {
		index.last++
		if err := index.add(message); err != nil {
			return laterChanges{}, err
		}
	}
	changes := index.rows[keyText(r, to.encoder.keyIndexes)]
	changes.removed = max(changes.removed, index.truncated)
	return laterChanges{rowChanges: changes, current: l.handled}, nil
}

// A keptRow has the values that stay the same through the message with the number last.
type keptRow struct {
	values row // the others are nil
	last   int64
}

// keepForLater saves the queries for the queued changes of r, for which laterChanges has returned later.
// Each would see a yet newer version of a busy row, and the source would have to wait for that.
func (l *lookahead) keepForLater(to *target, r row, later laterChanges) {
	if later.changed <= later.current || l.keptBytes >= keptBytesMax {
		return
	}
	kept := keptRow{values: make(row, len(r)), last: later.changed}
	for i, value := range r {
		if !isOmitted(value) && !later.replaces(i) {
			kept.values[i] = value
			l.keptBytes += len(value)
		}
	}
	l.keptBytes += messageOverheadBytes
	l.indexes[to].kept[keyText(r, to.encoder.keyIndexes)] = kept
}

// fillFromEarlier fills in the omitted values of the current change that are kept, and reports whether
// those are all.
func (l *lookahead) fillFromEarlier(to *target, r row) bool {
	index := l.indexes[to]
	if index == nil {
		return false
	}
	if kept := index.kept[keyText(r, to.encoder.keyIndexes)]; kept.values != nil && l.handled <= kept.last {
		for i, value := range kept.values {
			if value != nil && isOmitted(r[i]) {
				r[i] = value
			}
		}
	}
	return !slices.ContainsFunc(r, isOmitted)
}

// A changeIndex sums up the queued changes of one relation.
type changeIndex struct {
	to        *target
	last      int64 // the number of the last message that it covers
	rows      map[string]rowChanges
	truncated int64
	kept      map[string]keptRow

	// These are for the columns of the last Relation message. A position is -1 if a column is gone.
	positions    []int // by field of the target
	keyPositions []int
	all          []bool // true for each column
	old, new     row    // buffers
}

func (ci *changeIndex) setColumns(columns []column) {
	names := namesOf(columns)
	ci.all = slices.Repeat([]bool{true}, len(columns))
	ci.positions, ci.keyPositions = nil, nil
	for _, f := range ci.to.encoder.fields {
		ci.positions = append(ci.positions, slices.Index(names, f.name))
	}
	for _, i := range ci.to.encoder.keyIndexes {
		ci.keyPositions = append(ci.keyPositions, ci.positions[i])
	}
}

func (ci *changeIndex) add(message []byte) error {
	oid := ci.to.relation.oid
	m := &cursor{rest: message}
	switch kind := m.messageKind(); kind {
	case 'R':
		r, err := m.relation()
		if r.oid == oid {
			ci.setColumns(r.columns)
		}
		return err
	case 'T':
		n := m.uint32()
		m.byte() // the options
		for ; n > 0 && !m.isShort; n-- {
			if m.uint32() == oid {
				ci.truncated = ci.last
			}
		}
	case 'U', 'D': // an insert of the key follows its deletion
		if m.uint32() == oid && !slices.Contains(ci.keyPositions, -1) {
			return ci.addChange(kind, m)
		}
	}
	return nil
}

// addChange reads the rows of a change as stream.readRows does.
func (ci *changeIndex) addChange(kind byte, m *cursor) (err error) {
	var old row
	if m.byte() != 'N' {
		if ci.old, err = m.tuple(ci.old[:0], ci.all, nil /* source of omitted values */); err != nil {
			return err
		}
		old = ci.old
		if kind == 'D' {
			ci.remove(old)
			return nil
		}
		m.byte() // N
	}
	if ci.new, err = m.tuple(ci.new[:0], ci.all, old); err != nil {
		return err
	}
	key := keyText(ci.new, ci.keyPositions)
	if old != nil && keyText(old, ci.keyPositions) != key {
		ci.remove(old)
		return nil
	}
	changes := ci.rows[key]
	changes.changed = ci.last
	if changes.replaced == nil {
		changes.replaced = make([]int64, len(ci.positions))
	}
	for field, position := range ci.positions {
		if position >= 0 && !isOmitted(ci.new[position]) {
			changes.replaced[field] = ci.last
		}
	}
	ci.rows[key] = changes
	return nil
}

func (ci *changeIndex) remove(r row) {
	ci.rows[keyText(r, ci.keyPositions)] = rowChanges{removed: ci.last}
}

func keyText(r row, positions []int) string {
	var text []byte
	for _, i := range positions {
		text = append(append(text, r[i]...), 0) // no text of PostgreSQL has this byte
	}
	return string(text)
}
