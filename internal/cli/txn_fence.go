package cli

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

// abortedTxn is the output of `txn abort ID`: the fenced producer and the partitions of its
// transaction.
type abortedTxn struct {
	ID         string         `json:"id"`
	Producer   int64          `json:"producer"`
	Epoch      int16          `json:"epoch"`
	Partitions []txnPartition `json:"partitions"`
}

// abortByID makes the coordinator abort the open transaction of a transactional ID.
func (c *cli) abortByID(ctx context.Context, id string) error {
	if id == "" {
		return usagef("the transactional ID must not be empty")
	}
	cl, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	described, err := cl.describeTxns(ctx, []string{id}) // check first: fencing would create an unknown ID
	if err != nil {
		return err
	}
	if len(described) == 0 {
		return fmt.Errorf("transactional ID %s is missing from the DescribeTransactions response", id)
	}
	d := described[0]
	if d.State != "Ongoing" {
		return &userError{message: fmt.Sprintf("%s has no open transaction (state %s)", id, d.State), hint: "list open transactions with: moldau txn list --state Ongoing"}
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	if err := cl.fenceProducer(ctx, d); err != nil {
		return &userError{
			message: fmt.Sprintf("could not confirm that the transaction of %s was aborted: %v", id, translateError(err, "", "")),
			hint:    "check its state with: moldau txn describe " + id,
			err:     err,
		}
	}
	return c.print(abortedTxn{id, d.Producer, d.Epoch, d.Partitions}, func(w io.Writer) {
		fmt.Fprintf(w, "aborted the transaction of %s in %s and fenced producer %d\n", id, plural(int64(len(d.Partitions)), "partition"), d.Producer)
	})
}

// fenceProducer sends InitProducerId for d's transactional ID, as a new producer would, keeping the
// transaction timeout unchanged. It returns once the markers of the open transaction are written
// (T-3).
func (cl *client) fenceProducer(ctx context.Context, d describedTxn) error {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID, req.TransactionTimeoutMillis = &d.ID, int32(math.Round(d.TimeoutSeconds*1000))
	for {
		resp, err := req.RequestWith(ctx, cl)
		if err == nil {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		if !errors.Is(err, kerr.ConcurrentTransactions) { // returned while the markers are being written
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(retryBackoff):
		}
	}
}
