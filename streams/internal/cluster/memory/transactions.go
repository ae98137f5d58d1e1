package memory

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// producer is the holder of a transactional id.
type producer struct {
	cluster.Identity
	partitions     []moldau.TopicPartition // of the open transaction
	offsets        map[string][]cluster.Offset
	pendingMarkers int      // how many have not learnt of the end of the last one
	last           struct { // the transaction before
		cluster.Identity
		commit bool
	}
}

// TransactionVersion is 2.
func (c *Cluster) TransactionVersion() int { return 2 }

// InitProducer aborts what is open and raises the epoch.
func (c *Cluster) InitProducer(ctx context.Context, transactionalID string, _ time.Duration) (identity cluster.Identity, err error) {
	err = c.serve(ctx, "InitProducerId", func() error {
		p := c.mu.producers[transactionalID]
		if p == nil || transactionalID == "" {
			c.mu.ids++
			p = &producer{Identity: cluster.Identity{ID: c.mu.ids, Epoch: -1}}
			c.mu.producers[transactionalID] = p
		}
		if p.pendingMarkers > 0 {
			return cluster.ErrorFor(moldau.ConcurrentTransactions, "begin as producer %s", transactionalID)
		}
		c.completeTxn(p, false)
		identity = p.Identity
		return nil
	})
	return identity, err
}

// completeTxn writes the markers and goes on with the next epoch.
func (c *Cluster) completeTxn(p *producer, commit bool) {
	p.last.Identity, p.last.commit = p.Identity, commit
	p.Epoch++
	identity := p.Identity
	for _, at := range p.partitions {
		c.scheduleMarker(p, at.Topic, func() {
			c.mu.topics[at.Topic][at.Partition].appendMarker(identity, moldau.Timestamp(c.Now().UnixMilli()), commit)
		})
	}
	for name, offsets := range p.offsets {
		c.scheduleMarker(p, "", func() {
			if commit {
				c.group(name).commit(offsets)
			}
			delete(p.offsets, name)
		})
	}
	p.partitions = nil
}

// pendingMarker is what becomes known with a later request.
type pendingMarker struct {
	request int
	write   func()
}

// scheduleMarker has one of those who take part in a transaction learn of its end, as late as Lag says.
func (c *Cluster) scheduleMarker(p *producer, topic string, write func()) {
	if c.Lag == nil {
		write()
		return
	}
	p.pendingMarkers++
	c.mu.pending = append(c.mu.pending, pendingMarker{c.mu.requests + c.Lag(topic), func() { write(); p.pendingMarkers-- }})
}

// writeDueMarkers has those learn whose time has come.
func (c *Cluster) writeDueMarkers() {
	c.mu.pending = slices.DeleteFunc(c.mu.pending, func(l pendingMarker) bool {
		if l.request > c.mu.requests {
			return false
		}
		l.write()
		return true
	})
}

// validateProducer is the producer of a transaction, if it is the one that has the id now.
func (c *Cluster) validateProducer(t cluster.Transaction) (*producer, error) {
	p := c.mu.producers[t.ID]
	if p == nil || p.Identity != t.Identity {
		return nil, cluster.ErrorFor(moldau.InvalidProducerEpoch, "take part in the transaction of %s", t.ID)
	}
	if p.pendingMarkers > 0 {
		return nil, cluster.ErrorFor(moldau.ConcurrentTransactions, "take part in the transaction of %s", t.ID)
	}
	return p, nil
}

// AddPartitions is for version 1.
func (c *Cluster) AddPartitions(context.Context, cluster.Transaction, []moldau.TopicPartition) error {
	return cluster.ErrorFor(moldau.UnsupportedVersion, "add partitions to a transaction")
}

// AddOffsets is for version 1.
func (c *Cluster) AddOffsets(context.Context, cluster.Transaction, string) error {
	return cluster.ErrorFor(moldau.UnsupportedVersion, "add offsets to a transaction")
}

// EndTransaction commits or aborts. Who asks again gets the same answer.
func (c *Cluster) EndTransaction(ctx context.Context, t cluster.Transaction, commit bool) (next cluster.Identity, err error) {
	err = c.serve(ctx, "EndTxn", func() error {
		p, err := c.validateProducer(t)
		if err != nil {
			if current := c.mu.producers[t.ID]; current != nil && current.last.Identity == t.Identity && current.last.commit == commit {
				next = current.Identity
				return nil
			}
			return err
		}
		if len(p.partitions) == 0 && len(p.offsets) == 0 {
			return cluster.ErrorFor(moldau.InvalidTxnState, "end the transaction of %s, which has not begun", t.ID)
		}
		c.completeTxn(p, commit)
		next = p.Identity
		return nil
	})
	return next, err
}

// CommitOffsets takes offsets into the transaction, or commits them at once without one.
func (c *Cluster) CommitOffsets(ctx context.Context, t cluster.Transaction, by cluster.Member, offsets []cluster.Offset) error {
	return c.serve(ctx, "TxnOffsetCommit", func() error {
		g := c.group(by.Group)
		if err := g.validateMember(by); err != nil {
			return err
		}
		if t.ID == "" {
			g.commit(offsets)
			return nil
		}
		p, err := c.validateProducer(t)
		if err != nil {
			return err
		}
		all := maps.Clone(p.offsets)
		if all == nil {
			all = make(map[string][]cluster.Offset)
		}
		all[by.Group] = append(all[by.Group], offsets...)
		p.offsets = all
		return nil
	})
}
