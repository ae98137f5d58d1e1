package partition

import (
	"slices"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Leadership is the partition's leader and ISR state from the cluster metadata.
type Leadership struct {
	Self           ident.BrokerID
	Leader         ident.BrokerID // NoBroker if the partition has no leader
	Epoch          ident.LeaderEpoch
	PartitionEpoch int32
	Replicas       []ident.BrokerID
	InSync         []ident.BrokerID
	NewReplicas    []ident.BrokerID      // that a reassignment is adding; only for metrics
	Adding         int                   // how many more replicas there are than before the reassignment
	IsLeaving      bool                  // a reassignment is removing Self
	Recovering     bool                  // the leader was elected uncleanly and has not reported its recovery (KIP-704)
	InELR          bool                  // Self is an eligible leader replica (KIP-966)
	Elections      staterecord.Elections // the last epochs whose leaders came from outside the ISR
	// Suspended is not from the metadata. It is true while the leader rejects requests, because
	// its log does not continue the remote log yet, has a leader epoch that the metadata has not
	// reached, or is a copy from another cluster that must be truncated before it becomes writable.
	Suspended bool
}

// LeadershipOf returns the leadership that the metadata s gives the replica on broker self.
func LeadershipOf(self ident.BrokerID, s *metadata.Partition) Leadership {
	return Leadership{
		Self:           self,
		Leader:         s.Leader,
		Epoch:          s.LeaderEpoch,
		PartitionEpoch: s.PartitionEpoch,
		Replicas:       s.Replicas,
		InSync:         s.ISR,
		InELR:          slices.Contains(s.ReassignmentAndELR().ELR, self),
		NewReplicas:    s.ReassignmentAndELR().Adding,
		Adding:         len(s.Replicas) - s.ReplicationFactor(),
		IsLeaving:      slices.Contains(s.ReassignmentAndELR().Removing, self),
		Recovering:     s.Recovering,
		Elections:      s.Elections,
	}
}

func (l *Leadership) isLeader() bool { return l.Leader == l.Self && l.Leader != ident.NoBroker }

// IsInSync reports whether Self is in the ISR.
func (l *Leadership) IsInSync() bool { return slices.Contains(l.InSync, l.Self) }

// Leadership returns the state that was applied last. The caller must not modify it.
func (p *Partition) Leadership() *Leadership { return p.leadership.Load() }

// IsLeader reports whether this replica is the leader, or will be once its log is open.
func (p *Partition) IsLeader() bool { return p.Leadership().isLeader() }

// Epoch returns the current leader epoch.
func (p *Partition) Epoch() ident.LeaderEpoch { return p.Leadership().Epoch }

// BecomeLeader makes this replica the leader in a new epoch, or updates the replicas and ISR of the
// current epoch. It ignores l.Leader. s is the topic config from the same metadata image as l; both
// take effect at once. While the partition is loading, FinishLoading completes the transition.
func (p *Partition) BecomeLeader(l Leadership, s *Settings) error {
	l.Leader = l.Self
	p.mu.Lock()
	p.setSettingsLocked(s)
	var toNotify notifications
	var err error
	if state(p.state.Load()) == online {
		toNotify, err = p.becomeLeaderLocked(l)
	} else {
		p.leadership.Store(&l)
	}
	p.mu.Unlock()
	p.notify(toNotify)
	return err
}

// becomeLeaderLocked applies l. A new epoch enters the leader epoch cache before any request is
// served in it. That costs no I/O. It returns the waiting requests to wake, which the caller
// passes to notify once it has released the mutex.
func (p *Partition) becomeLeaderLocked(l Leadership) (notifications, error) {
	// A log is unverified if it was written under metadata that the cluster has lost, until it has
	// led or has matched a leader's.
	if p.Unverified() && replica.IsEpochUsed(l.Epoch, p.log.Load().LatestEpoch()) {
		// The lost metadata gave out this epoch before. The replica does not serve until the broker
		// has got a higher one from the controller.
		l.Suspended = true
		p.leadership.Store(&l)
		return notifications{}, nil
	}
	// A corrupt log may continue beyond the corruption, so it is kept for a repair.
	if log := p.log.Load(); log.Corruption() == nil && !replica.ContinuesRemote(log, p.RemoteLog()) {
		return p.suspendLeaderLocked(l), nil
	}
	// The failover of a mirrored topic may have to truncate the log first.
	if toNotify, suspended := p.suspendForFailoverLocked(l); suspended {
		return toNotify, nil
	}
	l.Suspended = false
	p.mu.logRestart = nil
	defer p.leadership.Store(&l)
	newEpoch := p.mu.leader == nil || p.mu.leader.Epoch() != l.Epoch
	if newEpoch {
		if err := p.log.Load().AssignEpoch(l.Epoch); err != nil {
			return p.failLocked(err), err
		}
		p.unverified.Store(false) // the other replicas now follow this log
		p.offsets.epochStart.Store(int64(p.log.Load().End()))
		p.mu.verifications = nil // a new epoch invalidates the guards of transactions (KIP-890)
		p.findInterruptedLocked(l.Epoch)
	}
	toNotify := p.configureLeaderLocked(&l)
	p.applyRemoteStartLocked() // takes over the log start offset of the remote log
	// Wake the followers' fetches. One that has left the ISR can only return by a new read.
	toNotify.appended = -1 // a negative byte count wakes them regardless of their minimum
	if newEpoch {
		toNotify.stateChanged = true // wake fetches in the old epoch so that they are fenced (W-45)
	}
	return toNotify, nil
}

// configureLeaderLocked creates or updates the leader state from l and the topic config.
//
// If the ISR is below its minimum size, the high watermark cannot advance, so pending appends fail
// with NOT_ENOUGH_REPLICAS_AFTER_APPEND instead of timing out. They may still be committed later.
func (p *Partition) configureLeaderLocked(l *Leadership) notifications {
	s := p.settings.Load()
	log := p.log.Load()
	now := p.flusher().env.Clock.Now()
	cfg := replica.Config{
		Self:            l.Self,
		Epoch:           l.Epoch,
		PartitionEpoch:  l.PartitionEpoch,
		Replicas:        l.Replicas,
		InSync:          l.InSync,
		Adding:          l.Adding,
		IsLeaving:       l.IsLeaving,
		ElectsPreferred: s.ElectsPreferred,
		Recovering:      l.Recovering,
		MinInSync:       s.MinInSync,
		Durable:         s.durable(),
		MaxLag:          s.ReplicaLagMax,
	}
	end := log.End()
	flushed := min(log.Durable(), end)
	if p.mu.leader == nil {
		committed := max(p.HighWatermark(), p.RemoteLog().End()) // only committed records are uploaded
		p.mu.leader = replica.NewLeader(cfg, end, flushed, min(committed, end), now)
	} else {
		p.mu.leader.Reconfigured(cfg, now)
		p.mu.leader.Flushed(flushed)
	}
	if cfg.Durable && flushed < end { // the high watermark waits for the sync
		p.requestSync(nil /* pending */)
	}
	toNotify := p.publishHighWatermarkLocked()
	if !p.mu.leader.EnoughInSync() && toNotify.code == errcode.None {
		toNotify.done = append(toNotify.done, p.mu.waiting.popAll()...)
		toNotify.code = errcode.NotEnoughReplicasAfterAppend
	}
	return toNotify
}

// BecomeFollower makes this replica a follower of l.Leader, which may be NoBroker. It also works
// while the partition is loading.
//
// Pending appends fail with NOT_LEADER_OR_FOLLOWER. They are removed under the same lock that ends
// the leadership, because a follower's log may be truncated and its high watermark then passes
// other records at the same offsets.
func (p *Partition) BecomeFollower(l Leadership) {
	p.mu.Lock()
	toNotify := notifications{done: p.popWaitersLocked(), code: errcode.NotLeaderOrFollower}
	old := p.leadership.Swap(&l)
	if old.Epoch != l.Epoch || old.Leader != l.Leader {
		toNotify.stateChanged = true
		p.mu.logRestart = nil // abandons a restart of the log from the remote log
	}
	if old.IsInSync() && !l.IsInSync() {
		toNotify.stateChanged = true // its consumers must return to the leader
	}
	p.mu.leader, p.mu.verifications = nil, nil
	p.mu.Unlock()
	p.notify(toNotify)
}

// leadsLocked reports whether this replica is the leader in the epoch that opts expects.
func (p *Partition) leadsLocked(opts AppendOptions) bool {
	if p.mu.leader == nil {
		return false
	}
	return opts.ExpectedEpoch == nil || *opts.ExpectedEpoch == p.mu.leader.Epoch()
}

// HighWatermarkCaughtUp reports whether the high watermark has reached the start offset of the
// current leader epoch. Until then, records acknowledged by the previous leader, or by this broker
// before a restart, may be above it, so it must not be reported as the latest offset.
func (p *Partition) HighWatermarkCaughtUp() bool {
	return p.offsets.highWatermark.Load() >= p.offsets.epochStart.Load()
}

// AwaitsRecoverySync reports whether this leader still has to sync the log that it has recovered
// after a crash. Until then its high watermark comes from a checkpoint, and may be below
// acknowledged records. A caller asks before it reads, so that false applies to the result.
func (p *Partition) AwaitsRecoverySync() bool {
	return p.hasUnsyncedRecovery.Load() && !p.HighWatermarkCaughtUp()
}

// Check validates a client's current leader epoch (W-46), where NoEpoch is always valid. With
// leaderOnly, it then returns NOT_LEADER_OR_FOLLOWER unless this replica is the leader. A suspended
// leader returns that code in any case.
func (l *Leadership) Check(clientEpoch ident.LeaderEpoch, leaderOnly bool) errcode.Code {
	switch {
	case clientEpoch != ident.NoEpoch && clientEpoch < l.Epoch:
		return errcode.FencedLeaderEpoch
	case clientEpoch > l.Epoch:
		return errcode.UnknownLeaderEpoch
	case leaderOnly && !l.isLeader(), l.Suspended:
		return errcode.NotLeaderOrFollower
	}
	return errcode.None
}

// InEpoch reports whether the partition is still in the leader epoch of l. Code that reads the log
// without the mutex calls it afterwards, because a former leader's log may be truncated and
// rewritten during the read.
func (p *Partition) InEpoch(l *Leadership) bool {
	current := p.Leadership()
	return current.Epoch == l.Epoch && current.Leader == l.Leader && current.Suspended == l.Suspended
}
