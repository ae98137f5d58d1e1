package api

// ExpireDelegationToken (key 40), versions 0–2
//
// Behaviour: Delegation tokens are not supported. An authenticated client gets
// DELEGATION_TOKEN_AUTH_DISABLED, and an anonymous one DELEGATION_TOKEN_REQUEST_NOT_ALLOWED (S-20).

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/node/server"
)

func expireDelegationToken(_ *Handlers, c *server.Call, _ *kmsg.ExpireDelegationTokenRequest) kmsg.Response {
	return &kmsg.ExpireDelegationTokenResponse{ErrorCode: delegationTokenError(c)}
}
