package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/node/cluster"
)

// createMembership creates the components through which this node takes part in the cluster. They
// are idle until the metadata quorum runs.
func (b *Broker) createMembership() {
	b.controllerClient = cluster.NewControllerClient(cluster.ClientOptions{
		Env: b.env, Self: b.config.NodeID, Metadata: b.cluster, Pool: b.pool,
		Local: func(ctx context.Context, req kmsg.Request) (kmsg.Response, error) { return b.api.ServeLocal(ctx, req) },
	})
}
