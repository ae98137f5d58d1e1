package partition

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/replica"
)

// Leadership is the partition's leader and ISR state from the cluster metadata.
type Leadership struct {
	Self           moldau.BrokerID
	Leader         moldau.BrokerID // NoBroker if the partition has no leader
	Epoch          moldau.LeaderEpoch
	PartitionEpoch int32
	Replicas       []moldau.BrokerID
	InSync         []moldau.BrokerID
	Recovering     bool // the leader was elected uncleanly and has not reported its recovery (KIP-704)
}

func (l *Leadership) isLeader() bool { return l.Leader == l.Self && l.Leader != moldau.NoBroker }

// Leadership returns the state that was applied last. The caller must not modify it.
func (p *Partition) Leadership() *Leadership { return p.leadership.Load() }

// IsLeader reports whether this replica is the leader, or will be once its log is open.
func (p *Partition) IsLeader() bool { return p.Leadership().isLeader() }

// Epoch returns the current leader epoch.
func (p *Partition) Epoch() moldau.LeaderEpoch { return p.Leadership().Epoch }

// BecomeLeader makes this replica the leader in a new epoch, or updates the replicas and ISR of the
// current epoch. It ignores l.Leader. While the partition is loading, FinishLoading completes the
// transition.
func (p *Partition) BecomeLeader(l Leadership) error {
	l.Leader = l.Self
	p.mu.Lock()
	var n notifications
	var err error
	if state(p.state.Load()) == online {
		n, err = p.becomeLeaderLocked(&l)
	}
	p.leadership.Store(&l)
	p.mu.Unlock()
	p.notify(n)
	return err
}

// becomeLeaderLocked applies l. A new epoch enters the leader epoch cache before any request is
// served in it.
func (p *Partition) becomeLeaderLocked(l *Leadership) (notifications, error) {
	cfg := replica.Config{Self: l.Self, Epoch: l.Epoch, Began: p.flusher.env.Clock.Now(), Replicas: l.Replicas, InSync: l.InSync}
	if p.mu.leader != nil && p.mu.leader.Epoch() == l.Epoch {
		return p.reconfigureLocked(cfg), nil
	}
	p.applyConfigLocked(&cfg)
	if err := p.log.Load().AssignEpoch(l.Epoch); err != nil {
		return p.failLocked(err), err
	}
	end := p.log.Load().End()
	p.epochStartOffset.Store(int64(end))
	p.mu.verifications = nil // a new epoch invalidates all verification guards
	p.mu.leader = replica.NewLeader(cfg, end, min(p.log.Load().RecoveryPoint(), end), min(p.HighWatermark(), end))
	n := p.publishHighWatermarkLocked()
	n.readable = -1 // wake fetches in the old epoch so that they are fenced (W-45)
	return n, nil
}

// BecomeFollower makes this replica a follower of l.Leader, which may be NoBroker. It also works
// while the partition is loading.
//
// Pending appends fail with NOT_LEADER_OR_FOLLOWER. They are removed under the same lock that ends
// the leadership, because a follower's log may be truncated and its high watermark then passes
// other records at the same offsets.
func (p *Partition) BecomeFollower(l Leadership) {
	p.mu.Lock()
	n := notifications{done: p.mu.waiting.popAll(), code: moldau.NotLeaderOrFollower}
	if old := p.leadership.Swap(&l); old.Epoch != l.Epoch || old.Leader != l.Leader {
		n.readable = -1
	}
	p.mu.leader, p.mu.verifications = nil, nil
	p.mu.Unlock()
	p.notify(n)
}

// leadsLocked reports whether this replica is the leader in the epoch that opts expects.
func (p *Partition) leadsLocked(opts AppendOptions) bool {
	return p.mu.leader != nil && (opts.ExpectedEpoch == nil || *opts.ExpectedEpoch == p.mu.leader.Epoch())
}

// reconfigureLocked updates the current leader state from cfg and the topic config.
func (p *Partition) reconfigureLocked(cfg replica.Config) notifications {
	p.applyConfigLocked(&cfg)
	p.mu.leader.Reconfigured(cfg)
	return p.publishHighWatermarkLocked()
}

// applyConfigLocked copies min.insync.replicas and the durability mode from the topic config to
// cfg.
func (p *Partition) applyConfigLocked(cfg *replica.Config) {
	s := p.settings.Load()
	cfg.MinInSync, cfg.Durable = s.MinInSync, s.durable()
	if cfg.Durable {
		p.flusher.enqueue(p) // earlier appends may be unsynced
	}
}

// HighWatermarkCaughtUp reports whether the high watermark has reached the start offset of the
// current leader epoch. Until then, records acknowledged by the previous leader, or by this broker
// before a restart, may be above it, so it must not be reported as the latest offset.
func (p *Partition) HighWatermarkCaughtUp() bool {
	return p.highWatermark.Load() >= p.epochStartOffset.Load()
}

// CheckEpoch validates a client's current leader epoch against the partition's (W-46). NoEpoch is
// always valid.
func (p *Partition) CheckEpoch(clientEpoch moldau.LeaderEpoch) moldau.Code {
	switch current := p.Epoch(); {
	case clientEpoch == moldau.NoEpoch || clientEpoch == current:
		return moldau.None
	case clientEpoch < current:
		return moldau.FencedLeaderEpoch
	default:
		return moldau.UnknownLeaderEpoch
	}
}
