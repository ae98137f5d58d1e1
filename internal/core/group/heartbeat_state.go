package group

import (
	"encoding/binary"
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// States that a group with a heartbeat protocol has in addition to Empty and Stable (G-30).
const (
	Assigning   State = "Assigning"   // the target assignment is older than the group epoch
	Reconciling State = "Reconciling" // members are converging on the target assignment
)

// Special member epochs with which a heartbeat joins or leaves the group (G-20).
const (
	JoinEpoch        = 0
	LeaveEpoch       = -1
	StaticLeaveEpoch = -2 // a static member that intends to rejoin
)

// initialGroupEpoch is the epoch of a group before its first member joins, as in Kafka.
const initialGroupEpoch = 1

// heartbeatState is the persistent state that consumer, share and streams groups have in common:
// the members, the epochs and the hash of the subscribed topics. M is a pointer to an immutable
// member, which embeds [memberProgress].
type heartbeatState[M heartbeatMember] struct {
	persisted  bool                    // the group epoch record exists
	epoch      int32                   // the group epoch
	topicsHash int64                   // of the IDs and partition counts of the subscribed topics
	target     staterecord.TargetEpoch // epoch and time of the target assignment
	members    map[string]M            // by member ID
}

type heartbeatMember interface {
	isReconciledTo(epoch int32) bool
}

// memberProgress says how far a member has moved towards its target assignment.
type memberProgress struct {
	epoch         int32
	previousEpoch int32 // still accepted from a member that has missed a response
	state         int8  // staterecord.MemberStable, MemberRevoking or MemberAwaiting
}

// isReconciledTo reports whether the member has reached its target assignment for the given epoch.
func (p *memberProgress) isReconciledTo(epoch int32) bool {
	return p.state == staterecord.MemberStable && p.epoch == epoch
}

func newHeartbeatState[M heartbeatMember]() heartbeatState[M] {
	return heartbeatState[M]{epoch: initialGroupEpoch, members: map[string]M{}}
}

// clone returns a copy that shares only the members, which are immutable.
func (s *heartbeatState[M]) clone() heartbeatState[M] {
	copied := *s
	copied.members = maps.Clone(s.members)
	return copied
}

// hasRecords reports whether a record of an epoch or of a member is live.
func (s *heartbeatState[M]) hasRecords() bool {
	return s.persisted || s.target != staterecord.TargetEpoch{} || len(s.members) > 0
}

func (s *heartbeatState[M]) groupState() State {
	switch {
	case len(s.members) == 0:
		return Empty
	case s.isTargetStale():
		return Assigning
	}
	for _, m := range s.members { // order does not matter: any will do
		if !m.isReconciledTo(s.target.Epoch) {
			return Reconciling
		}
	}
	return Stable
}

func (s *heartbeatState[M]) hasMember(id string) bool {
	_, ok := s.members[id]
	return ok
}

// hasRoomFor reports whether id is a member, or can become one within the limit on the group size.
func (s *heartbeatState[M]) hasRoomFor(id string, membersMax int) bool {
	return len(s.members) < membersMax || s.hasMember(id)
}

// sortedMembers returns the members ordered by ID.
func (s *heartbeatState[M]) sortedMembers() []M {
	members := make([]M, 0, len(s.members))
	for _, id := range slices.Sorted(maps.Keys(s.members)) {
		members = append(members, s.members[id])
	}
	return members
}

func (s *heartbeatState[M]) countMembers(match func(M) bool) (n int) {
	for _, m := range s.members { // order does not matter: they are counted
		if match(m) {
			n++
		}
	}
	return n
}

// isTargetStale reports whether the target assignment is older than the group epoch.
func (s *heartbeatState[M]) isTargetStale() bool { return s.target.Epoch < s.epoch }

func (s *heartbeatState[M]) targetComputedAt() time.Time {
	return time.UnixMilli(int64(s.target.ComputedAt))
}

// A run of the assignor visits all members. So that their joins do not cost the square of their number,
// a group of more than smallGroupMembers has an assignment interval of at least assignorPausePerMember
// each. That is a tenth of the time between their heartbeats in a rebalance.
const (
	smallGroupMembers      = 100
	assignorPausePerMember = fastIntervalPerMember / 10
)

// mayRunAssignor reports whether the assignment interval allows a new target assignment.
func (s *heartbeatState[M]) mayRunAssignor(now time.Time, interval time.Duration) bool {
	if len(s.members) > smallGroupMembers {
		interval = max(interval, time.Duration(len(s.members))*assignorPausePerMember)
	}
	neverRan := s.target.ComputedAt == 0
	clockWentBack := now.Before(s.targetComputedAt())
	intervalPassed := !now.Before(s.targetComputedAt().Add(interval))
	return neverRan || clockWentBack || intervalPassed
}

const (
	// During a rebalance, the heartbeat interval is fastIntervalPerMember times the group size, and
	// at least fastIntervalMin.
	fastIntervalMin       = 100 * time.Millisecond
	fastIntervalPerMember = 2 * time.Millisecond
	// fastIntervalWindow is how long all members keep the short interval after a new target
	// assignment.
	fastIntervalWindow = 2 * time.Second
)

// heartbeatInterval returns when a member should send its next heartbeat.
//
// A member that expects its assignment to change gets a short interval, so that a rebalance does
// not take several full intervals. The short interval grows with the group to cap the load at 500
// heartbeats per second. All members get it briefly after a new target assignment, because members
// tend to start together and the next one will need partitions from the others.
func (s *heartbeatState[M]) heartbeatInterval(
	now time.Time, configured time.Duration, expectsChange bool,
) time.Duration {
	isTargetRecent := now.Before(s.targetComputedAt().Add(fastIntervalWindow))
	if !expectsChange && !isTargetRecent {
		return configured
	}
	fast := max(fastIntervalMin, time.Duration(len(s.members))*fastIntervalPerMember)
	return min(configured, fast)
}

// currentTopicsHash returns the hash of the topics that the members of m subscribe to. It returns
// stored without hashing if neither the subscriptions nor the metadata have changed since the last
// call, or if there is no metadata yet.
func (op *groupOp) currentTopicsHash(m membership, stored int64, subscriptionsChanged bool) int64 {
	metadataChanged := op.topicsHashedAt != op.cluster.Offset()
	mayDiffer := subscriptionsChanged || metadataChanged
	if !op.hasMetadata() || !mayDiffer {
		return stored
	}
	op.topicsHashedAt = op.cluster.Offset()
	topics, _ := m.subscribedTopics()
	return hashTopics(op.cluster, topics)
}

// hashTopics hashes the IDs and partition counts of the named topics (G-28). It returns 0 only if
// none exists. Kafka also hashes the replicas' racks, which its assignors no longer use.
func hashTopics(topics *metadata.Image, names []string) int64 {
	hash := fnv.New64a()
	found := false
	for _, name := range names {
		if t := topics.Topic(name); t != nil {
			found = true
			hash.Write(t.ID[:])
			hash.Write(binary.BigEndian.AppendUint32(nil, uint32(len(t.Partitions))))
		}
	}
	if !found {
		return 0
	}
	return int64(hash.Sum64() | 1) // never 0
}
