package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// State is the lifecycle state of a group (G-1).
type State string

// Group states, named as in Kafka. Consumer groups also use [Assigning] and [Reconciling].
const (
	Empty      State = "Empty"               // no members, but possibly offsets
	Preparing  State = "PreparingRebalance"  // waiting for all members to join
	Completing State = "CompletingRebalance" // waiting for the leader's assignment
	Stable     State = "Stable"              // the assignment is complete
	Dead       State = "Dead"                // reported for a group that does not exist
)

// group holds the membership and the committed offsets of one group ID.
type group struct {
	id         string
	lastRecord moldau.Offset // log offset of the group's latest record
	// lastMembershipRecord is like lastRecord, but ignores the records of offsets.
	lastMembershipRecord moldau.Offset
	// membershipSaved means that the membership from before the latest operation has been copied.
	// Reads use that copy until the operation's records are committed.
	membershipSaved bool

	// The membership method chooses between these two. A conversion replaces one with the other.
	classicGroup   classicGroup
	heartbeatGroup heartbeatMembership // a consumer, share or streams group; nil for a classic one
	// emptySince is when the last member left. While there are members it does not affect expiry,
	// and may be the time of the latest classic group record.
	emptySince time.Time

	deadlines      deadlineTable // of the members of heartbeatGroup
	topicsHashedAt moldau.Offset // metadata offset at which the subscribed topics were last hashed

	offsets offsets
	sweepAt time.Time // when to delete expired offsets; zero if not scheduled
	// overduePlan says which of the offsets that were kept past their retention go then. It may be nil.
	overduePlan *OverduePlan

	// These two are empty unless the ID is or was that of a share group.
	sharePartitions sharePartitions // the partitions for which the share coordinator has state
	shareTasks      shareTasks      // the requests to the share coordinator that create or delete that state

	streamsRuntime streamsRuntime // what a streams group does not persist

	rebalance *activeRebalance // what operators are told about the rebalance in progress, or nil

	timer rsm.QueueEntry // the group's place in the queue of deadlines
}

func newGroup(id string) *group {
	return &group{id: id, lastRecord: noOffset, topicsHashedAt: noOffset, classicGroup: classicGroup{state: Empty}}
}

// exists reports whether the group has any state, even if clients cannot see it. That includes the
// delivery state of a deleted share group, and member deadlines: a request sets them before its
// records create the group, and they stay until they expire if it is rejected.
func (g *group) exists() bool {
	hasShareState := !g.sharePartitions.isEmpty() || g.shareTasks.isActive()
	return g.isVisible() || !g.deadlines.isEmpty() || hasShareState
}

// isVisible reports whether clients can see the group: it has a record, members, pending member IDs
// or offsets.
func (g *group) isVisible() bool {
	return g.heartbeatGroup != nil || g.classicGroup.exists() || g.offsets.hasAny()
}

// QueueEntry implements rsm.Scheduled.
func (g *group) QueueEntry() *rsm.QueueEntry { return &g.timer }

// Due implements rsm.Scheduled.
func (g *group) Due() (at time.Time, ok bool) {
	consider := func(t time.Time) {
		if !t.IsZero() && (!ok || t.Before(at)) {
			at, ok = t, true
		}
	}
	g.classicGroup.forEachDeadline(consider)
	if g.classicGroup.isLeaderless() {
		// A downgrade from the consumer protocol leaves no leader, and needs a rebalance at once.
		// emptySince is then the time of the downgrade's record, which has passed.
		consider(g.emptySince)
	}
	consider(g.deadlines.earliest)
	consider(g.sweepAt)
	g.shareTasks.forEachDeadline(consider)
	return at, ok
}

// replayGroupMetadata applies the record of a classic group. A nil v is a tombstone.
func (g *group) replayGroupMetadata(v *kmsg.GroupMetadataValue) {
	g.emptySince = time.Time{}
	if v != nil {
		// Old records have the timestamp -1. Their offsets then expire by their commit times alone.
		g.emptySince = time.UnixMilli(v.CurrentStateTimestamp)
	}
	g.classicGroup.replay(v)
}

func deref(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}
