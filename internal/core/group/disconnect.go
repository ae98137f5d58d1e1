package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// The operating system closes the connections of a process that has died, long before its session
// times out. A member of a classic group can ask to be removed sooner in that case (docs/internals/streams.md).
// Nothing of this is persisted: the member asks again with each heartbeat.

// Watch is a member's request to be removed Timeout after a connection has closed.
type Watch struct {
	Group, Member string
	Connection    string // distinguishes the open connections of the broker; not empty
	Timeout       time.Duration
}

// HeartbeatWithWatch is like Heartbeat, and makes w replace the member's earlier watch.
func (gs *Groups) HeartbeatWithWatch(now time.Time, to rsm.Ticket, req *kmsg.HeartbeatRequest, w Watch) Output {
	m, code := gs.getOrNew(req.Group).classicGroup.validateMember(req.MemberID, req.InstanceID)
	if code == errcode.None {
		m.connection = w.Connection
	}
	return gs.Heartbeat(now, to, req)
}

// Disconnect shortens the session of the member whose watched connection has closed. It does nothing
// if the member has since sent a heartbeat on another connection. The reply is an empty struct.
func (gs *Groups) Disconnect(now time.Time, to rsm.Ticket, w Watch) Output {
	// runOp also reschedules the group's timer, for the earlier expiry.
	return gs.runOp(gs.getOrNew(w.Group), now, func(op *groupOp) {
		m, code := op.group.classicGroup.validateMember(w.Member, nil /* instance */)
		expires := now.Add(w.Timeout)
		if code == errcode.None && m.connection == w.Connection && expires.Before(m.expires) {
			m.expires = expires
			m.disconnectedAt = now
		}
		op.out.After = noOffset // the reply waits for no record
		op.reply(to, struct{}{})
	})
}

// recordExpiry notes in the history of rebalances that a member's session has ended. Its partitions
// have had no consumer since its last heartbeat, or since its connection closed.
func (op classicOp) recordExpiry(m *member) {
	if m.disconnectedAt.IsZero() {
		op.recordDeparture(m, CauseSessionTimeout, nil /* reason */, m.expires.Add(-m.sessionTimeout))
		return
	}
	reason := "its connection closed"
	op.recordDeparture(m, CauseSessionTimeout, &reason, m.disconnectedAt)
}
