package queue

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/client/recordjson"
)

func newQueueDeadLetters(c *command.CLI) *cobra.Command {
	var limit int64
	cmd := &cobra.Command{
		Use:   "dead-letters NAME",
		Short: "List the records of a queue that are dead and have not been redriven",
		Long: `Prints a line for each record that 'moldau queue describe' counts as dead: where its
original is, why it is dead, and the start of its key and value. Redriven records and
those of other queues are left out, although they are in the dead-letter topic.

With -o json, each line is the whole dead letter as 'moldau consume' prints it, and
the field "origin".`,
		Example: `  moldau queue dead-letters emails --max 10
  moldau queue dead-letters emails -o json`,
		Args:              command.ArgsBetween(1, 1),
		ValidArgsFunction: completeQueues(c),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("max") && limit < 1 {
				return command.Usagef("--max must be at least 1")
			}
			return listDeadLetters(cmd.Context(), c, args[0], limit)
		},
	}
	cmd.Flags().Int64VarP(&limit, "max", "n", 0, "stop after this many records (default: all)")
	return cmd
}

func listDeadLetters(ctx context.Context, c *command.CLI, name string, limit int64) error {
	defer c.ShowWaiting()()
	cl, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	q, err := queue.Find(ctx, cl.Admin, name)
	if err != nil {
		return err
	}
	ranges, err := queue.FindDeadLetters(ctx, cl.Admin, q)
	if err != nil {
		return err
	}
	out := bufio.NewWriter(c.Stdout)
	var printed int64
	var writeErr error
	err = queue.VisitDeadLetters(ctx, cl.Admin, ranges, func(r admin.Record, origin *queue.LetterOrigin) bool {
		var line []byte
		line, writeErr = formatDeadLetter(c, q.DeadLetterTopic, r, origin)
		if writeErr == nil {
			_, writeErr = out.Write(line)
		}
		printed++
		return writeErr == nil && printed != limit // a limit of 0 is never reached
	})
	flushErr := out.Flush()
	if err == nil && printed == 0 && c.Output != "json" {
		fmt.Fprintln(c.Stderr, name, "has no dead letters")
	}
	return cmp.Or(admin.TranslateFor(err, q.DeadLetterTopic), writeErr, flushErr)
}

func formatDeadLetter(c *command.CLI, topic string, r admin.Record, origin *queue.LetterOrigin) ([]byte, error) {
	if c.Output != "json" {
		reason := fmt.Sprint("failed at attempt ", origin.Attempts)
		switch {
		case origin.Rejected:
			reason = fmt.Sprint("rejected at attempt ", origin.Attempts)
		case origin.HasInvalidDelay:
			reason = "its delay is malformed or exceeds 15 minutes"
		}
		if origin.Failure != "" {
			reason += fmt.Sprintf(" with %#q", origin.Failure)
		}
		return fmt.Appendf(nil, "offset %d of %s-%d, %s: key %.40q, value %.100q\n",
			origin.Offset, origin.Topic, origin.Partition, reason, r.Key, r.Value), nil
	}
	letter := &kgo.Record{
		Topic:     topic,
		Partition: r.Partition,
		Offset:    int64(r.Offset),
		Timestamp: time.UnixMilli(int64(r.Timestamp)),
		Key:       r.Key,
		Value:     r.Value,
	}
	for _, h := range r.Headers {
		letter.Headers = append(letter.Headers, kgo.RecordHeader{Key: string(h.Key), Value: h.Value})
	}
	originJSON, err := json.Marshal(origin)
	return fmt.Appendf(nil, `{%s,"origin":%s}`+"\n", recordjson.Exact(letter).AppendMembers(nil), originJSON), err
}
