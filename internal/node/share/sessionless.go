package share

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

// sessionFor returns the session in which a request runs.
func (m *Manager) sessionFor(req *Request) (*session, errcode.Code) {
	if req.Epoch == wire.NoShareSession {
		return newSingleUseSession(req), errcode.None
	}
	return m.findSession(req)
}

// newSingleUseSession returns the session of a request that has none. The Manager does not keep it, so
// nothing but an acknowledgement or their expiry ends its locks.
func newSingleUseSession(req *Request) *session {
	const hashedMembers = 1 << 63 // the members of kept sessions are numbered from 1
	hash := sha256.Sum256([]byte(req.Member))
	s := &session{
		key:    sessionKey{req.Group, req.Member},
		member: share.Member(binary.BigEndian.Uint64(hash[:]) | hashedMembers),
		// A client first asks without waiting. An idle one then repeats short waits, which must be cheap.
		skipsResetCheck: req.Fetch != nil && req.Fetch.MaxWait > 0,
	}
	s.mu.nextEpoch = req.Epoch
	s.mu.entries = make(map[PartitionID]*entry)
	return s
}
