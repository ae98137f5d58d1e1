package broker

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/mirror/mirrorfetcher"
	"github.com/moldau/moldau/internal/node/mirror/mirrorsource"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

// newMirrorFetchers creates the fetchers that copy the records of mirrored topics from other
// clusters.
func (b *Broker) newMirrorFetchers() *mirrorfetcher.Manager {
	o := mirrorfetcher.Options{
		Env:              b.env,
		Logger:           b.logger,
		Partitions:       b.partitions,
		Open:             b.openMirrorSource,
		GrowthBudget:     b.fetchGrowth,
		Change:           b.changeMirror,
		CheckpointStarts: func() { b.logs.CheckpointLogStarts() },
	}
	if b.tier != nil {
		// A tiered topic's log start offset is in the metadata. A fetcher must not wait for the store.
		o.CommitStarts = func(changes []metadata.RemoteLogChange) []errcode.Code {
			return b.tier.DeleteRecords(changes, time.Time{} /* deadline */, nil /* cancel */)
		}
	}
	return mirrorfetcher.New(o)
}

// openMirrorSource returns a client of the cluster from which a mirror copies. The files that its
// settings name belong to the operator, like the broker's own config file. They are therefore read
// from the real file system, even if the logs are in memory.
func (b *Broker) openMirrorSource(mirror string, opts ...kgo.Opt) (*kgo.Client, error) {
	opener := mirrorsource.Opener{Env: b.env, Files: env.Real().FS, Static: b.staticConfig, Resolver: b.resolver}
	return opener.Open(mirror, opts...)
}

// changeMirror has the active controller commit a change of a mirror, and waits until this broker
// has applied it.
func (b *Broker) changeMirror(ctx context.Context, change *wire.MirrorChange) error {
	_, err := adminop.ChangeMirror.Call(ctx, b.api.ServeLocal, *change)
	return err
}
