package console

import (
	"context"
	"net/http"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/core/access"
)

type transactionRow struct {
	admin.TxnDescription
	AgeSeconds float64 `json:"age"` // by this broker's clock, because a browser's is often wrong
	MayAbort   bool    `json:"mayAbort"`
}

// listTransactions returns the transactions that are open or ending.
func (c *Console) listTransactions(s *session, r *http.Request) (any, error) {
	states := []string{"Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"}
	listed, listErr := s.admin.ListTransactions(r.Context(), states)
	if !admin.IsUsableList(listErr) {
		return nil, listErr
	}
	described, err := s.admin.DescribeTxns(r.Context(), listed.TransactionalIDs())
	if err != nil {
		return nil, err
	}
	open := []transactionRow{}
	// An action lists the permissions that a button needs, here Write on the transactional ID. A
	// read-only console offers no changing action. decideActions asks the broker which of the
	// permissions the user has.
	aborts := map[string]action{}
	for _, t := range described {
		if t.Started != nil { // it may have ended since it was listed
			open = append(open, transactionRow{TxnDescription: t, AgeSeconds: max(time.Since(*t.Started), 0).Seconds()})
			aborts[t.ID] = changing(permissionOn(access.TransactionalID, t.ID, access.Write))
		}
	}
	mayAbort := c.decideActions(r.Context(), s, aborts)
	for i := range open {
		open[i].MayAbort = mayAbort[open[i].ID]
	}
	return listResult(open, listErr)
}

// shownTransaction names the transaction that the user has seen.
type shownTransaction struct {
	Name    string
	Started time.Time
}

func abortTransaction(ctx context.Context, s *session, req shownTransaction) (any, error) {
	// The last argument limits the wait, so that it ends before the HTTP request times out.
	return s.admin.AbortTxn(ctx, req.Name, &req.Started, requestTimeout/2)
}
