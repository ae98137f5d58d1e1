package transactions

import (
	"fmt"
	"net"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/schema"
)

// ProducerIDPool hands out producer IDs from a block. A block is committed to the metadata log
// before it is used, so no ID is issued twice (T-2).
type ProducerIDPool struct {
	self       moldau.BrokerID
	controller Controller

	mu struct {
		sync.Mutex
		next, end moldau.ProducerID
	}
}

// Controller commits changes to the cluster metadata; see cluster.Metadata.Change.
type Controller interface {
	Change(decide func(head *metadata.Image) []schema.Record, done func(error))
}

// NewProducerIDPool returns an empty pool for the broker self.
func NewProducerIDPool(self moldau.BrokerID, c Controller) *ProducerIDPool {
	return &ProducerIDPool{self: self, controller: c}
}

// Allocate returns an unused producer ID. If the block is exhausted, it waits for the
// controller to reserve a new one, or returns net.ErrClosed if closed is closed first.
func (p *ProducerIDPool) Allocate(closed <-chan struct{}) (moldau.ProducerID, error) {
	for {
		if id, ok := p.tryAllocate(); ok {
			return id, nil
		}
		if err := p.reserveBlock(closed); err != nil {
			return moldau.NoProducer, err
		}
	}
}

func (p *ProducerIDPool) tryAllocate() (moldau.ProducerID, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.next == p.mu.end {
		return 0, false
	}
	p.mu.next++
	return p.mu.next - 1, true
}

// reserveBlock asks the controller for a new block and waits until it is committed.
func (p *ProducerIDPool) reserveBlock(closed <-chan struct{}) error {
	var block *kmsg.AllocateProducerIDsResponse
	code := moldau.None
	done := make(chan error, 1)
	p.controller.Change(func(head *metadata.Image) (recs []schema.Record) {
		self := head.Broker(p.self)
		if self == nil {
			code = moldau.BrokerIDNotRegistered
			return nil
		}
		block, recs = controller.AllocateProducerIDs(head, &kmsg.AllocateProducerIDsRequest{BrokerID: int32(self.ID), BrokerEpoch: int64(self.Epoch)})
		code = moldau.Code(block.ErrorCode)
		return recs
	}, func(err error) { done <- err })
	select {
	case err := <-done:
		if err != nil {
			return err
		}
	case <-closed:
		return net.ErrClosed
	}
	if code != moldau.None {
		return fmt.Errorf("the controller returned %s", code)
	}
	p.refill(moldau.ProducerID(block.ProducerIDStart), block.ProducerIDLen)
	return nil
}

// refill replaces the current block. If two requests reserve blocks concurrently, the rest of the
// first block is never used.
func (p *ProducerIDPool) refill(first moldau.ProducerID, count int32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.next, p.mu.end = first, first+moldau.ProducerID(count)
}
