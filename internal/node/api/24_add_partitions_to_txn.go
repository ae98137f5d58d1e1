package api

// AddPartitionsToTxn (key 24), versions 0–5
//
// Behaviour: Adds partitions to a producer's transaction; the first partition starts the
// transaction (T-4). The operation is atomic: if one partition is unknown or unauthorized, the
// others return OPERATION_NOT_ATTEMPTED.
// Version notes: v2 returns PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH. v4 and later are for
// brokers and add multiple transactions and verify_only (KIP-890); a failed verification returns
// TRANSACTION_ABORTABLE.
// Differs from Apache: While the previous transaction's markers are being written, the response
// waits for up to 5 s; Apache Kafka returns CONCURRENT_TRANSACTIONS immediately, and the client
// backs off and retries (T-9). The only internal topic that can be added is __consumer_offsets,
// since v4.

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/node/coordinator/transactions"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

func addPartitionsToTxn(h *Handlers, c *server.Call, req *kmsg.AddPartitionsToTxnRequest) server.Pending {
	resp := kmsg.NewPtrAddPartitionsToTxnResponse()
	txnVersion := int16(0) // a client sends this request only under the protocol before KIP-890
	if c.Version >= addPartitionsBrokerVersion {
		if !h.authorizeCluster(c, access.ClusterAction) {
			resp.ErrorCode = int16(errcode.ClusterAuthorizationFailed)
			return respondNow(resp, c.Version)
		}
		txnVersion = transactions.V2 // transaction version 2 (KIP-890)
	} else {
		single := kmsg.AddPartitionsToTxnRequestTransaction{
			TransactionalID: req.TransactionalID,
			ProducerID:      req.ProducerID,
			ProducerEpoch:   req.ProducerEpoch,
		}
		for _, t := range req.Topics {
			single.Topics = append(single.Topics, kmsg.AddPartitionsToTxnRequestTransactionTopic{
				Topic:      t.Topic,
				Partitions: t.Partitions,
			})
		}
		req.Transactions = []kmsg.AddPartitionsToTxnRequestTransaction{single}
	}
	im := h.Metadata.Image()
	ops := make([]*addPartitionsOp, len(req.Transactions))
	return startFanOut(len(ops), func(i int, done func()) (cancel func()) {
		ops[i] = h.newAddPartitionsOp(c, im, &req.Transactions[i], txnVersion)
		return ops[i].start(h, done)
	}).respond(c, func() kmsg.Response {
		for _, op := range ops {
			op.appendResults(resp, req.Version)
		}
		return resp
	})
}

// addPartitionsBrokerVersion is the first version that only brokers send, on behalf of clients that
// they have authorized.
const addPartitionsBrokerVersion = 4

// addPartitionsOp is the state of an AddPartitionsToTxn request for one transaction.
type addPartitionsOp struct {
	req   *kmsg.AddPartitionsToTxnRequestTransaction
	add   txn.Add
	codes map[moldau.TopicPartition]errcode.Code
	code  errcode.Code // for partitions without an entry in codes
}

func (h *Handlers) newAddPartitionsOp(
	c *server.Call,
	im *metadata.Image,
	req *kmsg.AddPartitionsToTxnRequestTransaction,
	txnVersion int16,
) *addPartitionsOp {
	op := &addPartitionsOp{
		req:   req,
		codes: map[moldau.TopicPartition]errcode.Code{},
		add: txn.Add{
			ID:         req.TransactionalID,
			Producer:   producerOf(req.ProducerID, req.ProducerEpoch),
			VerifyOnly: req.VerifyOnly,
			Version:    txnVersion,
		},
	}
	// Any client with CLUSTER_ACTION may send the versions for brokers, but only the nodes of this
	// cluster are internal. They batch the transactions of many producers. One that waits for the
	// markers of the previous transaction must not hold up the others, so its wait is short.
	if c.Internal() {
		op.add.MaxMarkerWait = transactions.BatchedMarkerWait
	}
	isBrokerVersion := c.Version >= addPartitionsBrokerVersion
	if !isBrokerVersion {
		op.code = h.checkTransactionalID(c, req.TransactionalID) // not empty, and with WRITE permission
	} else if req.TransactionalID == "" {
		op.code = errcode.InvalidRequest
	}
	if op.code != errcode.None {
		return op
	}
	for _, t := range req.Topics {
		topic := im.Topic(t.Topic)
		authorized := isBrokerVersion && t.Topic == ident.OffsetsTopic // no other internal topic accepts markers
		if !ident.IsInternalTopic(t.Topic) {
			authorized = isBrokerVersion || h.authorizeTopic(c, access.Write, t.Topic)
		}
		for _, index := range t.Partitions {
			tp := moldau.TopicPartition{Topic: t.Topic, Partition: index}
			switch {
			case !authorized:
				op.codes[tp] = errcode.TopicAuthorizationFailed
			case topic == nil || index < 0 || int(index) >= len(topic.Partitions):
				op.codes[tp] = errcode.UnknownTopicOrPartition
			default:
				op.add.Partitions = append(op.add.Partitions, tp)
			}
		}
	}
	if len(op.codes) > 0 {
		op.code = errcode.OperationNotAttempted
	}
	return op
}

func (op *addPartitionsOp) start(h *Handlers, done func()) (cancel func()) {
	if op.code != errcode.None || len(op.add.Partitions) == 0 {
		done()
		return nil
	}
	// accessOf lets a mere verification run while the coordinator cannot append to its log. The
	// ticket identifies this caller, to which the state machine may reply later.
	return submitTxnCommand(h, op.add.ID, accessOf(&op.add),
		func(s *txn.Transactions, now time.Time, ticket rsm.Ticket) txn.Output {
			return s.AddPartitions(now, ticket, &op.add)
		}, func(codes []errcode.Code, code errcode.Code) {
			op.code = code
			for i, c := range codes {
				op.codes[op.add.Partitions[i]] = c
			}
			done()
		})
}

// appendResults adds the results to resp. Before v4 they go in the top-level topic list.
func (op *addPartitionsOp) appendResults(resp *kmsg.AddPartitionsToTxnResponse, version int16) {
	out := kmsg.AddPartitionsToTxnResponseTransaction{TransactionalID: op.req.TransactionalID}
	for _, t := range op.req.Topics {
		topic := kmsg.AddPartitionsToTxnResponseTransactionTopic{Topic: t.Topic}
		for _, index := range t.Partitions {
			code, ok := op.codes[moldau.TopicPartition{Topic: t.Topic, Partition: index}]
			if !ok {
				code = op.code
			}
			const producerFencedVersion = 2 // the first that knows PRODUCER_FENCED
			code = fencedCode(code, version, producerFencedVersion)
			topic.Partitions = append(topic.Partitions, kmsg.AddPartitionsToTxnResponseTransactionTopicPartition{
				Partition: index,
				ErrorCode: int16(code),
			})
		}
		out.Topics = append(out.Topics, topic)
	}
	if version >= addPartitionsBrokerVersion {
		resp.Transactions = append(resp.Transactions, out)
		return
	}
	for _, t := range out.Topics {
		topic := kmsg.AddPartitionsToTxnResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.AddPartitionsToTxnResponseTopicPartition{
				Partition: p.Partition,
				ErrorCode: p.ErrorCode,
			})
		}
		resp.Topics = append(resp.Topics, topic)
	}
}
