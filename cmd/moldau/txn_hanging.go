package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
)

func newTxnFindHanging(c *cli) *cobra.Command {
	var olderThan time.Duration
	cmd := &cobra.Command{
		Use:   "find-hanging [TOPIC...]",
		Short: "Find transactions that are open in a partition and that no coordinator knows of",
		Long: `Find transactions that are open in a partition and that no coordinator knows of.

Who reads committed records waits before such a transaction. Moldau aborts it at the start after a loss of power, or else some minutes after
the longest time-out of a transaction, Apache Kafka never does, and "moldau txn abort" does at once. All topics are looked at, or those that are named.`,
		Example: `  moldau txn find-hanging
  moldau txn find-hanging orders --older 1h`,
		Args: argsBetween(0, unlimitedArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			cl, err := c.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			hanging, err := cl.findHangingTxns(cmd.Context(), args, c.now().Add(-olderThan))
			if err != nil {
				return err
			}
			return c.print(hanging, func(w io.Writer) {
				if len(hanging) == 0 {
					fmt.Fprintln(w, "no transaction hangs")
					return
				}
				var rows [][]string
				for _, o := range hanging {
					rows = append(rows, []string{o.Topic, strconv.Itoa(int(o.Partition)), strconv.FormatInt(o.Producer, 10), strconv.Itoa(int(o.Epoch)),
						strconv.FormatInt(o.Start, 10), o.LastWrite.UTC().Format(time.RFC3339)})
				}
				writeTable(w, []string{"TOPIC", "PARTITION", "PRODUCER", "EPOCH", "START OFFSET", "LAST WRITE"}, rows)
			})
		},
	}
	cmd.Flags().DurationVar(&olderThan, "older", time.Minute, "only where the producer has written nothing for this time")
	return cmd
}

// findHangingTxns are the open transactions of topics, of all where none is named, that have written nothing since before and that no
// transactional id has.
func (cl *client) findHangingTxns(ctx context.Context, topics []string, before time.Time) ([]openTxn, error) {
	details, err := cl.admin.ListTopicsWithInternal(ctx, topics...)
	if err != nil {
		return nil, translateError(err, "", "")
	}
	for _, d := range details.Sorted() {
		if d.Err != nil {
			return nil, translateError(d.Err, d.Topic, "")
		}
	}
	open, err := cl.listOpenTxns(ctx, details.TopicsSet())
	if err != nil {
		return nil, err
	}
	open = slices.DeleteFunc(open, func(o openTxn) bool { return o.LastWrite.After(before) })
	if len(open) == 0 {
		return []openTxn{}, nil
	}
	known, err := cl.describeProducerTxns(ctx, open...)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(open, func(o openTxn) bool { return slices.ContainsFunc(known, o.isPartOf) }), nil
}

// describeProducerTxns is what the coordinators know of the producers of open.
func (cl *client) describeProducerTxns(ctx context.Context, open ...openTxn) ([]describedTxn, error) {
	var producers []int64
	for _, o := range open {
		producers = append(producers, o.Producer)
	}
	listed, err := cl.admin.ListTransactions(ctx, producers, nil)
	if err != nil {
		return nil, translateError(err, "", "")
	}
	return cl.describeTxns(ctx, listed.TransactionalIDs())
}

func (o openTxn) isPartOf(d describedTxn) bool {
	return d.Producer == o.Producer && slices.Contains(d.Partitions, txnPartition{o.Topic, o.Partition})
}

func newTxnAbort(c *cli) *cobra.Command {
	var producer int64
	var force bool
	cmd := &cobra.Command{
		Use:   "abort {ID | TOPIC PARTITION}",
		Short: "Abort the open transaction of a transactional id, or one that hangs in a partition",
		Long: `Abort the open transaction of a transactional id, or one that hangs in a partition.

With an ID all of the transaction is aborted, its offsets of groups too, and its producer is fenced, as if another had started with
that id. A commit that reaches the coordinator first stands. An id that is unknown, or has nothing open, is an error and is left alone.

With TOPIC and PARTITION a marker is written to that partition alone. It is for what "moldau txn find-hanging" finds. A transaction
that its coordinator knows of is refused: the marker would tear it, and its commit would succeed without this part.`,
		Example: `  moldau txn abort billing-1
  moldau txn abort orders 3
  moldau txn abort orders 3 --producer 4017`,
		Args:              argsBetween(1, 2),
		ValidArgsFunction: c.completeTopics,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				if force || cmd.Flags().Changed("producer") {
					return usagef("--producer and --force go with TOPIC PARTITION, not with a transactional id")
				}
				return c.abortByID(cmd.Context(), args[0])
			}
			partition, err := strconv.ParseInt(args[1], 10, 32)
			if err != nil || partition < 0 {
				return usagef("%q is not the number of a partition", args[1])
			}
			cl, err := c.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			o, err := cl.abortInPartition(cmd.Context(), args[0], int32(partition), producer, force)
			if err != nil {
				return err
			}
			return c.print(o, func(w io.Writer) {
				fmt.Fprintf(w, "the transaction of producer %d in %s/%d, open since offset %d, is aborted\n", o.Producer, o.Topic, o.Partition, o.Start)
			})
		},
	}
	cmd.Flags().Int64Var(&producer, "producer", -1, "the producer id whose transaction it is, where several are open")
	cmd.Flags().BoolVar(&force, "force", false, "do not ask the coordinators, and tear the transaction if it does not hang")
	return cmd
}

// abortInPartition aborts the one transaction that is open in a partition, or that of a producer; without force only if it hangs.
func (cl *client) abortInPartition(ctx context.Context, topic string, partition int32, producer int64, force bool) (openTxn, error) {
	details, err := cl.topicDetails(ctx, topic)
	if err != nil {
		return openTxn{}, err
	}
	if _, ok := details[topic].Partitions[partition]; !ok {
		return openTxn{}, &userError{message: fmt.Sprintf("topic %s has no partition %d", topic, partition), hint: "moldau topic describe " + topic}
	}
	set := kadm.TopicsSet{}
	set.Add(topic, partition)
	open, err := cl.listOpenTxns(ctx, set)
	if err != nil {
		return openTxn{}, err
	}
	open = slices.DeleteFunc(open, func(o openTxn) bool { return producer >= 0 && o.Producer != producer })
	switch {
	case len(open) == 0:
		return openTxn{}, &userError{message: fmt.Sprintf("no such transaction is open in %s/%d", topic, partition), hint: "see what hangs: moldau txn find-hanging"}
	case len(open) > 1:
		return openTxn{}, usagef("%d transactions are open in %s/%d: say which with --producer; the first is that of producer %d", len(open), topic, partition, open[0].Producer)
	}
	o := open[0]
	if !force {
		if err := cl.checkHanging(ctx, o); err != nil {
			return openTxn{}, err
		}
	}
	responses, err := cl.admin.WriteTxnMarkers(ctx, kadm.TxnMarkers{
		ProducerID: o.Producer, ProducerEpoch: o.Epoch, CoordinatorEpoch: max(o.CoordinatorEpoch, 0), Topics: set,
	})
	if err != nil {
		return openTxn{}, translateError(err, topic, "")
	}
	errs := []error{}
	responses.EachPartition(func(p kadm.TxnMarkersPartitionResponse) { errs = append(errs, translateError(p.Err, topic, "")) })
	return o, errors.Join(errs...)
}

// checkHanging returns an error unless o hangs.
func (cl *client) checkHanging(ctx context.Context, o openTxn) error {
	known, err := cl.describeProducerTxns(ctx, o)
	if err != nil {
		return &userError{message: fmt.Sprintf("whether the transaction hangs is not known: %v", err), hint: "try again; --force does not ask, and may tear it", err: err}
	}
	notHanging := fmt.Sprintf("the transaction of producer %d in %s/%d does not hang", o.Producer, o.Topic, o.Partition)
	if i := slices.IndexFunc(known, o.isPartOf); i >= 0 {
		d := known[i]
		return &userError{
			message: fmt.Sprintf("%s: its coordinator knows it as %s (%s), and would commit it without this part", notHanging, d.ID, d.State),
			hint:    fmt.Sprintf("end all of it with: moldau txn abort %s, or wait for its time-out of %s; --force tears it", d.ID, formatSecondsAsDuration(d.TimeoutSeconds)),
		}
	}
	// A sees the transaction open; B commits it; A hears that no coordinator has it; B begins the next, which A's marker would tear.
	open, err := cl.listOpenTxns(ctx, kadm.TopicsSet{o.Topic: {o.Partition: {}}})
	if err == nil && !slices.ContainsFunc(open, func(still openTxn) bool { return still.Start == o.Start }) {
		return &userError{message: notHanging + ": it has ended meanwhile", hint: "see what hangs: moldau txn find-hanging"}
	}
	return err
}
