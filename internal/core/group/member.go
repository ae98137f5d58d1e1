package group

import (
	"bytes"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/rsm"
)

// Client is who sends a request.
type Client struct{ ID, Host string }

// member is a member of a classic group.
type member struct {
	id       string
	instance *string // of a static member (KIP-345)
	client   Client

	sessionTimeout, rebalanceTimeout time.Duration
	protocols                        []protocol // in the order of its preference
	assignment                       []byte

	// expires is when it is given up unless it is heard of, or waits for an answer of ours.
	expires     time.Time
	pendingJoin rsm.Ticket // its JoinGroup that waits
	joinVersion int16      // the version of that request
	pendingSync rsm.Ticket // its SyncGroup that waits
	needsSync   bool       // it has to send SyncGroup in this generation
	isNew       bool       // it joined for the first time and has not heard of it
}

// protocol is a way to assign that a member offers, with what it has to say for that.
type protocol struct {
	name     string
	metadata []byte
}

// protocolsOf is what a JoinGroup offers; of several with one name the first.
func protocolsOf(req *kmsg.JoinGroupRequest) []protocol {
	list, seen := make([]protocol, 0, len(req.Protocols)), map[string]bool{}
	for _, p := range req.Protocols {
		if !seen[p.Name] {
			list, seen[p.Name] = append(list, protocol{p.Name, p.Metadata}), true
		}
	}
	return list
}

func equalProtocols(a, b []protocol) bool {
	return slices.EqualFunc(a, b, func(a, b protocol) bool { return a.name == b.name && bytes.Equal(a.metadata, b.metadata) })
}

// updateFromJoin makes the member what a JoinGroup says.
func (m *member) updateFromJoin(c Client, req *kmsg.JoinGroupRequest) {
	m.client = c
	m.sessionTimeout = millis(req.SessionTimeoutMillis)
	m.rebalanceTimeout = millis(req.RebalanceTimeoutMillis)
	if req.Version == 0 { // which has no field for it (G-2)
		m.rebalanceTimeout = m.sessionTimeout
	}
	m.protocols = protocolsOf(req)
}

func millis(ms int32) time.Duration { return time.Duration(ms) * time.Millisecond }

func (m *member) currentAssignment() []byte { return m.assignment }

// renewSession notes that the member was heard of.
func (m *member) renewSession(now time.Time) { m.expires = now.Add(m.sessionTimeout) }

// isAwaitingResponse reports whether an answer to the member is held back, so that it cannot be expected to speak.
func (m *member) isAwaitingResponse() bool {
	return m.pendingJoin != rsm.NoTicket || m.pendingSync != rsm.NoTicket
}

func (m *member) isStatic() bool { return m.instance != nil }

// metadata is what the member says for a protocol.
func (m *member) metadata(name string) []byte {
	for _, p := range m.protocols {
		if p.name == name {
			return p.metadata
		}
	}
	return nil
}

// vote is the protocol that the member likes best among those that all support.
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
	v.MemberID, v.InstanceID, v.ClientID, v.ClientHost = m.id, m.instance, m.client.ID, m.client.Host
	v.RebalanceTimeoutMillis, v.SessionTimeoutMillis = int32(m.rebalanceTimeout.Milliseconds()), int32(m.sessionTimeout.Milliseconds())
	v.Subscription, v.Assignment = m.metadata(protocol), assignment
	return v
}

// replay makes the member what a record says of it. Of the protocols only the chosen one was written down; one that is here
// already keeps what else it offers.
func (m *member) replay(v *kmsg.GroupMetadataValueMember, chosen string) {
	m.instance, m.client = v.InstanceID, Client{v.ClientID, v.ClientHost}
	m.rebalanceTimeout, m.sessionTimeout = millis(v.RebalanceTimeoutMillis), millis(v.SessionTimeoutMillis)
	m.assignment = v.Assignment
	at := slices.IndexFunc(m.protocols, func(p protocol) bool { return p.name == chosen })
	if at < 0 {
		m.protocols, at = []protocol{{name: chosen}}, 0
	}
	m.protocols[at].metadata = v.Subscription
}
