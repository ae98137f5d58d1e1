package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// State is how far a group is (G-1).
type State string

// The states, in Kafka's words; groups of consumers have more (Assigning).
const (
	Empty      State = "Empty"               // no members; perhaps offsets
	Preparing  State = "PreparingRebalance"  // members join; their answers wait for the others
	Completing State = "CompletingRebalance" // a generation began; its leader has not sent the assignment
	Stable     State = "Stable"              // the members have their assignment
	Dead       State = "Dead"                // told of a group that is not there
)

// group is a group and its offsets.
type group struct {
	id         string
	lastRecord moldau.Offset // of its newest record

	classicGroup  classicGroup   // its members, unless there are consumers
	consumerGroup *consumerGroup // nil: it is no group of these
	emptySince    time.Time      // when it lost its last member

	deadlines        map[string]*memberDeadlines // with each of the consumers
	earliestDeadline time.Time                   // with none does it end before; zero: there is none
	topicsHashedAt   moldau.Offset               // at the topics that they subscribe to, as of this metadata

	offsets       offsets
	sweepAt       time.Time            // offsets that are not needed any longer are forgotten then; zero: not due
	deletedTopics map[string]time.Time // topics that were deleted, and when: what was committed before is not needed either

	rebalance *activeRebalance // a rebalance under way, for the journal

	timer rsm.QueueEntry
}

// membership is who is in a group: *classic or *consumers, by the protocol that the group has. What a group does whatever its members
// speak asks it.
type membership interface {
	// groupState is the state of the group.
	groupState() State
	// types is the type of the group and of its protocol, as listings name them.
	types() (group, protocol string)
	// isPersisted reports whether a record says that there is such a group.
	isPersisted() bool
	// subscribedTopics is the topics that members subscribe to, sorted; false where these are not all, or cannot be told.
	subscribedTopics() (topics []string, all bool)
	// topicUsage returns a function that tells since when nobody uses the offsets in a topic; false where somebody may (G-8). A zero time
	// is as long ago as they were committed. emptied is when the group lost its last member.
	topicUsage(emptied time.Time) func(topic string) (since time.Time, unused bool)

	// In a turn of the group, join, sync, heartbeat and leave are the requests of the classic protocol.
	join(t *groupOp, to rsm.Ticket, c Client, req *kmsg.JoinGroupRequest, unique string)
	sync(t *groupOp, to rsm.Ticket, req *kmsg.SyncGroupRequest)
	heartbeat(t *groupOp, req *kmsg.HeartbeatRequest) moldau.Code
	leave(t *groupOp, req *kmsg.LeaveGroupRequest) *kmsg.LeaveGroupResponse
	// validateCommit says whether the sender may commit; it is all or nothing.
	validateCommit(t *groupOp, c *Commit) moldau.Code
	// validateFetch says whether the sender may ask for offsets.
	validateFetch(f *Fetch) moldau.Code
	// writeTombstones forgets the group, in which nobody is, but for its offsets.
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

// exists reports whether there is anything to say of the group.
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

// replayGroupMetadata takes in a record of a classic group; nil: there is none any more.
func (g *group) replayGroupMetadata(v *kmsg.GroupMetadataValue) {
	if g.emptySince = (time.Time{}); v != nil {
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
