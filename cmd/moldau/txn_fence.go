package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// abortedTxn is what `txn abort ID` shows: the producer that was fenced, and where its transaction was open.
type abortedTxn struct {
	ID         string         `json:"id"`
	Producer   int64          `json:"producer"`
	Epoch      int16          `json:"epoch"`
	Partitions []txnPartition `json:"partitions"`
}

// abortByID has the coordinator abort the open transaction of a transactional id.
func (c *cli) abortByID(ctx context.Context, id string) error {
	if id == "" {
		return usagef("the transactional id is empty")
	}
	cl, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	described, err := cl.describeTxns(ctx, []string{id}) // first, since fencing would create an id that is unknown
	if err != nil {
		return err
	}
	if len(described) == 0 {
		return fmt.Errorf("the broker's answer has no transactional id %s", id)
	}
	d := described[0]
	if d.State != "Ongoing" {
		return &userError{message: fmt.Sprintf("%s has no open transaction: it is %s", id, d.State), hint: "see which have: moldau txn list --state Ongoing"}
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	if err := cl.fenceProducer(ctx, d); err != nil {
		return &userError{
			message: fmt.Sprintf("the transaction of %s is not known to be aborted: %v", id, translateError(err, "", "")),
			hint:    "look at: moldau txn describe " + id,
			err:     err,
		}
	}
	return c.print(abortedTxn{id, d.Producer, d.Epoch, d.Partitions}, func(w io.Writer) {
		fmt.Fprintf(w, "the transaction of %s, open in %s, is aborted, and producer %d is fenced\n", id, plural(int64(len(d.Partitions)), "partition"), d.Producer)
	})
}

// fenceProducer does what a new producer with the id of d does, and returns once the markers of what was open are written (T-3).
// The id keeps its time-out.
func (cl *client) fenceProducer(ctx context.Context, d describedTxn) error {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID, req.TransactionTimeoutMillis = &d.ID, int32(math.Round(d.TimeoutSeconds*1000))
	for {
		resp, err := req.RequestWith(ctx, cl)
		if err == nil {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		if !errors.Is(err, kerr.ConcurrentTransactions) { // the answer while markers are on their way
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(retryBackoff):
		}
	}
}
