package api

// InitProducerId (key 22), versions 0–5
//
// Behaviour: Without a transactional ID, returns a new producer ID with epoch 0, taken from a block
// of 1000 that this broker reserved in the metadata log (T-2, T-13). With a transactional ID,
// returns its producer ID with the next epoch. This fences the previous producer, and the response
// waits until that producer's open transaction is aborted (T-3).
// Version notes: v3 lets an existing producer pass its ID and epoch (KIP-360); v4 returns
// PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH.
// Differs from Apache: If a transaction must end first, the response waits for up to 5 s; Apache
// Kafka returns CONCURRENT_TRANSACTIONS immediately, and the client retries. A fenced producer that
// initializes again with its old ID and epoch does not abort its successor's transaction.

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/node/quorum"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/schema"
)

// producerIDPool hands out producer IDs from a block. A block is committed to the metadata log
// before it is used, so no ID is issued twice (T-2).
type producerIDPool struct {
	mu   sync.Mutex
	next moldau.ProducerID
	end  moldau.ProducerID
}

func (p *producerIDPool) tryAllocate() (moldau.ProducerID, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.next == p.end {
		return 0, false
	}
	p.next++
	return p.next - 1, true
}

// refill replaces the current block. If two requests reserve blocks concurrently, the rest of the
// first block is never used.
func (p *producerIDPool) refill(first moldau.ProducerID, count int32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.next, p.end = first, first+moldau.ProducerID(count)
}

func initProducerID(b *Broker, c *server.Call, req *kmsg.InitProducerIDRequest) server.Pending {
	version := c.Version
	write := func(g txn.ProducerReply) kmsg.Response {
		resp := kmsg.NewPtrInitProducerIDResponse()
		resp.ErrorCode = int16(fencedCode(g.Code, version, 4))
		resp.ProducerID, resp.ProducerEpoch = int64(g.Producer.ID), int16(g.Producer.Epoch)
		return resp
	}
	reject := func(code moldau.Code) server.Pending {
		return respondNow(write(txn.ProducerReply{Code: code, Producer: rsm.NoProducer()}), version)
	}
	expected := rsm.NoProducer()
	if version >= 3 {
		expected = producerOf(req.ProducerID, req.ProducerEpoch)
	}
	if req.TransactionalID != nil {
		code := b.checkTransactionalID(c, *req.TransactionalID)
		switch {
		case code != moldau.None:
			return reject(code)
		case (expected.ID == moldau.NoProducer) != (expected.Epoch == -1):
			return reject(moldau.InvalidRequest)
		}
		return b.respondWithProducer(c, *req.TransactionalID, func(fresh moldau.ProducerID) txnCommand {
			q := &txn.Init{
				ID: *req.TransactionalID, Timeout: time.Duration(req.TransactionTimeoutMillis) * time.Millisecond, Expected: expected, NewProducerID: fresh,
			}
			return func(s *txn.Transactions, now time.Time, to rsm.Ticket) txn.Output { return s.InitProducer(now, to, q) }
		}, write)
	}
	if !b.allowedCluster(c, access.IdempotentWrite) && !b.allowed(c, access.Write, access.Topic, "") {
		return reject(moldau.ClusterAuthorizationFailed)
	}
	if (expected.ID == moldau.NoProducer) != (expected.Epoch == -1) {
		return reject(moldau.InvalidRequest)
	}
	id, err := b.allocateProducerID(c.PrepareToBlock())
	switch {
	case errors.Is(err, quorum.ErrNoSpace):
		return reject(moldau.CoordinatorLoadInProgress)
	case err != nil:
		return server.CloseConnection(fmt.Errorf("allocate producer ID: %w", err))
	}
	return respondNow(write(txn.ProducerReply{Producer: rsm.Producer{ID: id}}), version)
}

// allocateProducerID returns an unused producer ID. If the block is exhausted, it waits for the
// controller to reserve a new one.
func (b *Broker) allocateProducerID(closed <-chan struct{}) (moldau.ProducerID, error) {
	for {
		if id, ok := b.producers.tryAllocate(); ok {
			return id, nil
		}
		if err := b.refillProducerIDs(closed); err != nil {
			return moldau.NoProducer, err
		}
	}
}

func (b *Broker) refillProducerIDs(closed <-chan struct{}) error {
	var block controller.ProducerIDBlock
	code := moldau.None
	err := b.changeMetadataSync(closed, func(head *metadata.Image) (recs []schema.Record) {
		self := head.Broker(b.Config.Self)
		if self == nil {
			code = moldau.BrokerIDNotRegistered
			return nil
		}
		block, code, recs = controller.AllocateProducerIDs(head, self.ID, self.Epoch)
		return recs
	})
	if err != nil {
		return err
	}
	if code != moldau.None {
		return fmt.Errorf("the controller returned %s", code)
	}
	b.producers.refill(block.First, block.Count)
	return nil
}
