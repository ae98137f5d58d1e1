package queue

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/wire"
)

// redriveReadBudget is how long a redrive reads the dead-letter topic before it redrives what it
// has found and saves its progress. After an interruption, the unsaved part is read again.
const redriveReadBudget = 30 * time.Second

func newQueueRedrive(c *command.CLI) *cobra.Command {
	options := queue.RedriveOptions{ReadBudget: redriveReadBudget}
	cmd := &cobra.Command{
		Use:   "redrive NAME",
		Short: "Deliver the dead letters of a queue again",
		Long: `Makes the original record of each dead letter deliverable again, with a new count
of attempts. Only this queue receives it. Records that fail again are left for the
next redrive.

The cluster stores the progress, so the command continues where it was stopped or
killed. It stops at a record whose original is gone, unless --republish or
--allow-missing says what to do with it.`,
		Example: `  moldau queue redrive emails --dry-run
  moldau queue redrive emails --max 10
  moldau queue redrive emails --rate 50 --republish`,
		Args:              command.ArgsBetween(1, 1),
		ValidArgsFunction: completeQueues(c),
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case !(options.Rate >= 0): // also rejects NaN
				return command.Usagef("--rate must be at least 0")
			case cmd.Flags().Changed("max") && options.Max < 1:
				return command.Usagef("--max must be at least 1")
			case options.BatchSize < 1 || options.BatchSize > wire.RedriveOffsetsMax:
				return command.Usagef("--batch must be between 1 and %d", wire.RedriveOffsetsMax)
			}
			return redrive(c, cmd, args[0], options)
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.BoolVar(&options.DryRun, "dry-run", false, "count what would happen, and change nothing")
	flags.Float64Var(&options.Rate, "rate", 1000, "records per second; 0 removes the limit")
	flags.Int64Var(&options.Max, "max", 0, "stop after this many records (default: all)")
	flags.IntVar(&options.BatchSize, "batch", 100, "most records between two saves of the progress")
	flags.BoolVar(&options.Republish, "republish", false,
		"produce the copy of a record whose original is gone; every group of the topic receives it")
	flags.BoolVar(&options.SkipGone, "allow-missing", false,
		"pass over a record whose original is gone and that is not republished")
	flags.DurationVar(&options.Patience, "wait", time.Minute,
		"how long to wait for the consumers when a partition takes no more redriven records")
	return cmd
}

func redrive(c *command.CLI, cmd *cobra.Command, name string, options queue.RedriveOptions) error {
	cl, err := c.Connect(cmd.Context())
	if err != nil {
		return err
	}
	defer cl.Close()
	progress := c.NewThrottledProgress()
	options.Progress = func(r queue.RedriveResult) {
		progress.Show(func() string {
			return fmt.Sprintf("%s read, %s done, %s remaining",
				humanize.Count(r.Read), humanize.Count(r.Handled()), humanize.Count(r.Remaining))
		})
	}
	result, err := queue.Redrive(cmd.Context(), cl.Admin, name, options)
	progress.Clear()
	if err != nil && cmd.Context().Err() != nil {
		err = &admin.Error{Message: "the redrive was interrupted", Hint: "repeat the command to continue", Err: err}
	}
	if err != nil && result.Read == 0 {
		return err
	}
	return errors.Join(c.Print(result, func(w io.Writer) { writeRedrive(w, name, result) }), err)
}

func writeRedrive(w io.Writer, name string, r queue.RedriveResult) {
	verb := "redrove"
	if r.DryRun {
		verb = "would redrive"
	}
	fmt.Fprintf(w, "%s: %s %s\n", name, verb, humanize.Plural(r.Redriven, "record"))
	writeCount := func(n int64, text string) {
		if n > 0 {
			fmt.Fprintf(w, "  %s: %s\n", text, humanize.Count(n))
		}
	}
	writeCount(r.Republished, "original gone, republished to every group")
	writeCount(r.Skipped, "original gone, skipped")
	writeCount(r.Refused, "original gone, needs --republish or --allow-missing")
	writeCount(r.Blocked, "not reached, because it would stop at the first of those")
	writeCount(r.Duplicates, "duplicate dead letters ignored")
	writeCount(r.Remaining, "remaining")
}
