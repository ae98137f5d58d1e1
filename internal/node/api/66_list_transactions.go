package api

// ListTransactions (key 66), versions 0–2
//
// Behaviour: Lists the transactional IDs that this broker coordinates and the caller may describe,
// sorted by ID (T-14, KIP-664).
// Version notes: v1 adds a filter on transaction duration (KIP-994); v2 a filter by regular
// expression in RE2 syntax (KIP-1152).

import (
	"cmp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

func listTransactions(h *Handlers, c *server.Call, req *kmsg.ListTransactionsRequest) server.Pending {
	resp := kmsg.NewPtrListTransactionsResponse()
	filter := transactionFilter(req, resp)
	led, partitionCount := h.ledPartitions(ident.TransactionTopic)
	lists := make([][]kmsg.ListTransactionsResponseTransactionState, len(led))
	codes := make([]errcode.Code, len(led))
	caller := *c // copied for authorization after the handler returns
	queries := startFanOut(len(led), func(i int, done func()) (cancel func()) {
		// MostlyReads marks a command that the coordinator also runs while it cannot append to its
		// log. The ticket identifies this caller, to which the state machine may reply later.
		return h.Transactions.Do(led[i], coordinator.Command[*txn.Transactions, txn.Record]{
			Access: coordinator.MostlyReads,
			Execute: func(s *txn.Transactions, now time.Time, ticket rsm.Ticket) txn.Output {
				return s.List(now, ticket, filter)
			},
			Done: func(response any, err error) {
				if err != nil {
					codes[i] = coordinator.ErrorCode(err)
				} else {
					lists[i] = response.([]kmsg.ListTransactionsResponseTransactionState)
				}
				done()
			},
		})
	})
	// The function may block. closed is closed with the connection, and the result is then
	// discarded.
	return respondAfter(c, func(closed <-chan struct{}) kmsg.Response {
		if !queries.wait(closed) {
			return resp
		}
		for i, list := range lists {
			if code := h.listingError(ident.TransactionTopic, led[i], codes[i]); code != errcode.None {
				resp.ErrorCode = int16(code)
			}
			for _, x := range list {
				if coordinator.PartitionOf(x.TransactionalID, partitionCount) != led[i] {
					continue // stored when the topic had fewer partitions, so no request reaches it
				}
				if h.isAuthorized(&caller, access.Describe, access.TransactionalID, x.TransactionalID) {
					resp.TransactionStates = append(resp.TransactionStates, x)
				}
			}
		}
		slices.SortFunc(resp.TransactionStates, func(a, b kmsg.ListTransactionsResponseTransactionState) int {
			return cmp.Compare(a.TransactionalID, b.TransactionalID)
		})
		if pattern := req.TransactionalIDPattern; pattern != nil && *pattern != "" {
			h.filterTransactionalIDs(resp, *pattern, closed)
		}
		if resp.ErrorCode != 0 {
			resp.TransactionStates = nil
		}
		return resp
	})
}

// transactionFilter converts the request's filters and lists unknown states in resp.
func transactionFilter(req *kmsg.ListTransactionsRequest, resp *kmsg.ListTransactionsResponse) *txn.Filter {
	f := &txn.Filter{Producers: req.ProducerIDFilters, MinDuration: -1} // -1 admits any duration
	if req.Version >= 1 && req.DurationFilterMillis >= 0 {              // v1 adds the duration filter
		f.MinDuration = saturate.Millis(req.DurationFilterMillis) // converts without overflowing
	}
	for _, state := range req.StateFilters {
		if !slices.Contains(kmsg.TransactionStateStrings(), state) {
			resp.UnknownStateFilters = append(resp.UnknownStateFilters, state)
		}
	}
	f.States = req.StateFilters
	return f
}

// filterTransactionalIDs keeps the entries of resp, which are sorted by id, that match the pattern.
func (h *Handlers) filterTransactionalIDs(resp *kmsg.ListTransactionsResponse, pattern string, closed <-chan struct{}) {
	ids := make([]string, len(resp.TransactionStates))
	for i, x := range resp.TransactionStates {
		ids[i] = x.TransactionalID
	}
	// regexLanes limits how many regular expressions run at once.
	matched, err := h.regexLanes.MatchAll(pattern, ids, closed)
	if err != nil { // after regex.ErrCanceled the response is not sent
		resp.ErrorCode = int16(errcode.InvalidRegularExpression)
		return
	}
	resp.TransactionStates = slices.DeleteFunc(resp.TransactionStates,
		func(x kmsg.ListTransactionsResponseTransactionState) bool {
			_, found := slices.BinarySearch(matched, x.TransactionalID)
			return !found
		})
}
