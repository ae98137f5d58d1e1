package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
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
	membershipSaved      bool // the undo log has the membership from before the latest operation

	classicGroup  classicGroup   // used if consumerGroup is nil
	consumerGroup *consumerGroup // nil unless the group uses the consumer protocol
	emptySince    time.Time      // when the last member left

	deadlines        map[string]*memberDeadlines // of consumer group members, by member ID
	earliestDeadline time.Time                   // lower bound of deadlines; zero if there are none
	topicsHashedAt   moldau.Offset               // metadata offset at which the topics hash was computed

	offsets offsets
	sweepAt time.Time // when to delete expired offsets; zero if not scheduled

	rebalance *activeRebalance // journal entry of the rebalance in progress, or nil

	timer rsm.QueueEntry
}

// membership is the protocol-specific part of a group. It is implemented by *classicGroup and
// *consumerGroup.
type membership interface {
	groupState() State
	// types returns the group type and the protocol type, as ListGroups reports them.
	types() (group, protocol string)
	// isPersisted reports whether the log has a record of the group itself.
	isPersisted() bool
	// subscribedTopics returns the sorted topics that members subscribe to. all is false if the
	// list may be incomplete because a subscription cannot be decoded.
	subscribedTopics() (topics []string, all bool)
	// topicUsage returns a function that reports whether the group's offsets for a topic are
	// unused, and since when (G-8). A zero time means that retention counts from the commit.
	// emptied is when the last member left.
	topicUsage(emptied time.Time) func(topic string) (since time.Time, unused bool)

	// join, sync, heartbeat and leave handle the requests of the classic protocol.
	join(t *groupOp, to rsm.Ticket, c Client, req *kmsg.JoinGroupRequest, unique string)
	sync(t *groupOp, to rsm.Ticket, req *kmsg.SyncGroupRequest)
	heartbeat(t *groupOp, req *kmsg.HeartbeatRequest) errcode.Code
	leave(t *groupOp, req *kmsg.LeaveGroupRequest) *kmsg.LeaveGroupResponse
	// validateCommit checks that the sender may commit offsets. The result applies to the whole
	// commit.
	validateCommit(t *groupOp, c *Commit) errcode.Code
	// validateFetch checks that the sender may fetch offsets.
	validateFetch(f *Fetch) errcode.Code
	// writeTombstones deletes the metadata of an empty group. It does not delete the offsets.
	writeTombstones(t *groupOp)
}

func newGroup(id string) *group {
	return &group{id: id, lastRecord: noOffset, topicsHashedAt: noOffset, classicGroup: classicGroup{state: Empty}}
}

func (g *group) membership() membership {
	if g.consumerGroup != nil {
		return g.consumerGroup
	}
	return &g.classicGroup
}

// exists reports whether the group has any state: a record, members, pending member IDs or offsets.
func (g *group) exists() bool {
	return g.consumerGroup != nil || len(g.deadlines) > 0 || g.classicGroup.exists() || g.offsets.hasAny()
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
		consider(g.emptySince)
	}
	consider(g.earliestDeadline)
	consider(g.sweepAt)
	return at, ok
}

// replayGroupMetadata applies the record of a classic group. A nil v is a tombstone.
func (g *group) replayGroupMetadata(v *kmsg.GroupMetadataValue) {
	g.emptySince = (time.Time{})
	if v != nil {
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
