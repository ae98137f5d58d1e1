package api

// ExpireDelegationToken (key 40), versions 0–2
//
// Behaviour: Delegation tokens are not supported. The error is as for DescribeDelegationToken.

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/node/server"
)

func expireDelegationToken(_ *Handlers, c *server.Call, _ *kmsg.ExpireDelegationTokenRequest) kmsg.Response {
	return &kmsg.ExpireDelegationTokenResponse{ErrorCode: delegationTokenError(c)}
}
