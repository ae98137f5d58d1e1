package replica

import (
	"slices"
	"time"

	"github.com/moldau/moldau/internal/core/health"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// membership is a follower's relation to the ISR. The high watermark waits for every follower that
// is not outOfSync; together with the leader, these are the maximal ISR.
type membership uint8

const (
	outOfSync membership = iota
	// A joining follower is about to be proposed. The high watermark waits for it, because under
	// constant appends the follower would otherwise never reach it. The leader may drop it at will.
	joining
	// A proposed follower may be in the controller's ISR, now or later, for as long as the
	// partition epoch is unchanged. Not even a rejection rules that out, because an earlier copy of
	// the request may still be in the network.
	proposed
	inSync // in the committed ISR
)

const (
	// joinLagMax is how far a follower may lag to start or continue joining. It bounds the time for
	// which a follower that was never proposed can delay commits.
	joinLagMax = time.Second
	// retryDelay follows a proposal that failed or has an unknown outcome.
	retryDelay = 100 * time.Millisecond
	// metadataDelay follows a response which implies that newer metadata is on its way.
	metadataDelay = time.Second
)

// Proposal is one partition of an AlterPartition request. It always reports that the leader
// has recovered.
type Proposal struct {
	LeaderEpoch    ident.LeaderEpoch
	PartitionEpoch int32
	InSync         []Member
}

// Member is a replica in a proposed ISR.
type Member struct {
	ID ident.BrokerID
	// Epoch is the broker epoch with which a new member fetched, so that the controller can reject
	// a broker that has restarted since (KIP-903). It is -1 for a current member: the controller
	// removes such a broker itself, which changes the partition epoch.
	Epoch ident.BrokerEpoch
}

// proposalState tracks the proposals of the current partition epoch.
type proposalState struct {
	inFlight   bool      // a proposal awaits the response of the controller
	ineligible bool      // the controller rejected a member of the last proposal
	notBefore  time.Time // earliest time of the next proposal; zero if there was no proposal
}

// Propose returns the ISR change to send to the controller, if one is due. The caller must report
// its outcome to Answered. Propose may advance the high watermark.
//
// The caller calls it every MaxLag/2, and several times per second while Unsettled is true.
func (l *Leader) Propose(brokers Brokers, now time.Time) (Proposal, bool) {
	l.dropStalledJoiners(brokers, now)
	if l.proposal.inFlight || now.Before(l.proposal.notBefore) {
		return Proposal{}, false
	}
	if p, ok := l.proposeLeaderChange(); ok {
		return p, true
	}
	var added []*progress
	var removed []ident.BrokerID
	withdraw := false
	for i := range l.followers {
		// A new member needs all committed records. A new leader's high watermark may lag, so they
		// can reach up to the offset at which its epoch started.
		switch f := &l.followers[i]; {
		case f.membership == outOfSync:
		case f.membership == inSync:
			if l.isLagging(f, now) {
				removed = append(removed, f.id)
			}
		case f.end >= max(l.highWatermark, l.epochStart) && !l.isLagging(f, now) && l.isEligible(f, brokers):
			added = append(added, f)
		case f.membership == proposed:
			// It no longer qualifies. Any accepted proposal, even of the same ISR, raises the
			// partition epoch and so invalidates the one that included it.
			withdraw = true
		}
	}
	if l.postponesExpansion(now) {
		added = nil
	}
	if len(removed) == 0 && !withdraw && !l.cfg.Recovering && len(added) == 0 {
		l.proposal = proposalState{}
		return Proposal{}, false
	}
	if l.proposal.ineligible && (len(removed) > 0 || withdraw) {
		added = nil // a member that the controller refuses must not block a removal
	}
	p := Proposal{LeaderEpoch: l.cfg.Epoch, PartitionEpoch: l.cfg.PartitionEpoch}
	for _, id := range l.cfg.InSync {
		if !slices.Contains(removed, id) {
			p.InSync = append(p.InSync, Member{ID: id, Epoch: -1}) // a current member needs no broker epoch
		}
	}
	for _, f := range added {
		f.membership = proposed
		p.InSync = append(p.InSync, Member{ID: f.id, Epoch: f.brokerEpoch})
	}
	l.proposal.inFlight = true
	return p, true
}

// RequestLeaderChange makes the next Propose give up the leadership if other replicas can take over.
// The caller has rejected an append because its disk is full.
func (l *Leader) RequestLeaderChange() { l.wantsLeaderChange = true }

// proposeLeaderChange proposes an ISR without the leader, from which the controller elects the next
// one. Its members have every record and free space, and are enough to accept writes. Replicas with
// full disks do not return to the ISR, so the leadership cannot circulate among them.
func (l *Leader) proposeLeaderChange() (Proposal, bool) {
	if !l.wantsLeaderChange {
		return Proposal{}, false
	}
	l.wantsLeaderChange = false
	p := Proposal{LeaderEpoch: l.cfg.Epoch, PartitionEpoch: l.cfg.PartitionEpoch}
	for i := range l.followers {
		if f := &l.followers[i]; f.membership == inSync && f.end == l.end && !f.diskFull {
			p.InSync = append(p.InSync, Member{ID: f.id, Epoch: -1})
		}
	}
	// Whatever the min ISR is, one replica must remain to lead.
	l.proposal.inFlight = len(p.InSync) >= max(l.minInSync(), 1)
	return p, l.proposal.inFlight
}

// Answered records the controller's response to p; code is REQUEST_TIMED_OUT if the outcome is
// unknown. A response only decides when to propose again. The ISR changes when the metadata does,
// so a response that is lost, late or from a deposed controller does no harm.
func (l *Leader) Answered(p Proposal, code errcode.Code, now time.Time) {
	if p.LeaderEpoch != l.cfg.Epoch || p.PartitionEpoch != l.cfg.PartitionEpoch {
		return
	}
	delay := retryDelay
	switch code {
	case errcode.None, errcode.NewLeaderElected, errcode.InvalidUpdateVersion, errcode.FencedLeaderEpoch,
		errcode.UnknownTopicID, errcode.UnknownTopicOrPartition:
		delay = metadataDelay
	}
	l.proposal = proposalState{ineligible: code == errcode.IneligibleReplica, notBefore: now.Add(delay)}
}

// Unsettled reports whether an ISR change is due or under way.
func (l *Leader) Unsettled() bool {
	for i := range l.followers {
		f := &l.followers[i]
		isEntering := f.membership == joining || f.membership == proposed
		mustLeave := f.membership == inSync && l.cannotKeepUp(f)
		if isEntering || mustLeave {
			return true
		}
	}
	isProposing := l.proposal.inFlight || !l.proposal.notBefore.IsZero()
	return l.cfg.Recovering || l.wantsLeaderChange || isProposing
}

// WaitsFor reports whether the follower id is in the maximal ISR.
func (l *Leader) WaitsFor(id ident.BrokerID) bool {
	f := l.follower(id)
	return f != nil && f.membership != outOfSync
}

// maybeStartJoining adds f, which has just fetched, to the maximal ISR if it has nearly caught up.
func (l *Leader) maybeStartJoining(f *progress, brokers Brokers, now time.Time) {
	if f.membership != outOfSync || l.cfg.Recovering {
		return
	}
	hasCommitted := f.end >= max(l.highWatermark, l.epochStart)
	nearlyCaughtUp := hasCommitted || now.Sub(f.caughtUpAt) <= joinLagMax
	if nearlyCaughtUp && l.isEligible(f, brokers) {
		f.membership = joining
		// Under constant appends it may never have had all records. Its lag counts from now, or it
		// would be dropped at once.
		if hasCommitted {
			f.caughtUpAt = now
		}
	}
}

// dropStalledJoiners stops waiting for joining followers that have fallen behind or been fenced.
func (l *Leader) dropStalledJoiners(brokers Brokers, now time.Time) {
	for i := range l.followers {
		f := &l.followers[i]
		if f.membership != joining {
			continue
		}
		fellBehind := now.Sub(f.caughtUpAt) > joinLagMax
		if fellBehind || !l.isEligible(f, brokers) {
			f.membership = outOfSync
		}
	}
	l.maybeAdvanceHighWatermark()
}

// isEligible reports whether f has free space, and whether its broker may join an ISR (KIP-841) and
// is still the incarnation that fetched (KIP-903).
func (l *Leader) isEligible(f *progress, brokers Brokers) bool {
	isNeeded := !l.EnoughInSync() || (f.onlySlow && len(l.cfg.InSync) < health.SlowMemberISRMin)
	if f.suspected && !isNeeded { // the controller regards it as unhealthy
		return false
	}
	b := brokers.Broker(f.id)
	if f.diskFull || b == nil || !b.Active() {
		return false
	}
	epochUnknown := f.brokerEpoch == -1
	return epochUnknown || f.brokerEpoch == b.Epoch
}

// isLagging reports whether f must leave the maximal ISR. f.end is the offset of its last
// fetch, and f.caughtUpAt the last time at which it had all of the leader's records.
func (l *Leader) isLagging(f *progress, now time.Time) bool {
	lagMax := l.cfg.MaxLag
	if f.membership == proposed && l.proposal.ineligible {
		lagMax = min(lagMax, joinLagMax) // the controller refuses it, so stop waiting soon
	}
	return (f.end < l.end && now.Sub(f.caughtUpAt) > lagMax) || l.cannotKeepUp(f)
}

// cannotKeepUp reports whether f has lost a committed record, or has no space for the next one.
func (l *Leader) cannotKeepUp(f *progress) bool {
	lostCommitted := f.end >= 0 && f.end < l.highWatermark // end is -1 until it has fetched
	lacksSpace := f.diskFull && f.end < l.end
	return lostCommitted || lacksSpace
}
