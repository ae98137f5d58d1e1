package api

// AddOffsetsToTxn (key 25), versions 0–4
//
// Behaviour: Adds the group's __consumer_offsets partition to the transaction (T-4).
// Version notes: v2 returns PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH; v4 adds
// TRANSACTION_ABORTABLE.
// Differs from Apache: Like AddPartitionsToTxn, it waits for the previous transaction's markers.

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

func addOffsetsToTxn(h *Handlers, c *server.Call, req *kmsg.AddOffsetsToTxnRequest) server.Pending {
	resp := kmsg.NewPtrAddOffsetsToTxnResponse()
	code := h.checkTransactionalID(c, req.TransactionalID) // not empty, and with WRITE permission
	if code == errcode.None {
		code = h.authorizeGroup(c, access.Read, req.Group)
	}
	if code != errcode.None {
		resp.ErrorCode = int16(code)
		return respondNow(resp, c.Version)
	}
	partitions := int(h.Config.Broker.OffsetsTopic.NumPartitions) // a later FindCoordinator may create the topic
	if offsets := h.Metadata.Image().Topic(ident.OffsetsTopic); offsets != nil {
		partitions = len(offsets.Partitions)
	}
	add := &txn.Add{
		ID:       req.TransactionalID,
		Producer: producerOf(req.ProducerID, req.ProducerEpoch),
		Partitions: []moldau.TopicPartition{
			{Topic: ident.OffsetsTopic, Partition: coordinator.PartitionOf(req.Group, partitions)},
		},
	}
	// The response waits for this one operation, which calls done when it ends.
	return startFanOut(1, func(_ int, done func()) (cancel func()) {
		// Writes marks a command that the coordinator rejects while it cannot append to its log.
		// The ticket identifies this caller, to which the state machine may reply later.
		return submitTxnCommand(h, add.ID, coordinator.Writes,
			func(s *txn.Transactions, now time.Time, ticket rsm.Ticket) txn.Output {
				return s.AddPartitions(now, ticket, add)
			}, func(codes []errcode.Code, code errcode.Code) {
				if code == errcode.None {
					code = codes[0] // of the only partition
				}
				const producerFencedVersion = 2 // the first that knows PRODUCER_FENCED
				resp.ErrorCode = int16(fencedCode(code, req.Version, producerFencedVersion))
				done()
			})
	}).respond(c, func() kmsg.Response { return resp })
}
