package api

// DescribeAcls (key 29), versions 0–3
//
// Behaviour: Returns SECURITY_DISABLED, because no authorizer is configured (S-33).

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/node/server"
)

func describeACLs(b *Broker, c *server.Call, _ *kmsg.DescribeACLsRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeACLsResponse()
	if !b.allowedCluster(c, access.Describe) {
		resp.ErrorCode = int16(moldau.ClusterAuthorizationFailed)
		return resp
	}
	resp.ErrorCode = int16(moldau.SecurityDisabled)
	resp.ErrorMessage = messagef("no authorizer is configured (authorizer.class.name)")
	return resp
}
