package sim

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// In the simulator, each follower replica sends its own fetches. A real broker combines the
// partitions of one leader in a fetch session, so the simulator covers more interleavings than can
// really occur.

// fetchBackoffMax is replica.fetch.backoff.ms.
const fetchBackoffMax = 300 * time.Millisecond

// startFetching starts the follower's fetch loop for a new leader epoch. The loop of an earlier epoch
// ends when the partition rejects it.
func (r *localReplica) startFetching(l partition.Leadership) {
	if l.Leader != ident.NoBroker && l.Epoch != r.fetchEpoch {
		r.fetchEpoch = l.Epoch
		r.responseDue = 0
		r.broker.after(0, func() { r.fetch(r.broker.sim.machines[l.Leader], l.Epoch, 0 /* failures */) })
	}
}

// fetch sends one fetch and applies its response. failures counts the preceding network errors.
func (r *localReplica) fetch(leader *machine, epoch ident.LeaderEpoch, failures int) {
	b := r.broker
	again := func(delay time.Duration, failures int) {
		b.after(min(delay, fetchBackoffMax), func() { r.fetch(leader, epoch, failures) })
	}
	// While the replica has disk work to finish, NextFetch returns ErrFetchDeferred and calls the
	// function afterwards.
	position, err := r.NextFetch(epoch, func() { again(0 /* delay */, 0 /* failures */) })
	if err != nil {
		isExpected := errors.Is(err, partition.ErrFetchDeferred) || errors.Is(err, partition.ErrNotFollower)
		if !isExpected && !r.IsGone() && !r.IsOffline() {
			r.failOn(err, "fetch")
		}
		if errors.Is(err, partition.ErrSyncPending) {
			r.checkSyncRequested("the next fetch")
		}
		return
	}
	request := &waitingFetch{
		partition:          r.Name,
		knownHighWatermark: r.HighWatermark(),
		read: partition.ReadRequest{
			Offset:           position.Offset,
			Epoch:            position.Epoch,
			LastFetchedEpoch: position.LastFetchedEpoch,
			MaxBytes:         b.sim.plan.fetchBytes,
			MinOneBatch:      true,
			Replica: &partition.ReplicaRead{
				ID:          b.id,
				BrokerEpoch: b.lifecycle.Epoch(),
				LogStart:    position.LogStart,
			},
		},
	}
	apply := func(response replica.FetchResponse) {
		var pending partition.PendingCommit
		action := r.HandleFetch(position, response, &pending)
		b.finishCommit(&pending, (*partition.PendingCommit).RunHere)
		switch action.Kind {
		case replica.Truncate:
			b.tracef("truncates %v from %d to %d", r.Name, position.Offset, action.Offset)
			b.sim.count(truncations)
		case replica.Restart:
			b.tracef("restarts %v at %d: %v", r.Name, action.Offset, action.Err)
			b.sim.count(logRestarts)
		// AwaitSnapshot retries while the follower downloads a producer snapshot from the remote
		// log.
		case replica.Retry, replica.AwaitSnapshot:
			again(8*action.Delay, 0 /* failures */) // fewer retries make a run cheaper
			return
		}
		r.fetch(leader, epoch, 0 /* failures */)
	}
	if failures == 0 {
		// The health monitor reports a leader whose response is overdue. 0 means that none is due.
		r.responseDue = b.scheduler.now + b.sim.plan.timeouts.fetchWait
	}
	// call sends a request over the simulated network. serve runs on the leader, and done here.
	call(b.process, leader, rpc[replica.FetchResponse]{
		interBroker: true,
		timeout:     b.sim.plan.timeouts.fetchWait + b.sim.plan.timeouts.request,
		serve:       func(n *node, respond func(replica.FetchResponse)) { n.broker.serveFetch(request, respond) },
		done: func(response replica.FetchResponse, err error) {
			if err != nil {
				again(replica.Backoff(failures+5), failures+1) // a longer backoff makes a run cheaper
				return
			}
			if epoch == r.fetchEpoch {
				r.responseDue = 0
			}
			if len(response.Records) == 0 {
				apply(response)
				return
			}
			b.afterSlowOrHungDisk(func() { apply(response) })
		},
	})
}

// waitingFetch is a follower's fetch on the leader.
type waitingFetch struct {
	partition          moldau.TopicPartition
	read               partition.ReadRequest
	knownHighWatermark moldau.Offset
	respond            func(replica.FetchResponse)
	timeout            *event
	readAt             replicaState // at the last read that found nothing new
}

// replicaState holds the values whose change wakes a waiting fetch.
type replicaState struct {
	leadership         *partition.Leadership
	end, highWatermark moldau.Offset
	gone               bool
}

func (r *localReplica) state() replicaState {
	return replicaState{r.Leadership(), r.log.End(), r.HighWatermark(), r.IsGone()}
}

// serveFetch answers a follower's fetch, or keeps it until there is news. b may be nil.
func (b *broker) serveFetch(f *waitingFetch, respond func(replica.FetchResponse)) {
	var r *localReplica
	if b.isServing() {
		r = b.replica(f.partition)
	}
	if r == nil {
		respond(replica.FetchResponse{Code: errcode.NotLeaderOrFollower})
		return
	}
	// The health monitor notes which followers still fetch. If one stops, this leader may be
	// deposed.
	b.monitor.Fetched(f.read.Replica.ID, b.Now().Add(b.sim.plan.timeouts.fetchWait))
	f.respond = respond
	if r.tryRespond(f, false /* expired */) {
		return
	}
	r.waiting = append(r.waiting, f)
	f.timeout = b.after(b.sim.plan.timeouts.fetchWait, func() {
		r.waiting = slices.DeleteFunc(r.waiting, func(other *waitingFetch) bool { return other == f })
		r.tryRespond(f, true /* expired */)
	})
}

func (r *localReplica) serveWaitingFetches() {
	for i := 0; i < len(r.waiting); i++ {
		if f := r.waiting[i]; f.readAt != r.state() && r.tryRespond(f, false /* expired */) {
			f.timeout.cancel()
			r.waiting = slices.Delete(r.waiting, i, i+1)
			i = -1 // start over, because the read may have advanced the high watermark
		}
	}
}

// tryRespond reads for f, and responds if the result is news for the follower or f has expired.
func (r *localReplica) tryRespond(f *waitingFetch, expired bool) bool {
	f.read.Replica.Brokers = r.broker.image
	// The verdict is the controller's view of the brokers' health. A follower that it regards as
	// unfit is kept out of the ISR unless the ISR needs it.
	verdict := r.broker.monitor.Status().Verdict
	f.read.Replica.Suspected = !verdict.CanFollow(f.read.Replica.ID, r.broker.id)
	f.read.Replica.OnlySlow = verdict.IsOnlySlow(f.read.Replica.ID)
	result := r.Read(f.read)
	if result.ISRUnsettled { // the leader may have an ISR change to propose
		r.broker.scheduleISRCheck()
	}
	failed := result.Code != errcode.None || result.Diverging
	hasNews := result.Region.Len != 0 || result.HighWatermark > f.knownHighWatermark
	if !expired && !failed && !hasNews {
		f.readAt = r.state()
		return false
	}
	// CompactionRemovals, a Moldau extension, describes the tombstones and markers that compaction
	// has removed from the leader's log.
	f.respond(replica.FetchResponse{
		Code:               result.Code,
		HighWatermark:      result.HighWatermark,
		LogStart:           result.LogStartOffset,
		CompactionRemovals: result.CompactionRemovals,
		Tombstones:         result.Tombstones,
		Records:            r.copyRecords(result),
		Diverging:          result.Diverging,
		DivergingEpoch:     result.DivergeEpoch,
		DivergingEnd:       result.DivergeEnd,
	})
	return true
}

// copyRecords returns the records of result and releases its region.
func (r *localReplica) copyRecords(result partition.ReadResult) []byte {
	if result.Region.Len == 0 {
		return nil
	}
	defer result.Region.Release()
	records, err := result.Region.Append(nil)
	r.failOn(err, "read")
	return records
}

// consume serves a consumer's fetch, which any replica may answer.
func (b *broker) consume(tp moldau.TopicPartition, offset moldau.Offset, readCommitted bool) (consumed, errcode.Code) {
	r := b.replica(tp)
	if r == nil {
		return consumed{}, errcode.NotLeaderOrFollower
	}
	request := partition.ReadRequest{
		Offset:           offset,
		Epoch:            ident.NoEpoch,
		LastFetchedEpoch: ident.NoEpoch,
		MaxBytes:         2048,
		MinOneBatch:      true,
		Committed:        readCommitted,
		AnyReplica:       true,
	}
	result := r.Read(request)
	if result.Code == errcode.OffsetOutOfRange && offset >= r.LogStart() && offset <= r.HighWatermark() {
		b.scheduler.failf("INV-S1: offset %d of %v is out of range on broker %d, whose log starts at %d",
			offset, tp, b.id, r.LogStart())
	}
	if result.Remote == nil { // the records are in the local log
		return consumed{r.copyRecords(result), result.Aborted}, result.Code
	}
	c, found, err := r.readRemote(b.store, result.Remote, request, result.End)
	switch {
	case err != nil:
		return consumed{}, errcode.KafkaStorageError
	case !found: // remote storage has no later batch, so continue with the local log
		return b.consume(tp, result.Remote.LocalStart, readCommitted)
	}
	b.sim.count(remoteReads)
	slices.SortFunc(c.aborted, func(a, b commitlog.AbortedTxn) int { return cmp.Compare(a.First, b.First) })
	c.aborted = slices.Compact(c.aborted) // the tiers may overlap
	return c, errcode.None
}
