// Package rsm defines the interface of replicated state machines, such as the group and transaction
// coordinators, whose state is derived from the log of an internal topic.
//
// A command reads the state machine and returns an Output of records, replies and external effects.
// It does not change persistent state. The runtime reserves offsets for the records, replays them
// into the state machine immediately and appends them. It releases the replies and effects once the
// records are committed.
//
// A command that only reads can avoid that wait: it looks up, in an UndoLog, the values that
// uncommitted records have replaced. The state itself stays as it is.
//
// There is no rollback: if an append fails, the state machine is discarded and reloaded from the
// log. Loading uses the same Replay method, so a reloaded state machine equals a running one.
//
// A state machine does no I/O, reads no clock, starts no goroutines and takes no locks.
package rsm

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Ticket identifies a caller that is waiting for a reply. A command that defers its reply stores
// the ticket in the state machine.
type Ticket uint64

// NoTicket means that no caller is waiting.
const NoTicket Ticket = 0

// Reply is a response addressed to a waiting caller.
type Reply struct {
	To       Ticket
	Response any
}

// Producer is the producer of a transaction.
type Producer struct {
	ID    ident.ProducerID
	Epoch ident.ProducerEpoch
}

// NoProducer returns the Producer value used outside transactions.
func NoProducer() Producer { return Producer{ID: ident.NoProducer, Epoch: -1} }

// Record is a state change that is persisted as a key and value in the log.
type Record interface {
	// AppendKey appends the key to dst.
	AppendKey(dst []byte) []byte
	// AppendValue appends the value to dst; a tombstone appends nothing.
	AppendValue(dst []byte) []byte
}

// Encode returns the key and value of r. The value is nil for a tombstone.
func Encode(r Record) (key, value []byte) { return r.AppendKey(nil), r.AppendValue(nil) }

// Output is the result of a command or tick. Nothing in it becomes visible until its records are
// committed.
type Output[R any] struct {
	Records []R
	// NonAtomic allows records that exceed one batch to be split across several, so a failure may
	// lose a suffix of them. Without it, such records are rejected.
	NonAtomic bool
	// IsLarge marks the records of a whole group, which grow with its members and cannot be split. They
	// may exceed max.message.bytes, up to a higher limit. Each has a method Group() string.
	IsLarge bool
	// Sync makes the records count as committed only once they are on disk, regardless of
	// flush.messages.
	Sync bool
	// ProofOnly means that the records change nothing, and only prove that the coordinator is still
	// the leader. If the log accepts no records at the moment, they are discarded and the command
	// fails.
	ProofOnly bool
	// After is the offset of a record that the replies depend on. They are held until it is
	// committed, even if Records is empty. A negative value means no dependency.
	After   moldau.Offset
	Replies []Reply
	// Effects are external actions, with types defined by the state machine's package. They are
	// held like replies. A reloaded state machine re-emits unfinished effects, so their handlers
	// must be idempotent.
	Effects []any
}

// Machine is a state machine driven by records of type R.
type Machine[R any] interface {
	// Replay applies the record at the given offset. It is the only way to change persistent state,
	// and it cannot fail.
	Replay(at moldau.Offset, r R)
	// Committed signals that the records below end are committed. It is first called when the log
	// has been loaded, and then before any reply that depends on these records is released.
	Committed(end moldau.Offset)
	// Loaded signals that the whole log has been replayed. Client session timeouts restart at now.
	Loaded(now time.Time)
	// Deadline returns the earliest time at which Tick has work to do, if any. Deadlines are part
	// of the state, so there are no timers to cancel.
	Deadline() (time.Time, bool)
	// Tick processes the deadlines that have expired by now.
	Tick(now time.Time) Output[R]
}
