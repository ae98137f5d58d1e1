// Package mirrorfetcher copies the mirrored partitions that this broker leads from other clusters,
// their sources.
//
// The [Manager] keeps a copier, the state of the copying, for each such partition and leader epoch.
// Each mirror has one goroutine that reads the source's metadata (source.go), and one for each
// broker of the source, which fetches all partitions of that broker in one request (fetch.go).
// Package core/mirror decides what to append.
package mirrorfetcher

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/mirror/mirrorsource"
	"github.com/moldau/moldau/internal/node/peer"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// The intervals at which the Manager looks at the partitions although the metadata has not changed. A
// failover has its own, because it waits for leaders whose logs are not ready yet.
const (
	reconcileInterval = time.Second
	failoverInterval  = 20 * time.Millisecond
)

// Options holds the dependencies of a Manager.
type Options struct {
	Env        env.Env
	Logger     *slog.Logger
	Partitions *partition.Table
	Open       mirrorsource.Open
	// GrowthBudget has the memory for larger responses, which the node shares among all its fetchers.
	GrowthBudget *peer.GrowthBudget
	// Change has the active controller commit a change.
	Change func(context.Context, *wire.MirrorChange) error
	// CommitStarts commits the log start offsets of tiered partitions. It is nil without tiered storage.
	CommitStarts func([]metadata.RemoteLogChange) []errcode.Code
	// CheckpointStarts makes the log start offsets of the other partitions durable. It logs a failure.
	CheckpointStarts func()
}

// Manager copies the mirrored partitions that this broker leads. It is safe for concurrent use.
type Manager struct {
	Options
	wake       env.Signal
	startMoved env.Signal         // a log start offset awaits its checkpoint
	sources    map[string]*source // by mirror; only Run uses it

	mu struct {
		sync.Mutex
		image *metadata.Image
		// copiers has the led partitions that are not yet writable for clients. Run replaces the
		// whole map.
		copiers map[*partition.Partition]*copier
	}
	counters sync.Map // a mirror's name to its *counters
}

// New returns a Manager, which does nothing until Run.
func New(o Options) *Manager {
	m := &Manager{Options: o, wake: env.NewSignal(), startMoved: env.NewSignal(), sources: map[string]*source{}}
	m.mu.image = metadata.Empty()
	return m
}

// Observe must be called after the partitions have applied a change of the metadata. It does not block.
func (m *Manager) Observe(im *metadata.Image) {
	m.mu.Lock()
	m.mu.image = im
	isNeeded := len(m.mu.copiers) > 0 || hasMirrors(im)
	m.mu.Unlock()
	if isNeeded {
		m.wake.Notify()
	}
}

func hasMirrors(im *metadata.Image) bool {
	for range im.Mirrors() {
		return true
	}
	return false
}

// Run copies until ctx is done.
func (m *Manager) Run(ctx context.Context) {
	defer func() {
		for _, s := range m.sources {
			s.tasks.Stop()
		}
	}()
	var checkpoints sync.WaitGroup
	defer checkpoints.Wait()
	m.Env.Spawn(&checkpoints, "checkpoint mirrored log starts", func() { m.checkpointStarts(ctx) })
	timer := m.Env.Clock.NewTimer(reconcileInterval)
	defer timer.Stop()
	for {
		select {
		case <-m.wake:
		case <-timer.C():
		case <-ctx.Done():
			return
		}
		im, copiers := m.updateCopiers()
		m.followSnapshotStarts(copiers)
		isFailingOver := m.abortTransactions(copiers)
		m.updateSources(ctx, im, copiers)
		switch {
		case isFailingOver:
			timer.Reset(failoverInterval)
		case hasMirrors(im):
			timer.Reset(reconcileInterval)
		}
	}
}

// updateCopiers gives each led partition of a read-only topic a copier for its current leader epoch.
func (m *Manager) updateCopiers() (*metadata.Image, map[*partition.Partition]*copier) {
	m.mu.Lock()
	im, old := m.mu.image, m.mu.copiers
	m.mu.Unlock()
	copiers := make(map[*partition.Partition]*copier, len(old))
	for _, p := range m.Partitions.All() {
		epoch := p.Epoch() // first, because the settings of a leader change before its epoch does
		state := p.Settings().Mirror
		if !state.ReadOnly() || !p.IsLeader() {
			continue
		}
		if c := old[p]; c != nil && c.localEpoch == epoch {
			copiers[p] = c
		} else {
			copiers[p] = newCopier(p, epoch, c)
		}
	}
	m.mu.Lock()
	m.mu.copiers = copiers
	m.mu.Unlock()
	return im, copiers
}

// abortTransactions aborts the open transactions of the partitions in a failover, which makes them
// writable without the source. It reports whether a failover is in progress.
func (m *Manager) abortTransactions(copiers map[*partition.Partition]*copier) (isFailingOver bool) {
	for p, c := range copiers {
		if p.Settings().Mirror.Failover {
			isFailingOver = true
			c.setProblem(p.AbortCopiedTransactions())
		}
	}
	return isFailingOver
}

// updateSources starts and stops the sources, and gives them their copiers.
func (m *Manager) updateSources(ctx context.Context, im *metadata.Image, copiers map[*partition.Partition]*copier) {
	byMirror := map[*staterecord.Mirror][]*copier{}
	for p, c := range copiers {
		state := p.Settings().Mirror
		if mirror := im.Mirror(state.Mirror); mirror != nil && c.isActive() {
			byMirror[mirror] = append(byMirror[mirror], c)
		}
	}
	for name, s := range m.sources {
		// Each mirror gets a random number at its creation, with which it masks the producer IDs
		// that it copies. It also tells a recreated mirror from the old one of the same name. A new
		// address or new credentials need no restart, because Open reads them for each connection.
		current := im.Mirror(name)
		if byMirror[current] == nil || current.ProducerMask != s.mirror.ProducerMask {
			s.tasks.Stop()
			delete(m.sources, name)
		}
	}
	for mirror, list := range byMirror {
		s := m.sources[mirror.Name]
		if s == nil {
			s = m.startSource(ctx, mirror)
			m.sources[mirror.Name] = s
		}
		s.setCopiers(list)
	}
}
