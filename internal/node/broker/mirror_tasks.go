package broker

import (
	"context"
	"net"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/registry"
	"github.com/moldau/moldau/internal/node/mirror"
)

// newMirrorTasks creates the manager of the mirrors, which copy topics from other clusters. It is
// idle until the broker serves clients.
func (b *Broker) newMirrorTasks() *mirror.Manager {
	// Image may lag behind the controller. CurrentImage first waits for all metadata that the
	// controller has committed, for which it shares the schema registry's request.
	return mirror.New(mirror.Options{
		Env:          b.env,
		Logger:       b.logger,
		Self:         b.config.NodeID,
		ClusterID:    b.logs.ClusterID(),
		Image:        b.cluster.Image,
		Defaults:     func() []config.Layers { return b.dynamic.TopicDefaults(b.cluster.Image()) },
		CurrentImage: b.registryClient.Current,
		Await:        b.cluster.Await,
		Change:       b.changeMirror,
		CopySchemas:  b.copySchemas,
		ShareState:   b.shareState.DoAll,
		OpenSource:   b.openMirrorSource,
		Request:      b.sendToBroker,
		// Access lets a client in this process connect with the node's own authority.
		Access: func() (string, func(context.Context, string) (net.Conn, error)) {
			access := b.NodeAccess()
			return access.Address, access.Dial
		},
	})
}

// copySchemas has the active controller carry out a part of a mirror's copy of a schema registry.
func (b *Broker) copySchemas(ctx context.Context, steps []registry.CopyStep) error {
	command := &registry.Command{Copy: steps, BytesMax: b.config.HTTPAPIs.RegistryBytesMax}
	result, err := b.registryClient.Execute(ctx, command)
	if result.Error != nil {
		return result.Error
	}
	return err
}
