package console

import (
	"context"
	"net/http"

	"github.com/moldau/moldau/internal/admin"
)

// listTransactions returns the transactions that are open or ending.
func listTransactions(s *session, r *http.Request) (any, error) {
	states := []string{"Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"}
	listed, err := s.admin.ListTransactions(r.Context(), states)
	if err != nil {
		return nil, err
	}
	described, err := s.admin.DescribeTxns(r.Context(), listed.TransactionalIDs())
	open := []admin.TxnDescription{}
	for _, t := range described {
		if t.Started != nil { // it may have ended since it was listed
			open = append(open, t)
		}
	}
	return open, err
}

func abortTransaction(ctx context.Context, s *session, req named) (any, error) {
	return s.admin.AbortTxn(ctx, req.Name, requestTimeout/2)
}
