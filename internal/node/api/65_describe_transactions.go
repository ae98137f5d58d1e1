package api

// DescribeTransactions (key 65), version 0
//
// Behaviour: Returns the state, producer and partitions of transactional IDs. While markers are
// being written, only the partitions that still lack one are listed. Topics that the caller may not
// describe are omitted (T-14, KIP-664).
// Differs from Apache: A transactional ID that a request repeats is described once.

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/errcode"
)

func describeTransactions(h *Handlers, c *server.Call, req *kmsg.DescribeTransactionsRequest) server.Pending {
	req.TransactionalIDs = distinct(req.TransactionalIDs)
	resp := kmsg.NewPtrDescribeTransactionsResponse()
	resp.TransactionStates = make([]kmsg.DescribeTransactionsResponseTransactionState, len(req.TransactionalIDs))
	caller := *c // copied for authorization after the handler returns
	return startFanOut(len(req.TransactionalIDs), func(i int, done func()) (cancel func()) {
		id := req.TransactionalIDs[i]
		out := &resp.TransactionStates[i]
		reject := func(code errcode.Code) {
			*out = kmsg.NewDescribeTransactionsResponseTransactionState()
			out.TransactionalID = id
			out.ErrorCode = int16(code)
		}
		switch {
		case !h.authorize(c, access.Describe, access.TransactionalID, id):
			reject(errcode.TransactionalIDAuthorizationFailed)
			done()
			return nil
		case id == "":
			reject(errcode.InvalidRequest)
			done()
			return nil
		}
		// MostlyReads marks a command that the coordinator also runs while it cannot append to its
		// log. The ticket identifies this caller, to which the state machine may reply later.
		return submitTxnCommand(h, id, coordinator.MostlyReads,
			func(s *txn.Transactions, now time.Time, ticket rsm.Ticket) txn.Output {
				return s.Describe(now, ticket, id)
			}, func(r kmsg.DescribeTransactionsResponseTransactionState, code errcode.Code) {
				*out = r
				if code != errcode.None {
					reject(code)
				}
				done()
			})
	}).respond(c, func() kmsg.Response {
		for i := range resp.TransactionStates {
			s := &resp.TransactionStates[i]
			s.Topics = slices.DeleteFunc(s.Topics, func(t kmsg.DescribeTransactionsResponseTransactionStateTopic) bool {
				return !h.canSeeTopic(&caller, t.Topic)
			})
		}
		return resp
	})
}
