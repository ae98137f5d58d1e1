package group

import (
	"bytes"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Client identifies the sender of a request by its client ID and host.
type Client struct{ ID, Host string }

// member is a member of a classic group.
type member struct {
	id       string
	instance *string // group.instance.id of a static member (KIP-345), or nil
	client   Client

	sessionTimeout, rebalanceTimeout time.Duration
	protocols                        []protocol // in order of preference
	assignment                       []byte
	// joinedMs is when the client joined or began to wait for that, in Unix milliseconds. topics has the ID
	// that each topic of the assignment had when the member got it, or zero if the coordinator did not
	// know the topic yet.
	joinedMs int64
	topics   map[string]ident.TopicID

	// expires is the session deadline. It is not enforced while the member awaits a response,
	// unless the member is new.
	expires     time.Time
	pendingJoin rsm.Ticket // the JoinGroup that awaits a response
	pendingSync rsm.Ticket // the SyncGroup that awaits a response
	needsSync   bool       // has not sent SyncGroup in this generation
	isNew       bool       // has not received its first JoinGroup response

	// A member can ask to be removed soon after its connection closes, which shortens its session.
	connection     string    // identifies that connection; empty if the member has not asked
	disconnectedAt time.Time // when it closed; zero unless the session is shortened
}

// protocol is an assignment strategy that a member supports, with its opaque metadata (for
// consumers, the subscription).
type protocol struct {
	name     string
	metadata []byte
}

// protocolsOf returns the protocols of req. Of duplicate names it keeps the first.
func protocolsOf(req *kmsg.JoinGroupRequest) []protocol {
	list := make([]protocol, 0, len(req.Protocols))
	seen := map[string]bool{}
	for _, p := range req.Protocols {
		if !seen[p.Name] {
			list = append(list, protocol{p.Name, p.Metadata})
			seen[p.Name] = true
		}
	}
	return list
}

func equalProtocols(a, b []protocol) bool {
	return slices.EqualFunc(a, b, func(a, b protocol) bool {
		return a.name == b.name && bytes.Equal(a.metadata, b.metadata)
	})
}

// updateFromJoin sets the member's client, timeouts and protocols from a JoinGroup request.
func (m *member) updateFromJoin(c Client, req *kmsg.JoinGroupRequest) {
	m.client = c
	m.sessionTimeout = millis(req.SessionTimeoutMillis)
	m.rebalanceTimeout = millis(req.RebalanceTimeoutMillis)
	if req.Version == 0 { // version 0 has no rebalance timeout (G-2)
		m.rebalanceTimeout = m.sessionTimeout
	}
	m.protocols = protocolsOf(req)
}

func millis(ms int32) time.Duration { return time.Duration(ms) * time.Millisecond }

func (m *member) currentAssignment() []byte { return m.assignment }

func (m *member) renewSession(now time.Time) {
	m.expires = now.Add(m.sessionTimeout)
	m.disconnectedAt = time.Time{}
}

// isAwaitingResponse reports whether the member is blocked in JoinGroup or SyncGroup, and so cannot
// be expected to send heartbeats.
func (m *member) isAwaitingResponse() bool {
	return m.pendingJoin != rsm.NoTicket || m.pendingSync != rsm.NoTicket
}

func (m *member) isStatic() bool { return m.instance != nil }

// metadata returns the member's metadata for the named protocol, or nil.
func (m *member) metadata(name string) []byte {
	for _, p := range m.protocols {
		if p.name == name {
			return p.metadata
		}
	}
	return nil
}

// vote returns the member's most preferred protocol among those that every member supports.
// supporters counts the members that support each protocol.
func (m *member) vote(supporters map[string]int, memberCount int) string {
	for _, p := range m.protocols {
		if supporters[p.name] == memberCount {
			return p.name
		}
	}
	return ""
}

func (m *member) toRecord(protocol string, assignment []byte) kmsg.GroupMetadataValueMember {
	v := kmsg.NewGroupMetadataValueMember()
	v.MemberID = m.id
	v.InstanceID = m.instance
	v.ClientID = m.client.ID
	v.ClientHost = m.client.Host
	v.RebalanceTimeoutMillis = int32(m.rebalanceTimeout.Milliseconds())
	v.SessionTimeoutMillis = int32(m.sessionTimeout.Milliseconds())
	v.Subscription = m.metadata(protocol)
	v.Assignment = assignment
	return v
}

// replay updates the member from its entry in a group record. The record holds only the chosen
// protocol, so a member that is already in memory keeps its other protocols.
func (m *member) replay(v *kmsg.GroupMetadataValueMember, chosen string) {
	m.instance = v.InstanceID
	m.client = Client{v.ClientID, v.ClientHost}
	m.rebalanceTimeout = millis(v.RebalanceTimeoutMillis)
	m.sessionTimeout = millis(v.SessionTimeoutMillis)
	m.assignment = v.Assignment
	at := slices.IndexFunc(m.protocols, func(p protocol) bool { return p.name == chosen })
	if at < 0 {
		m.protocols = []protocol{{name: chosen}}
		at = 0
	}
	m.protocols[at].metadata = v.Subscription
}
