package api

// CreateDelegationToken (key 38), versions 0–3
//
// Behaviour: Delegation tokens are not supported. An authenticated client gets
// DELEGATION_TOKEN_AUTH_DISABLED, and an anonymous one DELEGATION_TOKEN_REQUEST_NOT_ALLOWED (S-20).

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/node/server"
)

func createDelegationToken(_ *Handlers, c *server.Call, _ *kmsg.CreateDelegationTokenRequest) kmsg.Response {
	resp := &kmsg.CreateDelegationTokenResponse{ErrorCode: delegationTokenError(c)}
	resp.PrincipalType, resp.PrincipalName, _ = strings.Cut(c.Principal, ":")
	resp.TokenRequesterPrincipalType = resp.PrincipalType
	resp.TokenRequesterPrincipalName = resp.PrincipalName
	return resp
}
