package share

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// The session epochs that open and close a session (G-53).
const (
	OpeningEpoch int32 = 0
	FinalEpoch   int32 = -1
)

// unknownPartitionsMax is by how many partitions a session may exceed those of the cluster. It must
// keep partitions that this broker does not know yet, because the client will not name them again.
const unknownPartitionsMax = 256

// PartitionID identifies a partition of a topic.
type PartitionID struct {
	Topic ident.TopicID
	Index int32
}

type sessionKey struct {
	group, member string
	// singleUse is nil in an ordinary session. A request that uses no session gets one that ends
	// with it, and this is that request.
	singleUse *Request
}

// session is the share session of one member (G-53). It belongs to the connection that last opened
// it, or that has replaced an idle one.
type session struct {
	key    sessionKey
	member share.Member   // the number under which the share partitions record its locks
	group  *groupSessions // nil for a single-use session
	// acquiredAt is when a fetch last acquired records of a queue, or nil.
	acquiredAt atomic.Pointer[time.Time]
	// connection identifies the client's connection, and is nil while the session awaits a new one.
	// The Manager's mutex guards it and the next two fields.
	connection  any
	usedAt      time.Time     // of the latest request
	idleTimeout time.Duration // see Request.IdleTimeout
	// skipsResetCheck keeps the first fetch of a partition from asking the coordinator whether the
	// group's offsets were reset. An idle client without a session gets a new single-use session
	// for each long poll, and would otherwise ask each time.
	skipsResetCheck bool

	mu struct {
		sync.Mutex
		nextEpoch int32
		// entries also has the partitions that a request has removed from the session ("forgotten"),
		// because the member may still hold locks in them.
		entries map[PartitionID]*entry
		fetched []*entry   // the entries to fetch from; only ever replaced, so that fetches can share it
		cursor  int        // where in fetched the next fetch begins
		fetches []*fetch   // that have not finished
		pace    share.Pace // of a member of a queue

		// release is how the member's records are released once the session has ended and its
		// fetches have finished. It is nil while the session is open.
		release func(*share.Partition, time.Time, share.Member)

		settings   *config.ShareDelivery // of the group; only ever replaced
		resolvedAt moldau.Offset         // of the metadata from which they come
	}
}

// entry is one partition of a session. The session's mutex guards all but its ID.
type entry struct {
	id        PartitionID
	isFetched bool // false once it is forgotten
	// isNew is true until a fetch has used the partition. Members add a partition when they join,
	// so the group's offsets may have been reset since it was last used.
	isNew     bool
	partition *sharePartition // that was used last, or nil
	lastCode  errcode.Code    // in the last response
}

// advance checks the epoch of a request, and applies its changes to the partitions. partitionsMax
// limits their number.
func (s *session) advance(req *Request, partitionsMax int) errcode.Code {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case req.Epoch == FinalEpoch:
		return errcode.None
	case s.mu.release != nil: // the session has ended
		return errcode.ShareSessionNotFound
	case req.Epoch == OpeningEpoch:
		s.resetLocked()
	case req.Epoch != s.mu.nextEpoch:
		return errcode.InvalidShareSessionEpoch
	}
	if !s.changePartitionsLocked(req.Add, req.Forget, partitionsMax) {
		return errcode.ShareSessionLimitReached
	}
	s.mu.nextEpoch = req.Epoch%math.MaxInt32 + 1 // MaxInt32 is followed by 1, because 0 opens a session
	return errcode.None
}

func (s *session) resetLocked() {
	s.interruptFetchesLocked()
	for _, e := range s.mu.fetched {
		e.isFetched = false
	}
	s.mu.fetched = nil
}

// changePartitionsLocked returns false if it has left out partitions because of the limit.
func (s *session) changePartitionsLocked(add, forget []PartitionID, partitionsMax int) bool {
	isFetched := func(id PartitionID) bool {
		e := s.mu.entries[id]
		return e != nil && e.isFetched
	}
	isMissing := func(id PartitionID) bool { return !isFetched(id) }
	if len(forget) == 0 && !slices.ContainsFunc(add, isMissing) {
		return true
	}
	s.pruneLocked()
	fits := true
	fetched := slices.Clone(s.mu.fetched)
	for _, id := range add {
		if isFetched(id) {
			continue
		}
		e := s.mu.entries[id]
		if e == nil && len(s.mu.entries) >= partitionsMax {
			fits = false
			break
		}
		if e == nil {
			e = &entry{id: id}
			s.mu.entries[id] = e
		}
		e.isFetched = true
		e.isNew = true
		e.lastCode = errcode.None
		fetched = append(fetched, e)
	}
	for _, id := range forget {
		if isFetched(id) {
			s.mu.entries[id].isFetched = false
		}
	}
	s.mu.fetched = slices.DeleteFunc(fetched, func(e *entry) bool { return !e.isFetched })
	return fits
}

// pruneLocked removes the forgotten partitions in which the member can hold no lock.
func (s *session) pruneLocked() {
	if len(s.mu.fetches) > 0 { // they may still acquire in the partitions that they began with
		return
	}
	for id, e := range s.mu.entries {
		isUnloaded := e.partition == nil || e.partition.ctx.Err() != nil
		if !e.isFetched && isUnloaded {
			delete(s.mu.entries, id)
		}
	}
}

// addFetch registers a fetch. It returns the session's partitions and the index of the one to begin
// with.
func (s *session) addFetch(f *fetch) (entries []*entry, first int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.fetches = append(s.mu.fetches, f)
	if s.mu.release != nil || len(s.mu.fetched) == 0 {
		return nil, 0
	}
	return s.mu.fetched, s.mu.cursor % len(s.mu.fetched)
}

// removeFetch unregisters a fetch whose records were sent or given back. The next fetch begins at
// cursor.
func (s *session) removeFetch(f *fetch, cursor int) {
	s.mu.Lock()
	s.mu.fetches = slices.DeleteFunc(s.mu.fetches, func(other *fetch) bool { return other == f })
	s.mu.cursor = cursor
	s.mu.Unlock()
	s.releaseIfEnded()
}

func (s *session) interruptFetchesLocked() {
	for _, f := range s.mu.fetches {
		f.interrupt()
	}
}

// end closes a session that the Manager has removed. release is applied to each share partition
// that the member has used.
func (s *session) end(release func(*share.Partition, time.Time, share.Member)) {
	s.mu.Lock()
	s.mu.release = release
	s.interruptFetchesLocked()
	s.mu.Unlock()
	s.releaseIfEnded()
}

// releaseIfEnded releases the member's records if the session has ended and has no fetch left. A
// fetch must first give back the records that it did not send, or they would count as delivered.
func (s *session) releaseIfEnded() {
	var used []*sharePartition
	s.mu.Lock()
	release := s.mu.release
	if release != nil && len(s.mu.fetches) == 0 {
		used = s.partitionsLocked()
		s.mu.entries = nil
	}
	s.mu.Unlock()
	if s.key.singleUse != nil { // the member's locks do not belong to the session
		return
	}
	for _, sp := range used {
		sp.updateAndStore(func(state *share.Partition, now time.Time) { release(state, now, s.member) })
	}
}

// partitionsLocked returns the share partitions in which the member may hold locks.
func (s *session) partitionsLocked() (used []*sharePartition) {
	for _, e := range s.mu.entries {
		if e.partition != nil {
			used = append(used, e.partition)
		}
	}
	return used
}

// bind notes that the member may acquire records of sp through e.
func (s *session) bind(e *entry, sp *sharePartition) {
	s.mu.Lock()
	isNew := e.isNew
	e.isNew = false
	e.partition = sp
	s.mu.Unlock()
	if isNew && !s.skipsResetCheck {
		sp.wantsCheck.Store(true)
		sp.wake.Notify()
	}
}

// noteCode records the outcome of a fetch in a partition, and reports whether it has changed.
func (s *session) noteCode(e *entry, code errcode.Code) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	hasChanged := e.lastCode != code
	e.lastCode = code
	return hasChanged
}

// bindLocks notes that the member may hold locks in sp that it has from an earlier leader.
func (s *session) bindLocks(id PartitionID, sp *sharePartition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.mu.entries[id]; e != nil {
		e.partition = sp
	}
}

// groupSettings returns the current configs of a session's group.
func (m *Manager) groupSettings(s *session) *config.ShareDelivery {
	im := m.opt.Committed()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.settings == nil || s.mu.resolvedAt != im.Offset() {
		s.mu.settings = new(m.opt.Config.ShareDelivery(im, s.key.group))
		s.mu.resolvedAt = im.Offset()
	}
	return s.mu.settings
}
