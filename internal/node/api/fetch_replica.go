package api

import (
	"sync"
	"time"

	"github.com/moldau/moldau/internal/node/read/fetchsession"
	"github.com/moldau/moldau/internal/node/read/logreader"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// A follower's fetch that has only a new high watermark or log start offset to return waits for
// records, so that one response carries both. The delay depends on who waits for the follower.
const (
	// Nobody waits. The follower needs the high watermark only if it becomes the leader.
	offsetsDelayLong = 100 * time.Millisecond
	// DeleteRecords waits, or a consumer that an earlier leader has sent to the follower may do so.
	offsetsDelay = 10 * time.Millisecond
	// Consumers are known to read from followers.
	offsetsDelayRackAware = time.Millisecond
)

// debuggingReplica is the replica ID of tools that may read from any replica.
const debuggingReplica ident.BrokerID = -2

// fromFollower reports whether the Fetch request f has a broker's replica ID.
func (f *fetchOp) fromFollower() bool { return f.replica >= 0 }

// rackAwareReads reports whether this broker sends consumers to followers (KIP-392).
func (h *Handlers) rackAwareReads() bool { return h.Config.Broker.Replication.RackAwareReads }

func (h *Handlers) highWatermarkDelay() time.Duration {
	switch {
	case h.hasSeenClientRack.Load():
		return offsetsDelayRackAware
	case h.rackAwareReads():
		return offsetsDelay
	}
	return offsetsDelayLong
}

// shortenWait makes the fetch end soon, because r has offsets that the follower lacks.
func (f *fetchOp) shortenWait(r *partitionResult) {
	if r.LogStartOffset != r.entry.SentLogStart() {
		f.reader.OffsetsDelay = min(f.reader.OffsetsDelay, offsetsDelay)
	}
	r.entry.MarkOffsets()
}

// readForFollower reads from p, records the follower's progress and applies the leader's
// replication throttle. The bytes sent to an in-sync follower count towards the limit but are never
// withheld.
//
// If ready is false, the result is an error that is worth waiting out: the leader is still loading
// its log, or the follower has learned of an election before this broker.
func (f *fetchOp) readForFollower(
	p *partition.Partition, entry *fetchsession.Partition,
) (r logreader.Result, ready bool) {
	if p.Loading() {
		return logreader.ErrorResult(errcode.NotLeaderOrFollower), !p.IsLeader()
	}
	from := partition.ReplicaRead{
		ID:          f.replica,
		BrokerEpoch: f.replicaEpoch,
		LogStart:    entry.LogStart,
		Brokers:     f.handlers.Metadata.Image(),
		DiskFull:    entry.MaxBytes == 0,                       // that is how a follower reports it
		Suspected:   f.handlers.isSuspectedFollower(f.replica), // the controller regards it as unhealthy
		OnlySlow:    f.handlers.Health != nil && f.handlers.Health.Status().Verdict.IsOnlySlow(f.replica),
	}
	req := f.reader.ReadRequest(positionOf(entry))
	req.Replica = &from
	throttled := p.Settings().LeaderThrottled.Contains(p.Name.Partition)
	var now time.Time
	if throttled {
		now = f.handlers.Env.Clock.Now()
		delay := f.handlers.LeaderThrottle.Delay(now)
		from.Throttled = delay > 0
		// Nothing wakes the fetch when the throttle ends, so the deadline moves up to that time. A fetch
		// that is already waiting keeps its timer, and may wait until its original deadline.
		if from.Throttled && now.Add(delay).Before(f.reader.Deadline) {
			f.reader.Deadline = now.Add(delay)
		}
	}
	res := p.Read(req)
	if throttled {
		f.handlers.LeaderThrottle.Record(now, res.Region.Len)
	}
	if res.ISRUnsettled { // the leader may have to propose an ISR change
		f.handlers.ScheduleISRUpdate(p)
	}
	return logreader.LocalResult(res), res.Code != errcode.UnknownLeaderEpoch
}

// offsetsAreNew reports whether r tells a follower a high watermark or log start offset that it
// does not have. Without a session, the leader knows that only from a v18 request (KIP-1166).
func (f *fetchOp) offsetsAreNew(r *partitionResult) bool {
	if !f.session.HasSession() {
		return r.entry.HighWatermark < r.HighWatermark
	}
	return r.entry.OffsetsChanged(&r.ReadResult)
}

// fetchTimes implements replica.FetchTimes. It has an entry for each broker that has fetched.
type fetchTimes struct {
	mu struct {
		sync.Mutex
		last map[ident.BrokerID]time.Time
	}
}

// LastFetch returns the zero time for a broker that has never fetched.
func (t *fetchTimes) LastFetch(id ident.BrokerID) time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.last[id]
}

// recordFetchTime notes that the follower is fetching.
func (f *fetchOp) recordFetchTime(minBytes int32) {
	if f.handlers.Metadata.Image().Broker(f.replica) == nil {
		return
	}
	at := f.reader.Arrived
	if minBytes > 1 { // with replica.fetch.min.bytes, the leader itself may hold records back until then
		at = f.reader.Deadline
	}
	t := &f.handlers.fetchTimes
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.last == nil {
		t.mu.last = make(map[ident.BrokerID]time.Time)
	}
	t.mu.last[f.replica] = at
}
