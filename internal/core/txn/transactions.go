package txn

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// Config is what the broker's settings say of transactions.
type Config struct {
	TimeoutMax time.Duration // of a transaction
	Expiration time.Duration // of a transactional id that is not used
	// MaxMarkerWait is how long a request waits at most for the markers of the transaction before it (T-9).
	MaxMarkerWait time.Duration
}

// Output is what a step of Transactions leads to. Its effects are *Markers and Recovered.
type Output = rsm.Output[Record]

// Transactions is the transactional ids of one partition of __transaction_state. It is an rsm.Machine.
type Transactions struct {
	cfg       Config
	byID      map[string]*txn
	deadlines rsm.DeadlineQueue[scheduledTxn]
}

var _ rsm.Machine[Record] = (*Transactions)(nil)

// New returns the machine before anything was replayed.
func New(cfg Config) *Transactions { return &Transactions{cfg: cfg, byID: map[string]*txn{}} }

// noOffset is before the first offset of a log.
const noOffset moldau.Offset = -1

// Replay implements rsm.Machine.
func (s *Transactions) Replay(at moldau.Offset, r Record) {
	x := s.find(r.ID)
	if r.Value == nil {
		delete(s.byID, r.ID)
		s.deadlines.Cancel(s.scheduled(x))
		return
	}
	s.byID[r.ID] = x
	x.replay(r.Value)
	x.lastOffset = at
	s.deadlines.Schedule(s.scheduled(x))
}

// Loaded implements rsm.Machine. Every transaction whose markers may not be written is due.
func (s *Transactions) Loaded(time.Time) {}

// Deadline implements rsm.Machine.
func (s *Transactions) Deadline() (time.Time, bool) { return s.deadlines.Next() }

// Tick implements rsm.Machine. It deals with one transactional id.
func (s *Transactions) Tick(now time.Time) Output {
	if x, ok := s.deadlines.PopExpired(now); ok {
		return s.step(x.txn, now, (*txnOp).handleDeadline)
	}
	return Output{After: noOffset}
}

// step runs fn on a transactional id.
func (s *Transactions) step(x *txn, now time.Time, fn func(*txnOp)) Output {
	t := &txnOp{txn: x, cfg: &s.cfg, now: now, out: Output{After: x.lastOffset}}
	fn(t)
	if x.stored {
		s.deadlines.Schedule(s.scheduled(x))
	}
	return t.out
}

func (s *Transactions) scheduled(x *txn) scheduledTxn { return scheduledTxn{x, &s.cfg} }

// find returns a transactional id, or one that is not there yet.
func (s *Transactions) find(id string) *txn {
	if x := s.byID[id]; x != nil {
		return x
	}
	return newTxn(id)
}

// sorted lists the transactional ids.
func (s *Transactions) sorted() []*txn {
	list := make([]*txn, 0, len(s.byID))
	for _, x := range s.byID { // order does not matter: they are sorted below
		list = append(list, x)
	}
	slices.SortFunc(list, func(a, b *txn) int { return cmp.Compare(a.id, b.id) })
	return list
}

// txnOp is one step of one transactional id, and what it leads to.
type txnOp struct {
	*txn
	cfg *Config
	now time.Time
	out Output
}

func (t *txnOp) reply(to rsm.Ticket, response any) {
	if to != rsm.NoTicket {
		t.out.Replies = append(t.out.Replies, rsm.Reply{To: to, Response: response})
	}
}

// emitRecord records what change makes of the transactional id; it takes effect when it is replayed.
func (t *txnOp) emitRecord(change func(*txn)) {
	after := *t.txn
	if !t.needsNewProducerID() { // which lasts until somebody is told of another producer
		after.previous = t.producer.ID
	}
	if change(&after); !t.stored {
		after.previous = after.producer.ID // as Kafka has it
	}
	t.out.Records = append(t.out.Records, Record{t.id, after.value(t.now)})
}

// maxDeferredRequests bounds the requests of one transactional id that wait: its client has one under way at a time, and a few more may
// come from those who want its place.
const maxDeferredRequests = 16

// deferRequest keeps a request until the markers are written, or answers late where that takes too long (T-9).
func (t *txnOp) deferRequest(to rsm.Ticket, timeoutReply any, retry func(*txnOp)) {
	if len(t.deferred) >= maxDeferredRequests {
		t.reply(to, timeoutReply)
		return
	}
	t.deferred = append(t.deferred, deferredRequest{to: to, since: t.now, deadline: t.now.Add(t.cfg.MaxMarkerWait), retry: retry, timeoutReply: timeoutReply})
}

// handleDeadline does what is due.
func (t *txnOp) handleDeadline() {
	for len(t.deferred) > 0 && !t.now.Before(t.deferred[0].deadline) {
		t.reply(t.deferred[0].to, t.deferred[0].timeoutReply)
		t.deferred = t.deferred[1:]
	}
	switch {
	case t.isPreparing():
		if !t.sending && !t.now.Before(t.retryAt) {
			t.sendMarkers()
		}
	case len(t.deferred) > 0:
		// One at a time: the next is to see what this one has led to.
		h := t.deferred[0]
		t.deferred = t.deferred[1:]
		h.retry(t)
	case t.state == Ongoing:
		if !t.now.Before(t.started.Add(t.timeout)) {
			t.abortAndFence()
		}
	case !t.now.Before(t.updated.Add(t.cfg.Expiration)):
		t.out.Records = append(t.out.Records, Record{ID: t.id})
	}
}
