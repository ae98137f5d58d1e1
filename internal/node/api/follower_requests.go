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
	h.sessions.Wake(req.SessionID, req.SessionEpoch)
	return server.NoResponse()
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
