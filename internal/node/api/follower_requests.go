package api

import (
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/wire"
)

// wakeFetch makes a follower's Fetch complete without waiting. The Fetch may not have arrived yet.
func wakeFetch(h *Handlers, c *server.Call) server.Pending {
	req, err := wire.ParseWakeFetch(c.Body)
	if err != nil {
		return server.CloseConnection(err)
	}
	h.sessions.mu.Lock()
	s := h.sessions.byID[req.SessionID]
	h.sessions.mu.Unlock()
	if s != nil && s.owner.isFollower() {
		s.wokenEpoch.Store(req.SessionEpoch)
		s.partitions.ready.Interrupt()
	}
	return server.NoResponse()
}

// isWoken reports whether a WakeFetch has named this request.
func (f *fetchOp) isWoken() bool {
	return !f.full && f.session != nil && f.session.wokenEpoch.Load() == f.sessionEpoch
}

// verifyLog checks records that a follower has found corrupt. The network may be the cause, so the
// leader believes only its own disk.
func verifyLog(h *Handlers, c *server.Call) server.Pending {
	req, err := wire.ParseVerifyLog(c.Body)
	if err != nil {
		return server.CloseConnection(err)
	}
	if p := h.Partitions.Get(req.Topic, req.Index); p != nil {
		p.Verify(req.Offset, min(int(max(req.MaxBytes, 1)), h.Config.FetchMaxBytes))
	}
	return server.NoResponse()
}
