package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// groupType is the type of a group, as ListGroups reports it.
type groupType string

const (
	groupTypeClassic  groupType = "classic"
	groupTypeConsumer groupType = "consumer"
	groupTypeShare    groupType = "share"
	groupTypeStreams  groupType = "streams"
)

// membership is the part of a group that depends on its type. Every type implements it. Listing,
// deletion and the handling of offsets use nothing else.
type membership interface {
	groupType() groupType
	groupState() State
	// memberProtocolType returns the protocol type of the members, such as "consumer" or "connect".
	memberProtocolType() string
	// expiresWhenUnused reports whether the log has a record of the group itself that is deleted
	// once the group has neither members nor offsets.
	expiresWhenUnused() bool
	// snapshot returns a copy for reading, which later records and operations do not change.
	snapshot() membership

	// subscribedTopics returns the sorted topics that members subscribe to. isComplete is false if
	// the list may be incomplete because a subscription cannot be decoded.
	subscribedTopics() (topics []string, isComplete bool)
	// topicUsage returns a function that reports whether the group's offsets for a topic are
	// unused, and since when (G-8). A zero time means that retention counts from the commit.
	// emptied is when the last member left.
	topicUsage(emptied time.Time) func(topic string) (since time.Time, unused bool)
	// validateCommit checks that the sender may commit offsets. The result applies to the whole
	// commit.
	validateCommit(op *groupOp, c *Commit) errcode.Code
	// validateFetch checks that the sender may fetch offsets.
	validateFetch(f *Fetch) errcode.Code
	// writeTombstones deletes the metadata of an empty group. It does not delete the offsets.
	writeTombstones(op *groupOp)
}

// classicProtocol handles JoinGroup, SyncGroup, Heartbeat and LeaveGroup. Besides a classic group,
// a consumer group implements it, for the members that have not migrated yet. So does a streams
// group, which a JoinGroup turns into a classic group if it is empty.
type classicProtocol interface {
	join(op *groupOp, to rsm.Ticket, c Client, req *kmsg.JoinGroupRequest, n NewMember)
	sync(op *groupOp, to rsm.Ticket, req *kmsg.SyncGroupRequest)
	heartbeat(op *groupOp, req *kmsg.HeartbeatRequest) errcode.Code
	leave(op *groupOp, req *kmsg.LeaveGroupRequest) *kmsg.LeaveGroupResponse
}

// heartbeatMembership is the membership of a type whose members join, receive their assignment and
// leave with a single heartbeat request, as in KIP-848. Such a type embeds a [heartbeatState], and
// the group keeps the deadlines of its members.
type heartbeatMembership interface {
	membership
	hasMember(id string) bool
	// sessionTimeout returns the session timeout of a member.
	sessionTimeout(op *groupOp, id string) time.Duration
	// restartDeadlines gives every member new deadlines after a load.
	restartDeadlines(op *groupOp)
	// removeExpired writes the records that remove the members with these IDs, which are sorted.
	removeExpired(op *groupOp, ids []string)
}

var (
	_ classicProtocol = (*classicGroup)(nil)
	_ classicProtocol = (*consumerGroup)(nil)
	_ classicProtocol = (*streamsGroup)(nil)
)

// membership returns the group's current membership. A group is classic unless the log has records
// of another type, so a group that only stores offsets is an empty classic group, as in Kafka.
func (g *group) membership() membership {
	if g.heartbeatGroup != nil {
		return g.heartbeatGroup
	}
	return &g.classicGroup
}

// classicProtocol returns the handler of the group's classic requests.
func (g *group) classicProtocol() classicProtocol {
	if handler, ok := g.membership().(classicProtocol); ok {
		return handler
	}
	return noClassicProtocol{}
}

// consumerGroup returns the membership if the group is a consumer group, and otherwise nil.
func (g *group) consumerGroup() *consumerGroup {
	c, _ := g.heartbeatGroup.(*consumerGroup)
	return c
}
