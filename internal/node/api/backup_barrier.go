package api

import (
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/server"
)

// maxBarrierWait is how long a cut waits for markers that are under way, and so how long it holds others back.
const maxBarrierWait = time.Second

// backupOffsets returns the high watermarks that a backup asks for, such that no transaction is committed below some of them and not below the
// others (ADR 0021); nil for other requests. whole is false where markers under way did not end in time, so that one may be.
//
// Appends go on meanwhile, so the order matters: transactions first, then the offsets of groups, then the rest. Whatever a record refers to is
// then below its own end.
func (b *Broker) backupOffsets(c *server.Call, im *metadata.Image, req *kmsg.ListOffsetsRequest, deadline time.Time) (ends map[*partition.Partition]moldau.Offset, consistent bool) {
	if c.ClientID != moldau.BackupClientID || req.IsolationLevel != 0 || !b.allowedTopic(c, access.Describe, moldau.TransactionTopic) {
		return nil, true
	}
	var transactions, groups, others []*partition.Partition
	for _, t := range req.Topics {
		for _, rp := range t.Partitions {
			switch p, code := b.leaderPartition(im.Topic(t.Topic), rp.Partition); {
			case code != moldau.None || rp.Timestamp != latestTimestamp:
			case !b.awaitLoaded(c, p, deadline): // it is answered with an error
			case t.Topic == moldau.TransactionTopic:
				transactions = append(transactions, p)
			case t.Topic == moldau.OffsetsTopic:
				groups = append(groups, p)
			default:
				others = append(others, p)
			}
		}
	}
	ordered := slices.Concat(transactions, groups, others)
	ends = make(map[*partition.Partition]moldau.Offset, len(ordered))
	read := func() {
		for _, p := range ordered {
			ends[p] = p.HighWatermark()
		}
	}
	timer := b.Env.Clock.NewTimer(maxBarrierWait)
	defer timer.Stop()
	if len(transactions) > 0 && b.markers.runExclusive(timer.C(), read) {
		return ends, true
	}
	read()
	return ends, len(transactions) == 0
}

// markerBarrier makes moments at which no transaction's markers are under way. Those who write markers never block at it.
type markerBarrier struct {
	closer chan struct{} // taken by who shuts the gate: one at a time, so that it opens between two
	mu     struct {
		sync.Mutex
		inFlight int
		drained  chan struct{} // not nil while the gate is shut; closed once nobody is inside
		queued   []func()      // one for each transactional id at most
	}
}

func newMarkerBarrier() *markerBarrier { return &markerBarrier{closer: make(chan struct{}, 1)} }

// enter calls write, at once or when the gate opens. Each is followed by a leave.
func (g *markerBarrier) enter(write func()) {
	g.mu.Lock()
	if g.mu.drained != nil {
		g.mu.queued = append(g.mu.queued, write)
		g.mu.Unlock()
		return
	}
	g.mu.inFlight++
	g.mu.Unlock()
	write()
}

func (g *markerBarrier) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.inFlight--; g.mu.inFlight == 0 && g.mu.drained != nil {
		close(g.mu.drained)
	}
}

// runExclusive calls read while nobody is inside, and reports whether it came to that before the time-out.
func (g *markerBarrier) runExclusive(timeout <-chan time.Time, read func()) bool {
	select {
	case g.closer <- struct{}{}:
	case <-timeout:
		return false
	}
	defer g.unblock()
	select {
	case <-g.block():
		read()
		return true
	case <-timeout:
		return false
	}
}

func (g *markerBarrier) block() (drained <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.drained = make(chan struct{})
	if g.mu.inFlight == 0 {
		close(g.mu.drained)
	}
	return g.mu.drained
}

func (g *markerBarrier) unblock() {
	g.mu.Lock()
	queued := g.mu.queued
	g.mu.drained, g.mu.queued = nil, nil
	g.mu.inFlight += len(queued)
	g.mu.Unlock()
	for _, write := range queued {
		write()
	}
	<-g.closer
}
