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

// cutWaitMax is how long a cut waits for markers that are under way, and so how long it holds others back.
const cutWaitMax = time.Second

// cut returns the high watermarks that a backup asks for, such that no transaction is committed below some of them and not below the
// others (ADR 0021); nil for other requests. whole is false where markers under way did not end in time, so that one may be.
//
// Appends go on meanwhile, so the order matters: transactions first, then the offsets of groups, then the rest. Whatever a record refers to is
// then below its own end.
func (b *Broker) cut(c *server.Call, im *metadata.Image, req *kmsg.ListOffsetsRequest, deadline time.Time) (ends map[*partition.Partition]moldau.Offset, whole bool) {
	if c.ClientID != moldau.BackupClientID || req.IsolationLevel != 0 || !b.allowedTopic(c, access.Describe, moldau.TransactionTopic) {
		return nil, true
	}
	var transactions, groups, others []*partition.Partition
	for _, t := range req.Topics {
		for _, rp := range t.Partitions {
			switch p, code := b.lookup(im.Topic(t.Topic), rp.Partition); {
			case code != moldau.None || rp.Timestamp != latestTimestamp:
			case !b.settled(c, p, deadline): // it is answered with an error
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
	timer := b.Env.Clock.NewTimer(cutWaitMax)
	defer timer.Stop()
	if len(transactions) > 0 && b.markers.between(timer.C(), read) {
		return ends, true
	}
	read()
	return ends, len(transactions) == 0
}

// markerGate makes moments at which no transaction's markers are under way. Those who write markers never block at it.
type markerGate struct {
	turn chan struct{} // taken by who shuts the gate: one at a time, so that it opens between two
	mu   struct {
		sync.Mutex
		inside int
		empty  chan struct{} // not nil while the gate is shut; closed once nobody is inside
		held   []func()      // one for each transactional id at most
	}
}

func newMarkerGate() *markerGate { return &markerGate{turn: make(chan struct{}, 1)} }

// enter calls write, at once or when the gate opens. Each is followed by a leave.
func (g *markerGate) enter(write func()) {
	g.mu.Lock()
	if g.mu.empty != nil {
		g.mu.held = append(g.mu.held, write)
		g.mu.Unlock()
		return
	}
	g.mu.inside++
	g.mu.Unlock()
	write()
}

func (g *markerGate) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.inside--; g.mu.inside == 0 && g.mu.empty != nil {
		close(g.mu.empty)
	}
}

// between calls read while nobody is inside, and reports whether it came to that before the time-out.
func (g *markerGate) between(timeout <-chan time.Time, read func()) bool {
	select {
	case g.turn <- struct{}{}:
	case <-timeout:
		return false
	}
	defer g.open()
	select {
	case <-g.shut():
		read()
		return true
	case <-timeout:
		return false
	}
}

func (g *markerGate) shut() (empty <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.empty = make(chan struct{})
	if g.mu.inside == 0 {
		close(g.mu.empty)
	}
	return g.mu.empty
}

func (g *markerGate) open() {
	g.mu.Lock()
	held := g.mu.held
	g.mu.empty, g.mu.held = nil, nil
	g.mu.inside += len(held)
	g.mu.Unlock()
	for _, write := range held {
		write()
	}
	<-g.turn
}
