package cli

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
		Short: "Find hanging transactions",
		Long: `Find hanging transactions: those that are open in a partition but unknown to every
transaction coordinator. All topics are searched unless TOPIC is given.

A hanging transaction blocks read_committed consumers. Moldau aborts it at startup
after a power loss, and otherwise a few minutes after the maximum transaction timeout.
Apache Kafka never aborts it. Use 'moldau txn abort' to abort it immediately.`,
		Example: `  moldau txn find-hanging
  moldau txn find-hanging orders --older-than 1h`,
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
					fmt.Fprintln(w, "no hanging transactions")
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
	cmd.Flags().DurationVar(&olderThan, "older-than", time.Minute, "report only transactions whose last write is at least this old")
	return cmd
}

// findHangingTxns returns the open transactions that no coordinator tracks and whose last write is
// not after before. It searches all topics if topics is empty.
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

// describeProducerTxns returns the coordinators' state for the producers of the given transactions.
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
		Short: "Abort an open or hanging transaction",
		Long: `Abort the open transaction of a transactional ID, or a hanging transaction in one
partition.

With ID, the whole transaction is aborted, including its offset commits, and the
producer is fenced as if a new producer had started with the same ID. A commit that
reaches the coordinator first takes precedence. If the ID is unknown or has no open
transaction, the command fails and changes nothing.

With TOPIC and PARTITION, an abort marker is written to that partition only. Use this
for transactions reported by 'moldau txn find-hanging'. The command rejects a
transaction that its coordinator still tracks, because that transaction could then
commit without its records in this partition.`,
		Example: `  moldau txn abort billing-1
  moldau txn abort orders 3
  moldau txn abort orders 3 --producer 4017`,
		Args:              argsBetween(1, 2),
		ValidArgsFunction: c.completeTopics,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				if force || cmd.Flags().Changed("producer") {
					return usagef("--producer and --force require TOPIC PARTITION, not a transactional ID")
				}
				return c.abortByID(cmd.Context(), args[0])
			}
			partition, err := strconv.ParseInt(args[1], 10, 32)
			if err != nil || partition < 0 {
				return usagef("invalid partition number %q", args[1])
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
				fmt.Fprintf(w, "aborted the transaction of producer %d in %s/%d, open since offset %d\n", o.Producer, o.Topic, o.Partition, o.Start)
			})
		},
	}
	cmd.Flags().Int64Var(&producer, "producer", -1, "producer ID, required if several transactions are open in the partition")
	cmd.Flags().BoolVar(&force, "force", false, "skip the coordinator check; breaks atomicity if the transaction is not hanging")
	return cmd
}

// abortInPartition writes an abort marker for the only open transaction in a partition or, if
// producer is not negative, for that producer's. Unless force is set, the transaction must be
// hanging.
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
		return openTxn{}, &userError{message: fmt.Sprintf("no matching transaction is open in %s/%d", topic, partition), hint: "list hanging transactions with: moldau txn find-hanging"}
	case len(open) > 1:
		return openTxn{}, usagef("%d transactions are open in %s/%d: select one with --producer (the first belongs to producer %d)", len(open), topic, partition, open[0].Producer)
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

// checkHanging returns an error unless o is a hanging transaction.
func (cl *client) checkHanging(ctx context.Context, o openTxn) error {
	known, err := cl.describeProducerTxns(ctx, o)
	if err != nil {
		return &userError{message: fmt.Sprintf("cannot determine whether the transaction is hanging: %v", err), hint: "retry, or skip this check with --force, which may break atomicity", err: err}
	}
	notHanging := fmt.Sprintf("the transaction of producer %d in %s/%d is not hanging", o.Producer, o.Topic, o.Partition)
	if i := slices.IndexFunc(known, o.isPartOf); i >= 0 {
		d := known[i]
		return &userError{
			message: fmt.Sprintf("%s: its coordinator tracks it as %s (%s) and could commit it without this partition", notHanging, d.ID, d.State),
			hint: fmt.Sprintf("abort the whole transaction with 'moldau txn abort %s', or wait for its timeout of %s; "+
				"--force breaks atomicity", d.ID, formatSecondsAsDuration(d.TimeoutSeconds)),
		}
	}
	// Check that the transaction is still open, to avoid this race:
	//  1. This command sees the transaction open.
	//  2. The producer commits it.
	//  3. This command finds that no coordinator tracks it.
	//  4. The producer begins its next transaction, which the marker would partially abort.
	open, err := cl.listOpenTxns(ctx, kadm.TopicsSet{o.Topic: {o.Partition: {}}})
	if err == nil && !slices.ContainsFunc(open, func(still openTxn) bool { return still.Start == o.Start }) {
		return &userError{message: notHanging + ": it has just completed", hint: "list hanging transactions with: moldau txn find-hanging"}
	}
	return err
}
