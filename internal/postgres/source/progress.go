package source

import (
	"errors"

	"github.com/jackc/pglogrepl"
)

// errDiverged means that the database sends other transactions than it has sent before.
var errDiverged = errors.New("the database was restored or has failed over, and has lost changes that the topics have")

// progress advances a position, and decides which changes are new.
//
// A stream starts at the slot's confirmed LSN, so it first repeats what the position already covers.
// That must agree with the position's last transaction. A database that was restored together with its
// slot, and has then written past the position, differs in nothing else.
type progress struct {
	position *position
	// received is the LSN before which all transactions have arrived and agree with the position.
	received pglogrepl.LSN

	isInTransaction bool
	current         commit
	changes         int64 // of the current transaction, for all tables
}

// expectsLast reports whether the position's last transaction has yet to be repeated.
func (p *progress) expectsLast() bool {
	return p.position.Last.LSN != 0 && p.received <= p.position.Last.LSN
}

func (p *progress) begin(c commit) {
	p.isInTransaction = true
	p.current = c
	p.changes = 0
}

// next counts a change, and reports whether the topics lack it. The caller then calls written.
func (p *progress) next() (isNew bool, err error) {
	p.changes++
	last := p.position.Last
	switch {
	case p.current.LSN == last.LSN && p.current != last:
		return false, errDiverged
	case p.current.LSN > last.LSN && (p.expectsLast() || p.current.LSN < p.position.LSN):
		return false, errDiverged
	case p.current.LSN == p.position.LSN:
		return p.changes > p.position.Changes, nil
	}
	return p.current.LSN > p.position.LSN, nil
}

// written records that the first n changes of the current transaction are written.
func (p *progress) written(n int64) {
	p.position.LSN = p.current.LSN
	p.position.Changes = n
	p.position.Last = p.current
	p.received = p.current.LSN
}

// end records the end of the current transaction, whose commit record ends at lsn.
func (p *progress) end(lsn pglogrepl.LSN) error {
	p.isInTransaction = false
	if p.current == p.position.Last {
		p.received = lsn
	}
	return p.reach(lsn)
}

// reach records that the server has sent all transactions that commit before lsn.
func (p *progress) reach(lsn pglogrepl.LSN) error {
	if p.isInTransaction || lsn < p.received {
		return nil
	}
	if p.expectsLast() && lsn > p.position.Last.LSN {
		return errDiverged
	}
	p.received = lsn
	if lsn > p.position.LSN {
		p.position.LSN, p.position.Changes = lsn, 0
	}
	return nil
}
