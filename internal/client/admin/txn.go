package admin

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// TxnDescription is the coordinator's state of a transactional ID.
type TxnDescription struct {
	ID             string         `json:"id"`
	State          string         `json:"state"`
	Producer       int64          `json:"producer"`
	Epoch          int16          `json:"epoch"`
	TimeoutSeconds float64        `json:"timeoutSeconds"`
	Started        *time.Time     `json:"started"` // nil if no transaction is open
	Partitions     []TxnPartition `json:"partitions"`
}

// TxnPartition is a partition that is part of a transaction.
type TxnPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
}

// DescribeTxns returns the state of the transactional IDs, sorted by ID.
func (cl *Client) DescribeTxns(ctx context.Context, ids []string) ([]TxnDescription, error) {
	if len(ids) == 0 {
		return nil, nil // kadm treats an empty list as all IDs
	}
	described, err := cl.Kadm.DescribeTransactions(ctx, ids...)
	if err != nil && len(ids) == 1 {
		return nil, TranslateFor(err, ids[0])
	}
	if err != nil {
		return nil, Translate(err)
	}
	var list []TxnDescription
	for _, d := range described.Sorted() {
		if d.Err != nil {
			return nil, TranslateFor(d.Err, d.TxnID)
		}
		t := TxnDescription{
			ID:             d.TxnID,
			State:          d.State,
			Producer:       d.ProducerID,
			Epoch:          d.ProducerEpoch,
			TimeoutSeconds: float64(d.TimeoutMillis) / 1000,
			Partitions:     []TxnPartition{},
		}
		if d.StartTimestamp > 0 && (d.State == "Ongoing" || len(d.Topics) > 0) {
			at := time.UnixMilli(d.StartTimestamp)
			t.Started = &at
		}
		for _, topic := range d.Topics.Sorted() {
			for _, p := range topic.Partitions {
				t.Partitions = append(t.Partitions, TxnPartition{topic.Topic, p})
			}
		}
		list = append(list, t)
	}
	return list, nil
}

// AbortedTxn identifies the fenced producer and the partitions of its aborted transaction.
type AbortedTxn struct {
	ID         string         `json:"id"`
	Producer   int64          `json:"producer"`
	Epoch      int16          `json:"epoch"`
	Partitions []TxnPartition `json:"partitions"`
}

// AbortTxn makes the coordinator abort the open transaction of a transactional ID and fence its
// producer. It waits up to timeout for the abort markers to be written. Unless started is nil, it fails
// if the open transaction has begun at another time, and so is not the one that the user has seen.
func (cl *Client) AbortTxn(
	ctx context.Context, id string, started *time.Time, timeout time.Duration,
) (AbortedTxn, error) {
	described, err := cl.DescribeTxns(ctx, []string{id}) // check first: fencing would create an unknown ID
	if err != nil {
		return AbortedTxn{}, err
	}
	if len(described) == 0 {
		return AbortedTxn{}, fmt.Errorf("transactional ID %s is missing from the DescribeTransactions response", id)
	}
	d := described[0]
	if started != nil && (d.Started == nil || !d.Started.Equal(*started)) {
		return AbortedTxn{}, &Error{Message: "that transaction has ended, so nothing was aborted"}
	}
	if d.State != "Ongoing" {
		return AbortedTxn{}, &Error{
			Message: fmt.Sprintf("%s has no open transaction (state %s)", id, d.State),
			Hint:    "list open transactions with: moldau txn list --state Ongoing",
		}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := cl.fenceProducer(ctx, d); err != nil {
		return AbortedTxn{}, &Error{
			Message: fmt.Sprintf("could not confirm that the transaction of %s was aborted: %v",
				id, Translate(err)),
			Hint: "check its state with: moldau txn describe " + humanize.ShellWord(id),
			Err:  err,
		}
	}
	return AbortedTxn{id, d.Producer, d.Epoch, d.Partitions}, nil
}

// fenceProducer sends InitProducerId for d's transactional ID, as a new producer would, keeping the
// transaction timeout unchanged. It returns once the markers of the open transaction are written.
func (cl *Client) fenceProducer(ctx context.Context, d TxnDescription) error {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID = &d.ID
	req.TransactionTimeoutMillis = int32(math.Round(d.TimeoutSeconds * 1000))
	for {
		resp, err := req.RequestWith(ctx, cl.Kafka)
		if err == nil {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		if !errors.Is(err, kerr.ConcurrentTransactions) { // returned while the markers are being written
			return err
		}
		if env.Sleep(ctx, env.RealClock{}, RetryBackoff) != nil {
			return err
		}
	}
}
