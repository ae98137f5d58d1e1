package share

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

// sessionFor returns the session in which a request runs. A request without one, a Moldau extension
// that the HTTP proxy uses, gets a single-use session. That of a fetch counts against the limits on
// sessions until the request ends, because it waits and holds partitions like any other. An
// acknowledgement is always admitted, or else its locks would expire.
func (m *Manager) sessionFor(req *Request) (*session, errcode.Code) {
	if req.Epoch != wire.NoShareSession {
		return m.findSession(req)
	}
	key := sessionKey{group: req.Group, member: req.Member, singleUse: req}
	if req.Fetch == nil {
		return newSingleUseSession(key), errcode.None
	}
	return m.openSession(key, req)
}

// newSingleUseSession returns a session whose locks belong to the member ID. Nothing but an acknowledgement
// or their expiry ends them.
func newSingleUseSession(key sessionKey) *session {
	req := key.singleUse
	s := &session{
		key:    key,
		member: hashMember(req.Member),
		// A fetch from a new partition normally asks the coordinator whether the group's offsets
		// were reset. The HTTP proxy first fetches without waiting, which does that. If there are
		// no records, it then repeats short waits, which must be cheap.
		skipsResetCheck: req.Fetch != nil && req.Fetch.MaxWait > 0,
	}
	if req.IsRenewing {
		s.member |= share.Renewing
	}
	s.mu.nextEpoch = req.Epoch
	s.mu.entries = make(map[PartitionID]*entry)
	return s
}

// removeIfSingleUse frees the place of a session that ends with its request.
func (m *Manager) removeIfSingleUse(s *session) {
	if s.key.singleUse == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.removeSessionLocked(s)
}

// hashMember returns a number for a member ID that is the same at every broker.
func hashMember(id string) share.Member {
	// The members of other sessions are numbered from 1, so the highest bit keeps the two kinds apart.
	const hashedMembers = 1 << 63
	hash := sha256.Sum256([]byte(id))
	return share.Member(binary.BigEndian.Uint64(hash[:])|hashedMembers) &^ share.Renewing
}
