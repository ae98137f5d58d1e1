package api

// CreateDelegationToken (key 38), versions 0–3
//
// Behaviour: Delegation tokens are not supported. The error is as for DescribeDelegationToken.

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/node/server"
)

func createDelegationToken(_ *Broker, c *server.Call, _ *kmsg.CreateDelegationTokenRequest) kmsg.Response {
	return &kmsg.CreateDelegationTokenResponse{ErrorCode: delegationTokenError(c)}
}
