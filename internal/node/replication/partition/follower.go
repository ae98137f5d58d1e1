package partition

import (
	"errors"
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

var (
	// ErrNotFollower means that the replica does not follow in the leader epoch of a fetch.
	ErrNotFollower = errors.New("the replica is not a follower in this leader epoch")
	// ErrFetchDeferred means that the follower must finish disk work before its next fetch.
	ErrFetchDeferred = errors.New("the next fetch waits for the disk")
	// ErrSyncPending is the ErrFetchDeferred of a durable topic whose records are being synced.
	ErrSyncPending = fmt.Errorf("%w to sync", ErrFetchDeferred)
)

// NextFetch returns the position from which the follower fetches in the given leader epoch.
//
// It returns ErrFetchDeferred while the log is being opened, created or truncated, while records of a
// durable topic are not synced, or while OutrunsDisk is true.
// It then calls resume once, when the caller should try again. resume runs with the partition's mutex
// held, so it must neither block nor use the partition. Any other error, such as ErrNotFollower or
// ErrOffline, ends fetching in this epoch.
func (p *Partition) NextFetch(epoch ident.LeaderEpoch, resume func()) (replica.FetchPosition, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	reason := ErrFetchDeferred
	if !p.Loading() {
		f, log, err := p.followerLocked(epoch)
		if err != nil {
			return replica.FetchPosition{}, err
		}
		pos, ok := f.NextFetch(log, p.settings.Load().durable())
		switch {
		case !ok: // a durable topic must sync its records before it reports them
			p.requestSync(nil /* pending */)
			reason = ErrSyncPending
		case p.OutrunsDisk():
			p.flusher().copies.addWaiter(p)
		case p.mu.creating == nil && p.checkpointRequest.Load() == nil: // no disk work is pending
			return pos, nil
		}
	}
	p.mu.deferredFetches = append(p.mu.deferredFetches, resume)
	return replica.FetchPosition{}, reason
}

// resumeFetchesLocked notifies the callers for which NextFetch has returned ErrFetchDeferred.
func (p *Partition) resumeFetchesLocked() {
	for _, resume := range p.mu.deferredFetches {
		resume()
	}
	clear(p.mu.deferredFetches)
	p.mu.deferredFetches = p.mu.deferredFetches[:0]
}

// followerLocked returns the follower state and the log, if the replica follows in epoch and its
// log can be written.
func (p *Partition) followerLocked(epoch ident.LeaderEpoch) (*replica.Follower, *commitlog.Log, error) {
	l, log := p.Leadership(), p.Log()
	switch {
	case l.isLeader() || l.Epoch != epoch:
		return nil, nil, ErrNotFollower
	case log == nil:
		return nil, nil, ErrOffline
	case log.Corruption() != nil:
		return nil, nil, log.Corruption()
	}
	if p.mu.follower == nil || p.mu.follower.Epoch() != epoch {
		p.mu.follower = replica.NewFollower(epoch)
	}
	// Unlike in Kafka, a truncation first copies records that may have been committed to a
	// directory for the operator. The follower decides that from this state of the replica.
	p.mu.follower.Local = p.Local(log)
	return p.mu.follower, log, nil
}

// HandleFetch applies the leader's response to a fetch at pos, and returns what it did. It does not
// retain r.Records. The caller then waits for the action's delay and calls NextFetch.
//
// A response from an earlier leader epoch changes nothing (KAFKA-13207), and neither does one that
// finds the partition without files. One that finds the disk full appends nothing, and only
// advances the log start offset and the high watermark. The result of all three is a Retry. A
// Truncate, or a Restart that replaces the log with an empty one at another offset, is only
// started: see CheckpointRequest. An I/O error takes the partition offline. pending may be nil.
func (p *Partition) HandleFetch(
	pos replica.FetchPosition, r replica.FetchResponse, pending *PendingCommit,
) replica.Action {
	p.mu.Lock()
	before := p.checkpointRequest.Load()
	action, toNotify := p.handleFetchLocked(pos, r, pending)
	requested := p.checkpointRequest.Load() != before
	p.mu.Unlock()
	p.notify(toNotify)
	switch {
	case requested:
		p.logDir.Load().Checkpoint(p)
	case errors.Is(action.Err, commitlog.ErrNotCreated):
		p.Writable() // starts to create the files
	}
	return action
}

// handleFetchLocked also returns the waiting requests to wake once the mutex is released.
func (p *Partition) handleFetchLocked(
	pos replica.FetchPosition, r replica.FetchResponse, pending *PendingCommit,
) (replica.Action, notifications) {
	follower, log, err := p.followerLocked(pos.Epoch)
	if err != nil || p.checkpointRequest.Load() != nil {
		return replica.Action{Kind: replica.Retry}, notifications{} // NextFetch reports the reason
	}
	action := follower.HandleResponse(log, pos.Offset, r)
	if r.HighWatermark >= 0 { // most errors come without one
		p.offsets.leaderHighWatermark.Store(int64(r.HighWatermark))
	}
	switch {
	case action.Kind == replica.Retry:
		return action, notifications{}
	case action.Kind == replica.Verified:
		// The log was unverified, because it predates a loss of the cluster's metadata. It has now
		// been found to match the leader's.
		p.unverified.Store(false)
		return action, notifications{}
	case action.Kind == replica.AwaitSnapshot: // the next records are only in the remote log
		p.beginRestartLocked(remoteRestart{at: action.Segment.End, segment: action.Segment})
		return action, notifications{}
	}
	p.mu.logRestart = nil // the follower needs no restart from the remote log any more
	switch {
	case log.NeedsCreate() && (action.Kind != replica.Append || len(action.Records) > 0):
		return replica.Action{
			Kind:  replica.Retry,
			Err:   commitlog.ErrNotCreated,
			Delay: follower.Fail(nil /* err */).Delay, // the next backoff
		}, notifications{}
	case action.Kind != replica.Append: // a truncation or a restart
		p.requestTruncationLocked(log, pos.Epoch, action)
		return action, notifications{}
	}
	if p.unverified.Load() { // only an empty log gets here without having been compared
		p.unverified.Store(false)
	}
	// This log now also lacks the tombstones and markers that the leader's compaction has removed,
	// all of them below End. If this replica becomes the leader, it reports that offset to its own
	// followers.
	p.raiseRemovalsEndLocked(r.CompactionRemovals.End)
	if len(action.Records) > 0 {
		err = p.inheritTombstonesLocked(log, &r)
	}
	if err == nil {
		err = p.appendReplicatedLocked(log, action.Records, r.Written, pending)
	}
	hw := min(action.HighWatermark, log.End())
	start := min(action.LogStart, log.End())
	switch {
	case err == nil:
		follower.Appended()
	case commitlog.IsTransient(err):
		action = follower.Fail(err)
		err = nil // the offsets still advance, so that deletions can free a full disk
	}
	if err == nil && start > pos.LogStart {
		// DeleteRecords waits for the log start offset of the next fetch, so that must be durable.
		err = log.AdvanceStart(start)
		p.checkpointRequest.Store(&CheckpointRequest{})
	}
	if err != nil {
		p.flusher().logger.Error("append of replicated records failed; partition is offline",
			"partition", p.Name.String(), "error", err)
		return replica.Action{Kind: replica.Retry}, p.failLocked(err)
	}
	toNotify := p.publishOffsetsLocked(max(p.HighWatermark(), hw)) // a new leader may report a lower one
	if start > pos.LogStart {
		toNotify.stateChanged = true // wake fetches that are now out of range (W-45)
	}
	return action, toNotify
}

// Lag returns how many committed records a follower lacks, according to the leader's last response.
func (p *Partition) Lag() int64 {
	log := p.Log()
	if log == nil {
		return 0
	}
	return max(p.offsets.leaderHighWatermark.Load()-int64(log.End()), 0)
}

// isDiskFull reports whether a follower must not append. Like a producer, it leaves the reserved
// space of a full disk to the internal topics. The exception is a mirrored topic that is being made
// writable (promoted), which may use that space to finish.
func (p *Partition) isDiskFull() bool {
	return p.LogDir().Space().Level == SpaceFull && !ident.MayUseDiskReserve(p.Name.Topic) && !p.isPromoting()
}

// appendReplicatedLocked appends batches from the leader.
func (p *Partition) appendReplicatedLocked(
	log *commitlog.Log, batches []byte, written moldau.Timestamp, pending *PendingCommit,
) error {
	if len(batches) == 0 {
		return nil
	}
	if p.isDiskFull() {
		return fmt.Errorf("%w: %s", commitlog.ErrNoSpace, p.LogDir().FullMessage())
	}
	if p.Lag() > 0 {
		p.hasCopied.Store(true)
	}
	end := log.End()
	rolled, err := log.AppendCopied(batches, written)
	p.mu.unsynced.rolled = p.mu.unsynced.rolled || rolled
	if records := int64(log.End() - end); records > 0 {
		p.requestFlushLocked(int64(len(batches)), records, pending)
	}
	return err
}

// CheckpointRequest asks for the checkpoints of a replica's log directory to be written before a
// follower fetches again or a log restarts from the remote log.
// One write serves all the partitions that a leader change affects.
//
// The zero value asks for the log start offset. Any other precedes a truncation. Until it is
// finished, every checkpoint must hold offsets that are true both before and after the truncation,
// because a crash may leave the log in any state between the two.
type CheckpointRequest struct {
	// Truncates means that the recovery point may be at most Floor.
	Truncates bool
	Floor     moldau.Offset
	// Committed means that records below the high watermark are removed. The high watermark may be
	// at most Floor, and no record counts as compacted.
	Committed bool
	// Restarts means that the log is replaced with an empty one. Its start offset may move in
	// either direction, so the checkpoint of log start offsets must leave the partition out.
	Restarts bool

	log        *commitlog.Log
	epoch      ident.LeaderEpoch
	to         moldau.Offset   // the new log end offset
	discard    replica.Discard // the records to copy for the operator first; zero once that is done
	logRestart *remoteRestart  // nil unless the log restarts from the remote log
}

// CheckpointRequest returns the unfinished request, or nil. It takes no lock.
func (p *Partition) CheckpointRequest() *CheckpointRequest { return p.checkpointRequest.Load() }

func (p *Partition) requestTruncationLocked(log *commitlog.Log, epoch ident.LeaderEpoch, action replica.Action) {
	r := &CheckpointRequest{
		Truncates: true,
		Restarts:  action.Kind == replica.Restart,
		log:       log,
		epoch:     epoch,
		to:        action.Offset,
	}
	r.Committed = r.Restarts || action.Offset < p.HighWatermark()
	if !r.Restarts {
		// This is the base offset of the segment that the truncation cuts.
		r.Floor = log.RecoveryPointBefore(action.Offset)
	}
	r.discard = action.Discard
	p.checkpointRequest.Store(r)
}

// FinishCheckpoint completes the CheckpointRequest and resumes fetching. If the checkpoints were
// written, it first truncates the log, unless the leader epoch has changed in the meantime. An I/O
// error takes the partition offline and is returned.
func (p *Partition) FinishCheckpoint(written bool) (err error) {
	p.mu.Lock()
	var toNotify notifications
	r := p.checkpointRequest.Load()
	switch {
	case !written || r.AwaitsSetAside() || !p.isCurrentLocked(r):
		// There is no truncation to do, or it is not safe yet: r.discard has not been copied.
	case r.logRestart != nil:
		toNotify, err = p.finishRestartLocked(r)
	default:
		toNotify, err = p.truncateLocked(r)
	}
	toNotify.logRestart = p.mu.logRestart != nil // a restart from the remote log may take its next step
	if err == nil {                              // a failed truncation keeps limiting the checkpoints
		p.checkpointRequest.Store(nil)
	}
	p.resumeFetchesLocked()
	p.mu.Unlock()
	p.notify(toNotify)
	return err
}

// errFloorMoved abandons a truncation because compaction has merged its segment with earlier ones.
var errFloorMoved = errors.New("the checkpointed recovery point is too high")

// abandonTruncationLocked handles an error that precedes a truncation. If it is transient, the next fetch or the
// end of the flush asks for the truncation again.
func (p *Partition) abandonTruncationLocked(err error) (notifications, error) {
	if !commitlog.IsTransient(err) {
		return p.failLocked(err), err
	}
	p.scheduleFlushLocked(flushRetryInterval)
	return notifications{}, nil
}

func (p *Partition) truncateLocked(r *CheckpointRequest) (toNotify notifications, err error) {
	hw, log := p.HighWatermark(), r.log
	if err := p.releaseFromJournal(log); err != nil {
		return p.abandonTruncationLocked(err)
	}
	// Readers take no lock. Hide the records first, so that none reads their replacements as
	// committed.
	if r.Restarts {
		p.offsets.highWatermark.Store(int64(min(log.Start(), r.to)))
		var snapshot []byte
		if r.logRestart != nil {
			snapshot = r.logRestart.snapshot
		}
		err = log.RestartAt(r.to, snapshot)
		if err == nil {
			hw = r.to // it must not stay below the new log start offset (KAFKA-9491)
		}
	} else {
		p.offsets.highWatermark.Store(int64(min(hw, r.to)))
		_, err = log.TruncateTo(r.to, func() error {
			if log.RecoveryPoint() < r.Floor {
				return errFloorMoved
			}
			return nil
		})
	}
	if log.Poisoned() != nil { // a write has failed
		return p.failLocked(err), err
	}
	// Any other error has left the log unchanged. The next fetch finds the divergence again.
	toNotify = p.publishOffsetsLocked(max(log.Start(), min(hw, log.End()))) // it must lie within the log
	toNotify.stateChanged = true
	p.scheduleFlushLocked(p.settings.Load().flushInterval()) // raises the recovery point again
	return toNotify, nil
}
