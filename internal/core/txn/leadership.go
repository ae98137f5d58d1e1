package txn

import (
	"slices"

	"github.com/moldau/moldau/internal/proto/errcode"
)

// leadershipProof returns a record that changes nothing: a tombstone for the empty transactional
// ID, which no client can use. Only the current leader of the state log can commit it, so a reply
// that waits for it cannot come from a deposed coordinator.
func leadershipProof() Record { return Record{} }

// proveLeadership adds a leadershipProof if the command has written nothing and has a reply that the
// client takes as final. Without it, an outdated state could decide a transaction:
//
//  1. Transaction A is committed. The coordinator is then replaced, but does not know it yet.
//  2. The producer starts transaction B at the new coordinator.
//  3. A broker with old metadata sends the producer to the old coordinator, where it commits B.
//  4. Under transaction.version 1, the request looks like a retry for A and succeeds, but B times
//     out and is aborted. Under version 2, the producer gets the fatal INVALID_TXN_STATE.
//
// Only retries and rejected requests pay for the additional write (docs/internals/coordinators.md).
func (t *txnOp) proveLeadership() {
	if len(t.out.Records) == 0 && len(t.out.Replies) > 0 && isFinal(t.out.Replies[0].Response) {
		t.out.Records = []Record{leadershipProof()}
		t.out.ProofOnly = true
	}
}

// isFinal reports whether the client acts on a response instead of repeating its request.
func isFinal(response any) bool {
	switch r := response.(type) {
	case ProducerReply:
		// NeedsProducerID never reaches the client: the broker allocates an ID and repeats the
		// command.
		return !r.NeedsProducerID && r.Code != errcode.ConcurrentTransactions
	case []errcode.Code:
		return !slices.Contains(r, errcode.ConcurrentTransactions)
	}
	return false
}
