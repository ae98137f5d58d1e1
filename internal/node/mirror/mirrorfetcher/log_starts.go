package mirrorfetcher

import (
	"context"
	"errors"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/replication/partition"
)

// The records that the source has deleted must not return, also if this broker is killed and the source
// is lost. So a leader checkpoints a log start offset as soon as it has moved, as its followers do. It also
// applies that of the mirror's snapshot, for which it needs no source.

// followStart advances the log start offset towards that of the source. LimitMirroredStart holds it
// back for records that groups may need after a failover.
func (m *Manager) followStart(c *copier, source moldau.Offset) error {
	return m.moveStart(c.part, func() error {
		return c.part.FollowSourceStart(c.localEpoch, c.part.LimitMirroredStart(source))
	})
}

// moveStart calls move, which may advance the log start offset of p, and requests a checkpoint if it has.
func (m *Manager) moveStart(p *partition.Partition, move func() error) error {
	before := p.LogStart()
	err := move()
	if p.LogStart() != before {
		m.startMoved.Notify()
	}
	return err
}

// checkpointStarts serves the requests of moveStart until ctx is done. Those that arrive during a write
// share the next.
func (m *Manager) checkpointStarts(ctx context.Context) {
	for {
		select {
		case <-m.startMoved:
			m.CheckpointStarts()
		case <-ctx.Done():
			return
		}
	}
}

// followSnapshotStarts advances the log start offsets to those of the snapshots. The next call repeats
// what fails.
func (m *Manager) followSnapshotStarts(copiers map[*partition.Partition]*copier) {
	var tiered []metadata.RemoteLogChange
	for p := range copiers {
		err := m.moveStart(p, p.FollowSnapshotStart)
		if uncommitted, ok := errors.AsType[*partition.UncommittedStartError](err); ok {
			tiered = append(tiered, uncommitted.Change)
		}
	}
	if len(tiered) > 0 && m.CommitStarts != nil {
		m.CommitStarts(tiered)
	}
}
