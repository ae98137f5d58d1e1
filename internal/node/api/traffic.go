package api

import (
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

// describeTraffic reports this node's request counters and, if asked, its busiest clients. It needs
// DESCRIBE on the cluster, as the metrics and the list of users do.
func (h *Handlers) describeTraffic(c *server.Call, req wire.TrafficRequest) (wire.Traffic, errcode.Code) {
	if !h.authorizeCluster(c, access.Describe) {
		return wire.Traffic{}, errcode.ClusterAuthorizationFailed
	}
	traffic := h.Traffic(req)
	// The instances are the clients that push their own metrics (KIP-714).
	if req.WithAllClients || req.MetricsOf != "" {
		traffic.Instances = h.ClientMetrics.Describe(req.MetricsOf)
	}
	return traffic, errcode.None
}
