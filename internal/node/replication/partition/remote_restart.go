package partition

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// remoteRestart is a pending restart of the local log at the end of a remote segment. A follower
// needs one if the leader has the next records only in tiered storage, and a leader if its log does
// not continue the remote log. The steps are:
//
//  1. notifyTier makes tiered storage download the segment's producer snapshot, which arrives
//     through RestartFromRemote.
//  2. The partition's files are created, if it has none.
//  3. A CheckpointRequest lowers the offsets in the log directory's checkpoint files, so that they
//     hold for both the old and the new log if the broker crashes.
//  4. FinishCheckpoint replaces the log, and a leader begins to serve.
//
// The local log is unchanged until step 4, so a change of role can abandon the restart.
type remoteRestart struct {
	at moldau.Offset
	// segment ends at at. It is zero if the remote log has no segments, and no snapshot is needed.
	segment  metadata.RemoteSegment
	snapshot []byte
	// keepsPrefix makes step 4 a truncation. A leader needs one if a topic copied from another
	// cluster fails over to an earlier, consistent point.
	keepsPrefix bool
}

func (r *remoteRestart) needsSnapshot() bool {
	return r != nil && r.segment != (metadata.RemoteSegment{}) && r.snapshot == nil
}

// WantedSnapshot returns the remote segment whose producer snapshot the replica is waiting for.
func (p *Partition) WantedSnapshot() (metadata.RemoteSegment, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r := p.mu.logRestart; r.needsSnapshot() && p.Online() {
		return r.segment, true
	}
	return metadata.RemoteSegment{}, false
}

// RestartFromRemote starts to replace the local log with an empty one at s.End that has the given
// producer snapshot, which it retains. It does not block, and does nothing unless WantedSnapshot
// returns s. The only error is an invalid snapshot.
func (p *Partition) RestartFromRemote(s metadata.RemoteSegment, snapshot []byte) error {
	if err := commitlog.CheckSnapshot(snapshot); err != nil {
		return fmt.Errorf("restart %v at offset %d: %w", p.Name, s.End, err)
	}
	p.mu.Lock()
	if r := p.mu.logRestart; r.needsSnapshot() && r.segment == s {
		r.snapshot = snapshot
	}
	p.mu.Unlock()
	p.continueRestart()
	return nil
}

// DiscardedTail reports whether this replica has become the leader with a log that did not continue
// the remote log. Any committed records after the remote log were lost then.
func (p *Partition) DiscardedTail() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.discardedTail
}

// beginRestartLocked makes r the pending restart, unless it is already.
func (p *Partition) beginRestartLocked(r remoteRestart) {
	old := p.mu.logRestart
	if old != nil && old.at == r.at && old.segment == r.segment && old.keepsPrefix == r.keepsPrefix {
		return
	}
	p.mu.logRestart = &r
	if r.needsSnapshot() {
		p.notifyTier()
	}
}

// suspendLeaderLocked makes the leader reject requests until its log has restarted at the end of
// the remote log. It returns what the caller must deliver once it has released the mutex.
func (p *Partition) suspendLeaderLocked(l Leadership) notifications {
	remote, log := p.RemoteLog(), p.log.Load()
	r := remoteRestart{at: remote.End()}
	if n := remote.Len(); n > 0 {
		r.segment = remote.At(n - 1)
	}
	if p.mu.logRestart == nil && !log.NeedsCreate() {
		p.flusher().logger.Warn("the leader's local log does not continue the log in tiered storage; discarding it",
			"partition", p.Name.String(), "log_end", int64(log.End()), "remote_log_end", int64(r.at))
	}
	p.mu.discardedTail = true
	return p.suspendLocked(l, r)
}

// suspendLocked makes the leader reject requests until r is finished.
func (p *Partition) suspendLocked(l Leadership, r remoteRestart) notifications {
	p.beginRestartLocked(r)
	l.Suspended = true
	p.leadership.Store(&l)
	p.mu.leader = nil
	p.mu.verifications = nil
	return notifications{
		done:         p.popWaitersLocked(),
		code:         errcode.NotLeaderOrFollower,
		stateChanged: true,
		logRestart:   true,
	}
}

// continueRestart starts step 2 or 3 of the pending restart, if it can take one. The caller must
// not hold the mutex.
func (p *Partition) continueRestart() {
	p.mu.Lock()
	r, log := p.mu.logRestart, p.Log()
	isDue := r != nil && !r.needsSnapshot()
	isLogFree := log != nil && p.checkpointRequest.Load() == nil
	if !isDue || !isLogFree {
		p.mu.Unlock()
		return
	}
	hasFiles := !log.NeedsCreate()
	if hasFiles {
		p.checkpointRequest.Store(p.restartRequest(r, log))
	}
	p.mu.Unlock()
	if hasFiles {
		p.logDir.Load().Checkpoint(p)
	} else {
		p.Writable() // starts to create the files
	}
}

// restartRequest returns the request of step 3.
func (p *Partition) restartRequest(r *remoteRestart, log *commitlog.Log) *CheckpointRequest {
	request := &CheckpointRequest{
		Truncates:  true, // the checkpointed recovery point may be at most Floor, which is 0 by default
		Committed:  true, // so may the high watermark, because committed records are removed
		log:        log,
		to:         r.at,
		logRestart: r,
	}
	if r.keepsPrefix {
		request.Floor = log.RecoveryPointBefore(r.at)
		return request
	}
	request.Restarts = true
	// If the local log may have committed records that the remote log contradicts, they are first
	// copied to a directory for the operator. Local is what this replica knows about that, such as
	// its high watermark.
	request.discard = replica.JudgeRemoteRestart(log, p.Local(log))
	return request
}

// finishRestartLocked is step 4.
func (p *Partition) finishRestartLocked(request *CheckpointRequest) (notifications, error) {
	r := request.logRestart
	toNotify, err := p.truncateLocked(request)
	if err != nil {
		return toNotify, err
	}
	end := request.log.End()
	isDone := end == r.at || (end < r.at && r.keepsPrefix) // a truncation removes whole batches
	if !isDone {                                           // the log is unchanged, and the restart stays pending
		return toNotify, nil
	}
	p.mu.logRestart = nil
	l := p.Leadership()
	switch {
	case l.isLeader():
		return p.becomeLeaderLocked(*l)
	case p.mu.follower != nil:
		p.mu.follower.RestartedFromRemote(r.at)
	}
	return toNotify, nil
}
