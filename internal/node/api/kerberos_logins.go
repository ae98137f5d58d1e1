package api

import (
	"encoding/json"
	"errors"

	"github.com/moldau/moldau/internal/kit/kerberos"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/wire"
)

// admitKerberosLogin serves the private request with which another node has this voter remember a
// Kerberos login, and asks whether it has seen that login before.
func admitKerberosLogin(h *Handlers, c *server.Call) server.Pending {
	var a kerberos.Authenticator
	if err := json.Unmarshal(c.Body, &a); err != nil {
		return server.CloseConnection(err)
	}
	err := h.KerberosReplays.Admit(server.ContextUntil(c.PrepareToBlock()), a)
	answer := wire.LoginAdmitted
	switch {
	case errors.Is(err, kerberos.ErrReplay):
		answer = wire.LoginReplayed
	case err != nil:
		answer = err.Error()
	}
	return server.Now(func(r *server.Reply) { r.Buf = append(r.Buf, answer...) })
}
