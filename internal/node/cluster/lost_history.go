package cluster

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/schema"
)

// ReportLostHistory waits until the controller has processed h, or returns the cause of ctx.
func (m *Member) ReportLostHistory(ctx context.Context, h controller.LostHistory) error {
	ctx, cancel := m.join(ctx)
	defer cancel()
	for {
		resp, err := m.request(h.Request(m.o.Config.Static.NodeID, m.Epoch()))
		if err == nil && resp.(*kmsg.AssignReplicasToDirsResponse).ErrorCode == 0 {
			return nil
		}
		if env.Sleep(ctx, m.o.Env.Clock, retryBackoffMax) != nil {
			return context.Cause(ctx)
		}
	}
}

// Position implements quorum.History.
func (c *Metadata) Position() schema.Position { return c.Committed().Position() }

// Contradicts implements quorum.History.
func (c *Metadata) Contradicts(p schema.Position) bool {
	return c.Committed().Lineage(p) == metadata.Contradicts
}
