package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/proto/ident"
)

// OpenTxn is a transaction that is open in a partition.
type OpenTxn struct {
	Topic            string    `json:"topic"`
	Partition        int32     `json:"partition"`
	Producer         int64     `json:"producer"`
	Epoch            int16     `json:"epoch"`
	CoordinatorEpoch int32     `json:"coordinatorEpoch"`
	Start            int64     `json:"startOffset"`
	LastWrite        time.Time `json:"lastWrite"`
}

// ListOpenTxns returns the transactions that are open in the given topics or partitions, according
// to DescribeProducers.
func (cl *Client) ListOpenTxns(ctx context.Context, topics kadm.TopicsSet) ([]OpenTxn, error) {
	described, err := cl.Kadm.DescribeProducers(ctx, topics)
	if err != nil {
		return nil, Translate(err)
	}
	var open []OpenTxn
	for _, p := range described.SortedPartitions() {
		if p.Err != nil {
			return nil, TranslateError(p.Err, p.Topic, p.ErrMessage)
		}
		for _, d := range p.ActiveProducers.Sorted() {
			if d.CurrentTxnStartOffset >= 0 {
				open = append(open, OpenTxn{
					Topic:            d.Topic,
					Partition:        d.Partition,
					Producer:         d.ProducerID,
					Epoch:            d.ProducerEpoch,
					CoordinatorEpoch: d.CoordinatorEpoch,
					Start:            d.CurrentTxnStartOffset,
					LastWrite:        time.UnixMilli(d.LastTimestamp),
				})
			}
		}
	}
	return open, nil
}

// FindHangingTxns returns the open transactions that no coordinator tracks and whose last write is
// not after before. It searches all topics if topics is empty. If some partitions have no leader,
// it returns the non-nil result for the others together with an error.
func (cl *Client) FindHangingTxns(ctx context.Context, topics []string, before time.Time) ([]OpenTxn, error) {
	details, err := cl.TopicMetadata(ctx, topics...)
	if err != nil {
		return nil, Translate(err)
	}
	for _, d := range details.Sorted() {
		if d.Err != nil {
			return nil, TranslateFor(d.Err, d.Topic)
		}
	}
	led, skipped := partitionsWithLeader(details)
	var open []OpenTxn
	if len(led) > 0 { // kadm treats an empty set as all topics
		if open, err = cl.ListOpenTxns(ctx, led); err != nil {
			return nil, err
		}
	}
	open = slices.DeleteFunc(open, func(o OpenTxn) bool { return o.LastWrite.After(before) })
	if len(open) > 0 { // the coordinators of a mirror's transactions are in its source
		mirrors, err := cl.MirroredTopics(ctx)
		if err != nil {
			return nil, err
		}
		open = slices.DeleteFunc(open, func(o OpenTxn) bool { return mirrors[o.Topic] != "" })
	}
	hanging, err := cl.SelectHangingTxns(ctx, open)
	if err != nil {
		return nil, err
	}
	return hanging, skipped
}

// SelectHangingTxns returns those of the open transactions that no coordinator knows. It reuses the slice.
func (cl *Client) SelectHangingTxns(ctx context.Context, open []OpenTxn) ([]OpenTxn, error) {
	if len(open) == 0 {
		return []OpenTxn{}, nil
	}
	known, err := cl.describeProducerTxns(ctx, open...)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(open, func(o OpenTxn) bool { return slices.ContainsFunc(known, o.isPartOf) }), nil
}

// partitionsWithLeader returns the partitions that have a leader, and an error if there are others.
func partitionsWithLeader(topics kadm.TopicDetails) (led kadm.TopicsSet, skipped error) {
	var offline []string
	topics.EachPartition(func(p kadm.PartitionDetail) {
		if p.Leader >= 0 {
			led.Add(p.Topic, p.Partition)
		} else {
			offline = append(offline, fmt.Sprintf("%s-%d", p.Topic, p.Partition))
		}
	})
	if len(offline) == 0 {
		return led, nil
	}
	return led, &Error{
		Message: fmt.Sprintf("could not search %s without a leader, such as %s",
			humanize.Plural(int64(len(offline)), "partition"), slices.Min(offline)),
		Hint: "show the cause with: moldau cluster health",
	}
}

// describeProducerTxns returns the coordinators' state for the producers of the given transactions.
// It fails if a coordinator is missing, because that one's transactions would seem to be hanging.
func (cl *Client) describeProducerTxns(ctx context.Context, open ...OpenTxn) ([]TxnDescription, error) {
	var producers []int64
	for _, o := range open {
		producers = append(producers, o.Producer)
	}
	listed, err := cl.ListTransactionsOf(ctx, producers)
	if err != nil {
		return nil, Translate(err)
	}
	return cl.DescribeTxns(ctx, listed.TransactionalIDs())
}

func (o OpenTxn) isPartOf(d TxnDescription) bool {
	return d.Producer == o.Producer && slices.Contains(d.Partitions, TxnPartition{o.Topic, o.Partition})
}

// ErrAmbiguousTxn means that several transactions are open in a partition and no producer was
// given.
var ErrAmbiguousTxn = errors.New("several transactions are open")

// AbortInPartition writes an abort marker for the only open transaction in a partition or, if
// producer is not negative, for that producer's. Unless force is set, the transaction must be
// hanging.
func (cl *Client) AbortInPartition(
	ctx context.Context, topic string, partition int32, producer int64, force bool,
) (OpenTxn, error) {
	details, err := cl.TopicDetails(ctx, topic)
	if err != nil {
		return OpenTxn{}, err
	}
	if _, ok := details[topic].Partitions[partition]; !ok {
		return OpenTxn{}, &Error{
			Message: fmt.Sprintf("topic %s has no partition %d", topic, partition),
			Hint:    "moldau topic describe " + humanize.ShellWord(topic),
		}
	}
	set := kadm.TopicsSet{}
	set.Add(topic, partition)
	open, err := cl.ListOpenTxns(ctx, set)
	if err != nil {
		return OpenTxn{}, err
	}
	open = slices.DeleteFunc(open, func(o OpenTxn) bool { return producer >= 0 && o.Producer != producer })
	switch {
	case len(open) == 0:
		return OpenTxn{}, &Error{
			Message: fmt.Sprintf("no matching transaction is open in %s/%d", topic, partition),
			Hint:    "list hanging transactions with: moldau txn find-hanging",
		}
	case len(open) > 1:
		return OpenTxn{}, &Error{
			Message: fmt.Sprintf("%d transactions are open in %s/%d: "+
				"select one with --producer (the first belongs to producer %d)",
				len(open), topic, partition, open[0].Producer),
			Err: ErrAmbiguousTxn,
		}
	}
	o := open[0]
	if !force {
		if err := cl.checkHanging(ctx, o); err != nil {
			return OpenTxn{}, err
		}
	}
	return o, cl.writeAbortMarker(ctx, o)
}

// writeAbortMarker ends a transaction in one partition, without asking its coordinator.
func (cl *Client) writeAbortMarker(ctx context.Context, o OpenTxn) error {
	var partition kadm.TopicsSet
	partition.Add(o.Topic, o.Partition)
	responses, err := cl.Kadm.WriteTxnMarkers(ctx, kadm.TxnMarkers{
		ProducerID:       o.Producer,
		ProducerEpoch:    o.Epoch,
		CoordinatorEpoch: max(o.CoordinatorEpoch, 0), // it is -1 before the producer's first marker
		Topics:           partition,
	})
	errs := []error{TranslateFor(err, o.Topic)}
	responses.EachPartition(func(p kadm.TxnMarkersPartitionResponse) {
		errs = append(errs, TranslateFor(p.Err, o.Topic))
	})
	return errors.Join(errs...)
}

// checkHanging returns an error unless o is a hanging transaction.
func (cl *Client) checkHanging(ctx context.Context, o OpenTxn) error {
	known, err := cl.describeProducerTxns(ctx, o)
	if err == nil && !slices.ContainsFunc(known, o.isPartOf) {
		err = cl.checkAllTxnsVisible(ctx)
	}
	if err != nil {
		return &Error{
			Message: fmt.Sprintf("cannot determine whether the transaction is hanging: %v", err),
			Hint:    "retry, or skip this check with --force, which may break atomicity",
			Err:     err,
		}
	}
	notHanging := fmt.Sprintf("the transaction of producer %d in %s/%d is not hanging",
		o.Producer, o.Topic, o.Partition)
	if i := slices.IndexFunc(known, o.isPartOf); i >= 0 {
		d := known[i]
		return &Error{
			Message: fmt.Sprintf("%s: its coordinator tracks it as %s (%s) and could commit it without this partition",
				notHanging, d.ID, d.State),
			Hint: fmt.Sprintf("abort the whole transaction with 'moldau txn abort %s', or wait for its timeout of %s; "+
				"--force breaks atomicity", humanize.ShellWord(d.ID),
				saturate.Seconds(d.TimeoutSeconds).Round(time.Millisecond)),
		}
	}
	// Check that the transaction is still open, to avoid this race:
	//  1. The caller sees the transaction open.
	//  2. The producer commits it.
	//  3. The check above finds that no coordinator tracks it.
	//  4. The producer begins its next transaction, which the marker would partially abort.
	open, err := cl.ListOpenTxns(ctx, kadm.TopicsSet{o.Topic: {o.Partition: {}}})
	if err == nil && !slices.ContainsFunc(open, func(still OpenTxn) bool { return still.Start == o.Start }) {
		return &Error{
			Message: notHanging + ": it has just completed",
			Hint:    "list hanging transactions with: moldau txn find-hanging",
		}
	}
	return err
}

// checkAllTxnsVisible returns an error unless a transaction that is not listed for this user is
// unknown to the coordinators. The user must see whether each of their partitions has a leader, and
// every transactional ID. See CheckAllTopicsVisible for the names that stand for all IDs.
func (cl *Client) checkAllTxnsVisible(ctx context.Context) error {
	view, err := readCoordinators(ctx, cl.seed(), ident.TransactionTopic)
	switch {
	case err != nil:
		return Translate(err)
	case view.isAbsent:
		return nil
	case len(view.leaders) == 0:
		return fmt.Errorf("a coordinator may be missing, and you may not describe %s", ident.TransactionTopic)
	}
	acls, err := cl.ListACLs(ctx)
	if errors.Is(err, kerr.SecurityDisabled) {
		return nil
	} else if err != nil {
		return err
	}
	ids := []string{"*"}
	for _, a := range acls {
		if a.Resource == access.TransactionalID && !slices.Contains(ids, a.Name) {
			ids = append(ids, a.Name)
		}
	}
	for _, found := range cl.Kadm.FindTxnCoordinators(ctx, ids...).Sorted() {
		if errors.Is(found.Err, kerr.TransactionalIDAuthorizationFailed) {
			return fmt.Errorf("you may not describe the transactional ID %q", found.Name)
		} else if found.Err != nil {
			return Translate(found.Err)
		}
	}
	return nil
}
