package api

// DescribeClientQuotas (key 48), versions 0–1
//
// Behaviour: Validates the filter as Apache Kafka does and returns an empty list, because quotas
// are not supported.

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/node/server"
)

func describeClientQuotas(b *Broker, c *server.Call, req *kmsg.DescribeClientQuotasRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeClientQuotasResponse()
	if !b.allowedCluster(c, access.DescribeConfigs) {
		resp.ErrorCode = int16(moldau.ClusterAuthorizationFailed)
		return resp
	}
	const (
		matchExact   = 0 // the named entity
		matchDefault = 1 // the default entity
		matchAny     = 2
	)
	seen := make(map[string]bool)
	for _, f := range req.Components {
		switch {
		case f.EntityType == "":
			resp.ErrorCode, resp.ErrorMessage = int16(moldau.InvalidRequest), messagef("a filter component has an empty entity type")
			return resp
		case seen[f.EntityType]:
			resp.ErrorCode, resp.ErrorMessage = int16(moldau.InvalidRequest), messagef("duplicate entity type %q in the filter", f.EntityType)
			return resp
		case f.EntityType != "user" && f.EntityType != "client-id" && f.EntityType != "ip":
			resp.ErrorCode, resp.ErrorMessage = int16(moldau.UnsupportedVersion), messagef("unknown entity type %.100q", f.EntityType)
			return resp
		case f.MatchType < matchExact || f.MatchType > matchAny:
			resp.ErrorCode, resp.ErrorMessage = int16(moldau.InvalidRequest), messagef("unknown match type %d", f.MatchType)
			return resp
		case (f.MatchType == matchExact) != (f.Match != nil):
			resp.ErrorCode, resp.ErrorMessage = int16(moldau.InvalidRequest), messagef("a match name is required for match type 0 and not allowed for other types")
			return resp
		}
		seen[f.EntityType] = true
	}
	if seen["ip"] && len(seen) > 1 {
		resp.ErrorCode, resp.ErrorMessage = int16(moldau.InvalidRequest), messagef("ip cannot be combined with other entity types")
		return resp
	}
	resp.Entries = []kmsg.DescribeClientQuotasResponseEntry{}
	return resp
}
