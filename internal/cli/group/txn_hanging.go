package group

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

func newTxnFindHanging(c *command.CLI) *cobra.Command {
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
		Args: command.ArgsBetween(0, command.UnlimitedArgs),
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, args []string) error {
			hanging, err := cl.Admin.FindHangingTxns(ctx, args, c.Now().Add(-olderThan))
			// If only some partitions could not be searched, there is both a result and an error.
			if hanging == nil {
				return err
			}
			return errors.Join(err, c.Print(hanging, func(w io.Writer) {
				if len(hanging) == 0 {
					fmt.Fprintln(w, "no hanging transactions")
					return
				}
				var rows [][]string
				for _, o := range hanging {
					rows = append(rows, []string{o.Topic, strconv.Itoa(int(o.Partition)),
						strconv.FormatInt(o.Producer, 10), strconv.Itoa(int(o.Epoch)),
						strconv.FormatInt(o.Start, 10), o.LastWrite.UTC().Format(time.RFC3339)})
				}
				command.WriteTable(w, []string{"TOPIC", "PARTITION", "PRODUCER", "EPOCH", "START OFFSET", "LAST WRITE"},
					rows)
			}))
		}),
	}
	cmd.Flags().DurationVar(&olderThan, "older-than", time.Minute,
		"report only transactions whose last write is at least this old")
	return cmd
}

func newTxnAbort(c *command.CLI) *cobra.Command {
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
		Args:              command.ArgsBetween(1, 2),
		ValidArgsFunction: c.CompleteTopics,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				if force || cmd.Flags().Changed("producer") {
					return command.Usagef("--producer and --force require TOPIC PARTITION, not a transactional ID")
				}
				return abortByID(cmd.Context(), c, args[0])
			}
			partition, err := strconv.ParseInt(args[1], 10, 32)
			if err != nil || partition < 0 {
				return command.Usagef("invalid partition number %q", args[1])
			}
			defer c.ShowWaiting()()
			cl, err := c.Connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			// A producer of -1 selects the only open transaction, and ErrAmbiguousTxn means that
			// there are several.
			o, err := cl.Admin.AbortInPartition(cmd.Context(), args[0], int32(partition), producer, force)
			if errors.Is(err, admin.ErrAmbiguousTxn) {
				return command.AsUsageError(err)
			}
			if err != nil {
				return err
			}
			return c.Print(o, func(w io.Writer) {
				fmt.Fprintf(w, "aborted the transaction of producer %d in %s/%d, open since offset %d\n",
					o.Producer, o.Topic, o.Partition, o.Start)
			})
		},
	}
	cmd.Flags().Int64Var(&producer, "producer", -1,
		"producer ID, required if several transactions are open in the partition")
	cmd.Flags().BoolVar(&force, "force", false,
		"skip the coordinator check; breaks atomicity if the transaction is not hanging")
	return cmd
}

// abortByID makes the coordinator abort the open transaction of a transactional ID.
func abortByID(ctx context.Context, c *command.CLI, id string) error {
	if id == "" {
		return command.Usagef("the transactional ID must not be empty")
	}
	defer c.ShowWaiting()()
	cl, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	aborted, err := cl.Admin.AbortTxn(ctx, id, nil /* started */, c.Timeout)
	if err != nil {
		return err
	}
	return c.Print(aborted, func(w io.Writer) {
		fmt.Fprintf(w, "aborted the transaction of %s in %s and fenced producer %d\n",
			id, humanize.Plural(int64(len(aborted.Partitions)), "partition"), aborted.Producer)
	})
}
