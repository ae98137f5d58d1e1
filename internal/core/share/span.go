package share

import (
	"math"
	"time"
	"unique"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// endless is the end of the last span.
const endless moldau.Offset = math.MaxInt64

// A span is the offsets from first to before end.
type span struct {
	first, end moldau.Offset
	status
}

// status is what the offsets of a span have in common. The zero value describes a record of which
// nothing is known.
type status struct {
	// due is when a lock or a wait ends, measured from the load of the partition. It is 0 for a
	// record that does not wait, and for a lock whose acquisition is not yet written.
	due time.Duration
	// version numbers the change that acquired the records, or that made them Archiving. In the
	// second case it becomes 0 once that change is stored.
	version Version
	member  Member    // holds the lock
	sent    *delivery // nil until the holder of the lock is told of it
	key     uint64    // hash of the record's key if the group orders deliveries by key; otherwise 0
	// failure is the consumer's text for the dead letters, in the state Archiving. It is not stored.
	failure unique.Handle[string]
	// firstDeliverySize is the number of records that were first delivered together. Records that
	// keep failing are delivered in ever smaller parts of it (G-52).
	firstDeliverySize int32
	deliveryCount     int16 // including the current delivery
	state             staterecord.DeliveryState
	cause             Cause // why the records become dead letters; only in the state Archiving, or wasRedriven
	// handBacks counts how often a member has closed its session during the last delivery that the
	// limit allows. That delivery is granted again each time, and after a few times only after a
	// growing wait.
	handBacks  int8
	extensions int8 // how often ExtendLocks has restarted the lock
	hasOwnWait bool // due was named by a release, in place of the backoff
	isExamined bool // a read of the log has found the records, with their keys and timestamps
	isHeld     bool // has an invalid delay, and cannot become a dead letter
	isBlocked  bool // waits for another record with its key
}

func (s *span) size() int64 { return int64(s.end - s.first) }

func (s *status) isFinished() bool {
	return s.state == staterecord.Acknowledged || s.state == staterecord.Archived
}

// isSkipped reports whether the offsets were finished without a delivery. All finished offsets
// below the start offset count as skipped.
func (s *status) isSkipped() bool { return s.state == staterecord.Archived && s.deliveryCount == 0 }

// isReady reports whether nothing is known of the records themselves that prevents a delivery.
func (s *status) isReady() bool {
	return s.state == staterecord.Available && s.due == 0 && !s.isBlocked && !s.isHeld
}

func (s *status) isSent() bool { return s.sent != nil }

func (s *status) isHeldBy(m Member) bool { return s.state == staterecord.Acquired && s.member == m }

// skip finishes offsets that have no record to deliver.
func (s *status) skip() { *s = status{state: staterecord.Archived} }

// finish forgets how often the records were delivered, so that finished spans merge. The count of 1
// tells them from skipped offsets.
func (s *status) finish(state staterecord.DeliveryState) { *s = status{state: state, deliveryCount: 1} }

func (s *status) unlock() {
	s.state = staterecord.Available
	s.member = 0
	s.version = 0
	s.due = 0
	s.sent = nil
	s.hasOwnWait = false
	s.failure = unique.Handle[string]{}
	s.extensions = 0
}
