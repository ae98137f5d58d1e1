package share

import (
	"context"
	"encoding/json"
	"time"

	"github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// announceInterval is how often a broker tells the others which queues have ready records.
//
// Some clients ask one broker at a time. With a backlog in one partition, they would otherwise wait
// half a second at each other broker for every few records.
const announceInterval = 250 * time.Millisecond

// notice is an element of the body of NotifyQueues, which is a JSON array. It is sent once, and its
// loss only costs time. The IDs are bytes, because a JSON string could not hold invalid UTF-8.
type notice struct {
	Group         []byte `json:"group"`
	HasReady      bool   `json:"has_ready,omitempty"`
	ExpiredMember []byte `json:"expired_member,omitempty"`
}

// ExpireMembers ends the sessions that members of a queue have on any broker, which releases their
// records. It does not block.
func (m *Manager) ExpireMembers(group string, members []string) {
	var notices []notice
	for _, member := range members {
		notices = append(notices, notice{Group: []byte(group), ExpiredMember: []byte(member)})
	}
	m.applyNotices(notices)
	m.broadcast(notices)
}

func (m *Manager) announceReadyRecords() {
	var notices []notice
	hasReady := make(map[string]bool)
	var scan share.Scan
	for _, sp := range m.sharePartitions() {
		group := sp.key.Group
		if hasReady[group] || !sp.settings().IsQueue || m.sessionsOf(group) == nil {
			continue
		}
		// This is false while a fetch waits here, which will take the records.
		if sp.beginRead(nil /* waiter */, false /* ignoresTurn */, 1 /* maxRecords */, &scan) {
			hasReady[group] = true
			notices = append(notices, notice{Group: []byte(group), HasReady: true})
		}
	}
	if len(notices) > 0 {
		m.broadcast(notices)
	}
}

// sessionsOf returns nil if the group has no session.
func (m *Manager) sessionsOf(group string) *groupSessions {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.groups[group]
}

// broadcast starts to send notices to the other brokers.
func (m *Manager) broadcast(notices []notice) {
	body, _ := json.Marshal(notices) // bytes and booleans always encode
	im := m.opt.Reads.Image()
	m.mu.Lock()
	defer m.mu.Unlock()
	for broker := range im.Brokers() {
		if m.mu.stopped || broker.Fenced || broker.ID == m.opt.Config.Static.NodeID {
			continue
		}
		m.tasks.Go("notify queues", func(ctx context.Context) {
			if err := m.send(ctx, broker.ID, wire.NotifyQueues, body); err != nil {
				m.opt.Logger.Debug("cannot notify the queues of a broker", "broker", broker.ID, "error", err)
			}
		})
	}
}

// send makes a private request that has an empty response.
func (m *Manager) send(ctx context.Context, to ident.BrokerID, key wire.Key, body []byte) error {
	address, err := m.opt.Brokers.Address(to)
	if err != nil {
		return err
	}
	ctx, cancel := m.opt.Brokers.RequestContext(ctx, m.opt.Env.Clock, to)
	defer cancel()
	_, err = m.opt.Brokers.Pool.RoundTrip(ctx, address, to, key, 0 /* version */, body)
	return err
}

// ServeNotices handles the body of a NotifyQueues request. It fails only if that is malformed.
func (m *Manager) ServeNotices(body []byte) error {
	var notices []notice
	if err := json.Unmarshal(body, &notices); err != nil {
		return err
	}
	m.applyNotices(notices)
	return nil
}

func (m *Manager) applyNotices(notices []notice) {
	now := m.opt.Env.Clock.Now()
	for _, n := range notices {
		if group := m.sessionsOf(string(n.Group)); group != nil && n.HasReady {
			group.readyElsewhereAt.Store(&now)
		}
		if n.ExpiredMember != nil {
			expired := sessionKey{group: string(n.Group), member: string(n.ExpiredMember)}
			m.dropSessions(func(s *session) bool { return s.key == expired })
		}
	}
}
