package source

import (
	"errors"

	"github.com/jackc/pglogrepl"
)

// errDatabaseLostChanges means that the database sends other transactions than it has sent before.
var errDatabaseLostChanges = errors.New(
	"the database was restored or has failed over, and has lost changes that the topics have")

// progress advances the source's position in PostgreSQL's WAL, and decides which changes are new.
// The topics have all transactions that commit before position.LSN, and the first position.Changes
// changes of the one that commits there. position.Last is the last transaction that had changes.
//
// A stream starts at the replication slot's confirmed LSN, so it first repeats transactions that
// the position covers. If it starts before position.Last, it must repeat exactly that transaction.
// This is the only way to detect a database that was restored together with its slot and has then
// written past the position.
type progress struct {
	position *position
	// received is the LSN before which all transactions have arrived and agree with the position.
	received pglogrepl.LSN

	isInTransaction bool
	current         commit // the commit LSN and time of the transaction that is arriving
	changesReceived int64  // of the current transaction, for all tables
}

// expectsLast reports whether the position's last transaction has yet to be repeated.
func (p *progress) expectsLast() bool {
	return p.position.Last.LSN != 0 && p.received <= p.position.Last.LSN
}

func (p *progress) begin(c commit) {
	p.isInTransaction = true
	p.current = c
	p.changesReceived = 0
}

// next counts a change, and reports whether the topics lack it. The caller then calls written.
func (p *progress) next() (isNew bool, err error) {
	p.changesReceived++
	last := p.position.Last
	switch {
	case p.current.LSN == last.LSN && p.current != last: // the same LSN with another commit time
		return false, errDatabaseLostChanges
	case p.current.LSN > last.LSN && (p.expectsLast() || p.current.LSN < p.position.LSN):
		// The stream has skipped the last transaction, or has a change where there was none before.
		return false, errDatabaseLostChanges
	case p.current.LSN == p.position.LSN:
		return p.changesReceived > p.position.Changes, nil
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
		p.received = lsn // ends expectsLast, or reach would take this transaction for missing
	}
	return p.reach(lsn)
}

// reach records that the server has sent all transactions that commit before lsn.
func (p *progress) reach(lsn pglogrepl.LSN) error {
	if p.isInTransaction || lsn < p.received {
		return nil
	}
	if p.expectsLast() && lsn > p.position.Last.LSN {
		return errDatabaseLostChanges
	}
	p.received = lsn
	if lsn > p.position.LSN {
		p.position.LSN, p.position.Changes = lsn, 0
	}
	return nil
}
