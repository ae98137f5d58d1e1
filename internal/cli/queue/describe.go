package queue

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// The time for which the commands read a dead-letter topic to count a queue's dead letters. Beyond
// that, they show an upper bound.
const (
	listCountBudget     = time.Second
	describeCountBudget = 5 * time.Second
)

func newQueueList(c *command.CLI) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List queues with the number of their records",
		Example: "  moldau queue list\n  moldau queue list -o json",
		Args:    command.ArgsBetween(0, 0),
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, _ []string) error {
			queues, listErr := queue.List(ctx, cl.Admin, c.Now(), listCountBudget)
			if !admin.IsUsableList(listErr) {
				return listErr
			}
			err := c.Print(queues, func(w io.Writer) { writeQueues(w, queues) })
			return errors.Join(err, listErr, queueProblems(queues...))
		}),
	}
}

func writeQueues(w io.Writer, queues []queue.Description) {
	if len(queues) == 0 {
		fmt.Fprintln(w, "no queues")
		return
	}
	var rows [][]string
	for _, q := range queues {
		rows = append(rows, []string{
			formatQueueName(q),
			strconv.Itoa(q.Members),
			formatTotal(q, q.Ready),
			formatTotal(q, q.InFlight),
			formatTotal(q, q.Delayed),
			formatDead(q.Dead),
			formatOldest(q.OldestSeconds),
		})
	}
	command.WriteTable(w, []string{"QUEUE", "MEMBERS", "READY", "IN-FLIGHT", "DELAYED", "DEAD", "OLDEST"}, rows)
}

// queueProblems returns an error for each part that is missing from the descriptions, so that a script
// does not take a partial count for the whole.
func queueProblems(queues ...queue.Description) error {
	var errs []error
	for _, q := range queues {
		for _, problem := range q.Problems {
			errs = append(errs, fmt.Errorf("queue %s: %s", q.Name, problem))
		}
	}
	return errors.Join(errs...)
}

func newQueueDescribe(c *command.CLI) *cobra.Command {
	return &cobra.Command{
		Use:   "describe NAME...",
		Short: "Show the ready, in-flight, delayed and dead records of a queue",
		Long: `Shows how many records of a queue are in each state:

  ready                 can be delivered now
  in flight             locked by a consumer
  delayed               waiting for a backoff, a delay, or an earlier record of the key
  awaiting dead letter  failed, but not yet written to the dead-letter topic
  dead                  in the dead-letter topic, and not redriven
  expired unread        deleted by retention before the queue had finished them

It also lists the ten oldest locks with their holders.
If a partition cannot be asked, the command shows the others, names it, and fails.`,
		Example:           "  moldau queue describe emails\n  moldau queue describe emails -o json",
		Args:              command.ArgsBetween(1, command.UnlimitedArgs),
		ValidArgsFunction: completeQueues(c),
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, args []string) error {
			var queues []queue.Description
			var errs []error
			for _, name := range args {
				q, err := queue.Describe(ctx, cl.Admin, name, c.Now(), describeCountBudget)
				if err == nil {
					queues = append(queues, q)
					err = queueProblems(q)
				}
				errs = append(errs, err)
			}
			errs = append(errs, c.Print(queues, command.WriteEach(queues, writeQueue)))
			return errors.Join(errs...)
		}),
	}
}

func writeQueue(w io.Writer, q queue.Description) {
	command.WriteFields(w,
		"queue", formatQueueName(q),
		"topics", command.OrDash(strings.Join(q.Topics, ", ")),
		"dead-letter topic", command.OrDash(q.DeadLetterTopic),
		"attempts", humanize.Count(q.Attempts),
		"lock duration", (time.Duration(q.LockDurationMs) * time.Millisecond).String(),
		"members", strconv.Itoa(q.Members),
		"ready", formatTotal(q, q.Ready),
		"in flight", formatTotal(q, q.InFlight),
		"delayed", formatTotal(q, q.Delayed),
		"awaiting dead letter", formatTotal(q, q.AwaitingDeadLetter),
		"dead", formatDead(q.Dead),
		"expired unread", formatTotal(q, q.ExpiredUnread),
		"oldest", formatOldest(q.OldestSeconds))
	for _, id := range q.BlockedBy {
		fmt.Fprintf(w, "\nrecords are delayed by an open transaction of %s\n", command.Printable(id))
	}
	if q.Advice != "" {
		fmt.Fprintf(w, "\n%s\n", q.Advice)
	}
	var partitions, configs [][]string
	for _, p := range q.Partitions {
		partitions = append(partitions, queuePartitionCells(p))
		if p.Blockage != "" {
			fmt.Fprintf(w, "\npartition %d of %s: %s\n", p.Partition, p.Topic, p.Blockage)
		}
	}
	for _, entry := range q.Configs {
		if entry.Value != nil {
			configs = append(configs, []string{entry.Key, *entry.Value})
		}
	}
	if len(partitions) > 0 {
		fmt.Fprintln(w)
		header := "TOPIC PARTITION START END READY IN-FLIGHT DELAYED AWAITING EXPIRED OLDEST"
		command.WriteTable(w, strings.Fields(header), partitions)
	}
	writeLocks(w, q.OldestLocks)
	if len(configs) > 0 {
		fmt.Fprintln(w)
		command.WriteTable(w, []string{"CONFIG", "VALUE"}, configs)
	}
}

func formatQueueName(q queue.Description) string {
	if q.IsPaused {
		return q.Name + " (paused)"
	}
	return q.Name
}

func writeLocks(w io.Writer, locks []queue.Lock) {
	var rows [][]string
	for _, l := range locks {
		offsets := fmt.Sprint(l.First)
		if l.Last > l.First {
			offsets += fmt.Sprint("-", l.Last)
		}
		rows = append(rows, []string{
			formatOldest(&l.AgeSeconds),
			l.Topic,
			fmt.Sprint(l.Partition),
			offsets,
			command.Printable(l.Holder),
		})
	}
	if len(rows) > 0 {
		fmt.Fprintln(w)
		command.WriteTable(w, []string{"LOCK-AGE", "TOPIC", "PARTITION", "OFFSETS", "HOLDER"}, rows)
	}
}

func queuePartitionCells(p queue.Partition) []string {
	cells := []string{p.Topic, strconv.Itoa(int(p.Partition)), command.FormatOptional(p.Start),
		command.FormatOptional(p.End)}
	if p.Backlog == nil { // the leader could not be asked
		return append(cells, "?", "?", "?", "?", "?", "?")
	}
	for _, n := range []int64{p.Ready, p.InFlight, p.Delayed, p.AwaitingDeadLetter, p.ExpiredUnread} {
		cells = append(cells, humanize.Count(n))
	}
	return append(cells, formatOldest(p.OldestSeconds))
}

// formatTotal formats a sum over the partitions of a queue. It is only a lower bound if some of
// them could not be asked.
func formatTotal(q queue.Description, n int64) string {
	if q.IsPartial {
		return ">=" + humanize.Count(n)
	}
	return humanize.Count(n)
}

func formatDead(dead *queue.DeadLetterCount) string {
	switch {
	case dead == nil:
		return "-"
	case dead.IsUpperBound:
		return "<=" + humanize.Count(dead.Records)
	}
	return humanize.Count(dead.Records)
}

func formatOldest(seconds *float64) string {
	if seconds == nil {
		return "-"
	}
	return (time.Duration(*seconds) * time.Second).String()
}
