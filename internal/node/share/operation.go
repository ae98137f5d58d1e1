package share

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/read/logreader"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

// writeTimeout limits how long a response waits for the share coordinator. franz-go drops a
// connection five seconds after the wait that it asked for, which would count as a failed delivery.
const writeTimeout = 4 * time.Second

// Request is a ShareFetch or a ShareAcknowledge request. Begin takes ownership of it.
type Request struct {
	Group, Member string
	Epoch         int32 // of the session
	// Connection identifies the client's connection for Manager.Disconnect. It must be comparable.
	Connection any
	// Owner identifies the client's principal and address. At group.share.max.share.sessions, the
	// owner with the most sessions loses one to make room.
	Owner string
	// MayRead reports whether the client may read a topic. It is also called during Operation.Wait.
	MayRead func(topic string) bool

	Acknowledgements map[PartitionID][]share.Acknowledgement
	MayRenew         bool // the acknowledgements may extend locks (KIP-1222)
	IsRenewing       bool // the member of a new session is share.Renewing
	Terms            share.LockTerms
	ReleaseDelay     *time.Duration // see share.Acknowledgements
	IsPostponement   bool           // likewise
	Failure          string         // likewise

	// IdleTimeout is the time without requests after which the client of a new session may close its
	// connection although it lives. It is 0 if the client never does.
	IdleTimeout time.Duration

	// Add and then Forget change the partitions from which the session fetches.
	Add, Forget []PartitionID
	// Fetch is nil if the request acquires no records.
	Fetch *FetchLimits
}

// FetchLimits says how much a request acquires, and how long it waits.
type FetchLimits struct {
	Arrived time.Time
	MaxWait time.Duration
	// Only the first batch of the response may exceed MaxBytes (KIP-74).
	MinBytes, MaxBytes int
	MaxRecords         int32 // at least 1
	Mode               share.Mode
	// AsksBrokersInTurn means that the client fetches from no other broker while this request waits.
	AsksBrokersInTurn bool
}

// Result is the outcome of a request in one partition.
type Result struct {
	PartitionID
	// Code is the error of the fetch. It is GROUP_ID_NOT_FOUND if the group has no state in the
	// partition.
	Code errcode.Code
	// AckCode is the error of the acknowledgements. After REQUEST_TIMED_OUT or
	// NOT_LEADER_OR_FOLLOWER they may still have taken effect.
	AckCode errcode.Code
	Replica *partition.Partition // nil unless this broker is the leader
	// Records are the batches that hold the acquired records, in ascending order.
	Records  []logreader.Records
	Acquired []share.Range

	partition   *sharePartition // that has the acquisition
	acquisition share.Acquisition
	// Each change of a share partition's state has a version. The acknowledgements have taken effect
	// once ackVersion of ackPartition is written.
	ackPartition *sharePartition
	ackVersion   share.Version
}

// Operation is a request in progress. It is not safe for concurrent use.
type Operation struct {
	manager *Manager
	session *session
	request *Request
	fetch   *fetch // nil if the request acquires no records
	results map[PartitionID]*Result
}

// Begin starts a request. It waits neither for records nor for the coordinator. If it returns an
// error of the session (G-53) or INVALID_REQUEST, it has acknowledged and acquired nothing.
// Otherwise the caller must call Wait and Finish, or else Abandon.
func (m *Manager) Begin(req *Request) (*Operation, errcode.Code) {
	// A client may name some partitions that this broker does not know yet.
	partitionsMax := m.opt.Reads.Image().PartitionCount() + unknownPartitionsMax
	if len(req.Acknowledgements) > partitionsMax {
		return nil, errcode.InvalidRequest
	}
	s, code := m.sessionFor(req)
	if code != errcode.None {
		return nil, code
	}
	if code := s.advance(req, partitionsMax); code != errcode.None {
		// Moldau extends KIP-932 with requests without a session, which have the epoch
		// wire.NoShareSession. Such a request has a session only while it runs.
		m.removeIfSingleUse(s)
		return nil, code
	}
	op := &Operation{manager: m, session: s, request: req, results: make(map[PartitionID]*Result)}
	var finished int64
	for id, batches := range req.Acknowledgements {
		finished += op.acknowledge(op.result(id), batches)
	}
	if finished > 0 {
		op.noteProgress(finished)
	}
	if req.Epoch == OpeningEpoch {
		for _, id := range req.Add {
			op.result(id) // the first response lists every partition
		}
	}
	// A waiting request must not hold memory in proportion to its size.
	req.Acknowledgements = nil
	req.Add, req.Forget = nil, nil
	switch {
	case req.Epoch == FinalEpoch:
		s.end((*share.Partition).CloseMember) // releases the member's records in each partition
	case req.Fetch != nil:
		op.fetch = newFetch(op)
		op.fetch.begin()
	}
	for _, r := range op.results { // only now, so that one write also stores the acquisition
		if r.ackPartition != nil {
			r.ackPartition.wake.Notify()
		}
	}
	return op, errcode.None
}

// result returns the result of a partition, and adds it to the response if necessary.
func (op *Operation) result(id PartitionID) *Result {
	r := op.results[id]
	if r == nil {
		r = &Result{PartitionID: id}
		op.results[id] = r
	}
	return r
}

// resolve authorizes the client for a partition, and returns the replica if this broker serves it.
func (op *Operation) resolve(id PartitionID) (*partition.Partition, errcode.Code) {
	topic := op.manager.opt.Reads.Image().TopicByID(id.Topic)
	if topic != nil && !op.request.MayRead(topic.Name) {
		return nil, errcode.TopicAuthorizationFailed
	}
	return op.manager.leaderReplica(topic, id.Index)
}

// acknowledge returns the number of records that the member has finished with.
func (op *Operation) acknowledge(r *Result, batches []share.Acknowledgement) int64 {
	// NeedsLocks makes it an error to acknowledge a finished record. A client without a session has
	// no other way to learn that its lock has ended, nor has one whose locks outlast its session.
	keepsLocks := op.KeepsLocks()
	acks := share.Acknowledgements{
		Batches:        batches,
		MayRenew:       op.request.MayRenew,
		IsClosing:      op.request.Epoch == FinalEpoch,
		NeedsLocks:     op.request.Epoch == wire.NoShareSession || (keepsLocks && op.request.MayRenew),
		Terms:          op.request.Terms,
		ReleaseDelay:   op.request.ReleaseDelay,
		IsPostponement: op.request.IsPostponement,
		Failure:        op.request.Failure,
	}
	r.Replica, r.AckCode = op.resolve(r.PartitionID)
	r.AckCode = cmp.Or(r.AckCode, acks.Check())
	if r.AckCode != errcode.None || len(batches) == 0 {
		return 0
	}
	r.AckCode = errcode.InvalidRecordState // if the share partition is not loaded, it has no locks
	if keepsLocks {                        // except for stored ones, so the member must ask again after the load
		r.AckCode = errcode.OffsetNotAvailable
		if sp, code := op.manager.open(op.request.Group, r.Replica, inspecting); code == errcode.None {
			op.session.bindLocks(r.PartitionID, sp)
		}
	}
	sp := op.manager.lookUp(op.request.Group, r.Replica)
	if sp == nil {
		return 0
	}
	// This postpones the unloading. Unlike consuming, inspecting chooses no start offset for the
	// group.
	isOpen := sp.markUsed(inspecting)
	if !isOpen {
		return 0
	}
	r.ackPartition = sp
	sp.update(func(state *share.Partition, now time.Time) {
		r.ackVersion, r.AckCode = state.Acknowledge(now, op.session.member, acks)
	})
	if r.AckCode != errcode.None {
		return 0
	}
	return acks.Finished()
}

// Wait waits until the results are final, or until ctx ends. In the second case the caller must
// call Abandon.
func (op *Operation) Wait(ctx context.Context) {
	if op.fetch != nil {
		op.fetch.wait(ctx)
	}
	if len(op.results) == 0 {
		return
	}
	ctx, cancel := env.WithTimeout(ctx, op.manager.opt.Env.Clock, writeTimeout)
	defer cancel()
	for _, r := range op.results {
		if r.ackPartition != nil && r.AckCode == errcode.None {
			r.AckCode = r.ackPartition.awaitWritten(ctx, r.ackVersion)
		}
		// After a timeout, the client gets no records and fetches again. If the share partition was
		// closed, withholdStaleRecords sets the code.
		if r.partition != nil && r.partition.awaitWritten(ctx, r.acquisition.Version) != errcode.None {
			r.giveBack()
		}
	}
	op.withholdStaleRecords()
}

// withholdStaleRecords gives back the records that the member could no longer acknowledge, because
// its session, the share partition or one of the locks has ended during the wait. A response can
// wait for long behind an earlier one of its connection.
func (op *Operation) withholdStaleRecords() {
	for _, r := range op.results {
		if r.partition == nil {
			continue
		}
		r.Code = r.partition.closedCode()
		isStale := r.Code != errcode.None || op.fetch.isInterrupted.Load()
		if isStale || !r.markSent() {
			r.giveBack()
		}
	}
}

// markSent reports whether the member still holds all locks of a result, and restarts their
// timeouts.
func (r *Result) markSent() (isLocked bool) {
	r.partition.withState(func(state *share.Partition, now time.Time) { isLocked = state.Send(now, r.acquisition) })
	if r.acquisition.Terms.Duration > 0 {
		r.partition.wake.Notify() // the locks may now end before its timer
	}
	return isLocked
}

// cancel undoes the acquisition, including its increase of the delivery counts.
func (r *Result) cancel() {
	r.partition.updateAndStore(func(state *share.Partition, now time.Time) { state.Cancel(now, r.acquisition) })
}

// giveBack removes the records from a result, and unlocks them without counting a delivery.
func (r *Result) giveBack() {
	if len(r.Acquired) == 0 {
		return
	}
	r.cancel()
	for _, records := range r.Records {
		records.Release()
	}
	r.Records = nil
	r.Acquired = nil
}

// Results returns the partitions that have records, acknowledgements or an error, sorted by topic
// ID and index. The first response of a session also has its other partitions.
func (op *Operation) Results() []*Result {
	results := make([]*Result, 0, len(op.results))
	for _, r := range op.results {
		results = append(results, r)
	}
	slices.SortFunc(results, func(a, b *Result) int {
		return cmp.Or(bytes.Compare(a.Topic[:], b.Topic[:]), cmp.Compare(a.Index, b.Index))
	})
	return results
}

// LockDuration returns for how long the member's records are locked.
func (op *Operation) LockDuration() time.Duration {
	return op.request.Terms.DurationFor(op.session.member, op.Settings())
}

// JobTimeout returns the lock duration of a queue if the member has shorter locks, and otherwise 0.
func (op *Operation) JobTimeout() time.Duration {
	if !op.request.IsRenewing || !op.Settings().IsQueue {
		return 0
	}
	return op.Settings().LockDuration
}

// KeepsLocks reports whether the member's locks outlast their leader.
func (op *Operation) KeepsLocks() bool {
	return op.session.member.KeepsLocks(op.Settings())
}

// Settings returns the configs of the group. The caller must not change them.
func (op *Operation) Settings() *config.ShareDelivery { return op.manager.groupSettings(op.session) }

// Finish ends a request whose results are being sent. The caller must release their records.
func (op *Operation) Finish() {
	if op.fetch != nil {
		op.fetch.finish()
	}
	op.manager.removeIfSingleUse(op.session)
}

// Refund follows Finish if the broker cannot complete the response. Its records spend no delivery.
func (op *Operation) Refund() {
	for _, r := range op.results {
		if len(r.Acquired) > 0 {
			r.cancel()
		}
	}
}

// Abandon ends a request whose response is not sent. The acknowledgements keep their effect.
func (op *Operation) Abandon() {
	for _, r := range op.results {
		r.giveBack()
	}
	op.Finish()
}
