package share

import (
	"github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// sessionsPerConnectionMax keeps one client from taking all sessions. A consumer needs only one.
const sessionsPerConnectionMax = 16

// findSession returns the session that a request continues or opens.
func (m *Manager) findSession(req *Request) (*session, errcode.Code) {
	key := sessionKey{group: req.Group, member: req.Member}
	if req.Epoch == OpeningEpoch {
		return m.openSession(key, req)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.mu.sessions[key]
	if s == nil {
		return nil, errcode.ShareSessionNotFound
	}
	if req.Epoch == FinalEpoch {
		m.removeSessionLocked(s)
	}
	return s, errcode.None
}

func (m *Manager) openSession(key sessionKey, req *Request) (*session, errcode.Code) {
	m.mu.Lock()
	s, evicted := m.openSessionLocked(key, req)
	m.mu.Unlock()
	if evicted != nil {
		m.droppedSessions.Add(1)
		evicted.end((*share.Partition).CloseMember) // releases its records as after an orderly close
	}
	if s == nil {
		return nil, errcode.ShareSessionLimitReached
	}
	return s, errcode.None
}

// openSessionLocked returns nil if there is no room. A member that opens its session again keeps its
// locks. The caller must end the evicted session, if there is one.
func (m *Manager) openSessionLocked(key sessionKey, req *Request) (s, evicted *session) {
	s = m.mu.sessions[key]
	onConnection := 0
	for _, other := range m.mu.sessions {
		if other != s && other.connection == req.Connection {
			onConnection++
		}
	}
	if onConnection >= sessionsPerConnectionMax {
		return nil, nil
	}
	if s == nil && len(m.mu.sessions) >= m.opt.Config.Static.Groups.Shares.SessionsMax {
		evicted = m.chooseVictimLocked(req.Owner)
		if evicted == nil {
			return nil, nil
		}
		m.removeSessionLocked(evicted)
	}
	if s == nil {
		s = m.newSessionLocked(key)
		m.mu.sessions[key] = s
	}
	s.connection = req.Connection
	// owned counts the sessions of each owner, to choose one for eviction. A session that it
	// already has becomes the newest, and is not counted twice.
	m.mu.owned.Add(s, req.Owner, 1 /* size */)
	return s, evicted
}

func (m *Manager) newSessionLocked(key sessionKey) *session {
	if key.singleUse != nil { // a request without a session counts as one while it runs
		return newSingleUseSession(key)
	}
	m.mu.lastMember++
	s := &session{key: key, member: m.mu.lastMember}
	s.mu.entries = make(map[PartitionID]*entry)
	return s
}

// chooseVictimLocked returns the session to evict: the oldest one of the owner that has the most.
// An owner is a principal at one address. It returns nil if that owner would be left with fewer
// sessions than the newcomer, so the two cannot keep evicting each other.
func (m *Manager) chooseVictimLocked(newcomer string) (victim *session) {
	most := m.mu.owned.SizeOf(newcomer) + 1
	// count is the number of the owner's sessions from s to its newest. It is therefore highest,
	// and the owner's total, for the oldest.
	for s, count := range m.mu.owned.All() {
		if count > most {
			victim, most = s, count
		}
	}
	return victim
}

func (m *Manager) removeSessionLocked(s *session) {
	delete(m.mu.sessions, s.key)
	m.mu.owned.Remove(s)
}

// Disconnect ends the sessions of a connection that has closed, and releases their records (G-53).
// It does not block.
func (m *Manager) Disconnect(connection any) {
	var dropped []*session
	m.mu.Lock()
	for _, s := range m.mu.sessions {
		if s.connection == connection {
			m.removeSessionLocked(s)
			dropped = append(dropped, s)
		}
	}
	m.mu.Unlock()
	m.droppedSessions.Add(int64(len(dropped)))
	for _, s := range dropped {
		// One of its records may have crashed the consumer, so their deliveries count as failed.
		s.end((*share.Partition).DropMember)
	}
}
