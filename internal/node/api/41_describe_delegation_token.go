package api

// DescribeDelegationToken (key 41), versions 0–3
//
// Behaviour: Delegation tokens are not supported. Like Apache Kafka without
// delegation.token.secret.key, it returns DELEGATION_TOKEN_AUTH_DISABLED to an authenticated client
// and DELEGATION_TOKEN_REQUEST_NOT_ALLOWED to an anonymous one (S-20).

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/errcode"
)

func describeDelegationToken(_ *Handlers, c *server.Call, _ *kmsg.DescribeDelegationTokenRequest) kmsg.Response {
	return &kmsg.DescribeDelegationTokenResponse{ErrorCode: delegationTokenError(c)}
}

func delegationTokenError(c *server.Call) int16 {
	if c.Principal == server.Anonymous {
		return int16(errcode.DelegationTokenRequestNotAllowed)
	}
	return int16(errcode.DelegationTokenAuthDisabled)
}
