// Package fetcher copies records from the leaders of the partitions that this broker follows, like
// Kafka's replica fetchers.
//
// Each source broker has num.replica.fetchers fetchers. A fetcher has one connection with one
// incremental fetch session (KIP-227), so a round costs only as much as the partitions that
// changed. The package handles sessions, sockets and retries. What to fetch, and what to do with a
// response, is decided by partition.Partition.
//
// A partition that is loading, flushing, truncating, throttled or backing off leaves the session and
// returns when it is ready. The fetcher then ends its long poll with a private WakeFetch request. That
// costs a round trip, so the fetcher first waits for syncs that are shorter than one (docs/internals/replication.md).
package fetcher

import (
	"context"
	"encoding/binary"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/throttle"
	"github.com/moldau/moldau/internal/node/peer"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
)

// fetchersMax limits num.replica.fetchers.
const fetchersMax = 64

// Options holds the dependencies of a Manager.
type Options struct {
	Env    env.Env
	Logger *slog.Logger
	Self   ident.BrokerID
	// BrokerEpoch returns the epoch of this broker's registration (KIP-903).
	BrokerEpoch func() ident.BrokerEpoch
	Dialer      *peer.Dialer
	// Address returns the inter-broker address of a broker.
	Address func(ident.BrokerID) (string, error)
	Config  config.Replication
	// GrowthBudget has the memory for responses that exceed the configured sizes.
	GrowthBudget *peer.GrowthBudget
}

// Manager assigns partitions to fetchers. It is safe for concurrent use, and only Stop blocks.
type Manager struct {
	opt      Options
	config   atomic.Pointer[config.Replication]
	throttle throttle.Limiter
	running  sync.WaitGroup

	bytes, reassignmentBytes, truncations, restarts atomic.Int64 // the counters of Stats

	mu struct {
		sync.Mutex
		fetchers map[fetcherID]*fetcher
		assigned map[*partition.Partition]assignment
		stopped  bool
	}
}

type fetcherID struct {
	source ident.BrokerID // the leader from which it fetches
	index  int            // below num.replica.fetchers
}

// assignment is the fetcher that copies a partition, and the leader epoch in which it does.
type assignment struct {
	fetcher *fetcher
	epoch   ident.LeaderEpoch
}

// New returns a Manager without fetchers. The caller must call Stop.
func New(opt Options) *Manager {
	m := &Manager{opt: opt}
	m.mu.fetchers = make(map[fetcherID]*fetcher)
	m.mu.assigned = make(map[*partition.Partition]assignment)
	m.Reconfigure(opt.Config)
	return m
}

// Follow fetches p from the leader and in the epoch of p.Leadership. If p has no leader, or this
// broker leads it, Follow is the same as Unfollow.
func (m *Manager) Follow(p *partition.Partition) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.followLocked(p)
}

func (m *Manager) followLocked(p *partition.Partition) {
	l := p.Leadership()
	if l.Leader == ident.NoBroker || l.Leader == m.opt.Self || m.mu.stopped {
		m.unfollowLocked(p)
		return
	}
	id := fetcherID{source: l.Leader, index: m.fetcherIndex(p)}
	a := m.mu.assigned[p]
	switch {
	case a.fetcher == nil || a.fetcher.id != id:
		m.unfollowLocked(p)
		a.fetcher = m.fetcherLocked(id)
		a.fetcher.partitions++
	case a.epoch == l.Epoch: // nothing has changed
		return
	}
	m.mu.assigned[p] = assignment{a.fetcher, l.Epoch}
	// Without setsPartition, a change would only resume a partition that the fetcher already has.
	a.fetcher.inbox.add(change{key: keyOf(p), setsPartition: true, partition: p, epoch: l.Epoch})
}

// fetcherIndex spreads the partitions over the fetchers of one leader. Topic IDs are random, so
// their last four bytes serve as a hash.
func (m *Manager) fetcherIndex(p *partition.Partition) int {
	hash := binary.BigEndian.Uint32(p.ID[len(p.ID)-4:]) + uint32(p.Name.Partition)
	fetchers := min(m.config.Load().Fetchers, fetchersMax)
	return int(hash % uint32(fetchers))
}

// Unfollow stops fetching p. A response that is in flight may still be applied, unless p has left
// the leader epoch or is offline.
func (m *Manager) Unfollow(p *partition.Partition) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.unfollowLocked(p)
}

func (m *Manager) unfollowLocked(p *partition.Partition) {
	f := m.mu.assigned[p].fetcher
	if f == nil {
		return
	}
	delete(m.mu.assigned, p)
	f.partitions--
	if f.partitions > 0 {
		f.inbox.add(change{key: keyOf(p), setsPartition: true, partition: nil}) // nil removes it
		return
	}
	delete(m.mu.fetchers, f.id)
	f.cancel()
}

// fetcherLocked returns the fetcher with the given ID, and starts it if necessary.
func (m *Manager) fetcherLocked(id fetcherID) *fetcher {
	if f := m.mu.fetchers[id]; f != nil {
		return f
	}
	ctx, cancel := context.WithCancel(context.Background())
	f := newFetcher(m, id, cancel)
	m.mu.fetchers[id] = f
	// Both goroutines end when the fetcher loses its last partition, or with Stop.
	m.opt.Env.Spawn(&m.running, "replica fetcher", func() {
		f.run(ctx)
	})
	m.opt.Env.Spawn(&m.running, "replica fetcher wake-ups", func() {
		f.inbox.interruptPolls(ctx)
	})
	return f
}

// Reconfigure applies the dynamic broker config.
func (m *Manager) Reconfigure(c config.Replication) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.throttle.SetRate(max(c.FollowerThrottledRate, 1)) // bytes per second
	old := m.config.Swap(&c)
	if old != nil && old.Fetchers != c.Fetchers { // the partitions must be spread anew
		for p := range m.mu.assigned {
			m.followLocked(p)
		}
	}
}

// Stop ends all fetchers and waits for them.
func (m *Manager) Stop() {
	m.mu.Lock()
	m.mu.stopped = true
	for _, f := range m.mu.fetchers {
		f.cancel()
	}
	m.mu.Unlock()
	m.running.Wait()
}

// Stats holds the counters of a Manager since startup.
type Stats struct {
	Bytes             int64 // of appended batches
	ReassignmentBytes int64 // the part of Bytes for replicas that a reassignment is adding
	Truncations       int64 // of records that the leader does not have
	Restarts          int64 // logs that were discarded and copied from the leader's log start offset
	MaxLag            int64 // the largest current lag of a follower, in records
}

// Stats returns the current counters.
func (m *Manager) Stats() Stats {
	s := Stats{
		Bytes:             m.bytes.Load(),
		ReassignmentBytes: m.reassignmentBytes.Load(),
		Truncations:       m.truncations.Load(),
		Restarts:          m.restarts.Load(),
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for p := range m.mu.assigned {
		s.MaxLag = max(s.MaxLag, p.Lag())
	}
	return s
}
