package api

// DescribeDelegationToken (key 41), versions 0–3
//
// Behaviour: Returns DELEGATION_TOKEN_REQUEST_NOT_ALLOWED. Tokens require a connection
// authenticated with SASL or mutual TLS (S-20), and neither is supported yet.

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/node/server"
)

func describeDelegationToken(_ *Broker, _ *server.Call, _ *kmsg.DescribeDelegationTokenRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeDelegationTokenResponse()
	resp.ErrorCode = int16(moldau.DelegationTokenRequestNotAllowed)
	return resp
}
