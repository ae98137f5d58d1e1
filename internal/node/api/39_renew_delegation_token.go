package api

// RenewDelegationToken (key 39), versions 0–2
//
// Behaviour: Delegation tokens are not supported. The error is as for DescribeDelegationToken.

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/node/server"
)

func renewDelegationToken(_ *Handlers, c *server.Call, _ *kmsg.RenewDelegationTokenRequest) kmsg.Response {
	return &kmsg.RenewDelegationTokenResponse{ErrorCode: delegationTokenError(c)}
}
