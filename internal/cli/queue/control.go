package queue

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/kit/humanize"
)

func newQueuePause(c *command.CLI) *cobra.Command {
	return &cobra.Command{
		Use:   "pause NAME",
		Short: "Stop the deliveries of a queue",
		Long: `Stops the deliveries of a queue until 'moldau queue resume'. Workers stay connected,
and finish the records that they hold. Producers and delays go on.`,
		Example:           "  moldau queue pause emails",
		Args:              command.ArgsBetween(1, 1),
		ValidArgsFunction: completeQueues(c),
		RunE:              setQueuePaused(c, true, "paused"),
	}
}

func newQueueResume(c *command.CLI) *cobra.Command {
	return &cobra.Command{
		Use:               "resume NAME",
		Short:             "Continue the deliveries of a paused queue",
		Example:           "  moldau queue resume emails",
		Args:              command.ArgsBetween(1, 1),
		ValidArgsFunction: completeQueues(c),
		RunE:              setQueuePaused(c, false, "resumed"),
	}
}

func setQueuePaused(c *command.CLI, isPaused bool, verb string) func(*cobra.Command, []string) error {
	return c.WithClient(func(ctx context.Context, cl *command.Client, args []string) error {
		if err := queue.SetPaused(ctx, cl.Admin, args[0], isPaused); err != nil {
			return err
		}
		result := map[string]any{"name": args[0], "paused": isPaused}
		return c.Print(result, func(w io.Writer) { fmt.Fprintln(w, args[0], verb) })
	})
}

func newQueuePurge(c *command.CLI) *cobra.Command {
	var yes command.Confirmation
	cmd := &cobra.Command{
		Use:   "purge NAME",
		Short: "Discard the ready and delayed records of a queue",
		Long: `Finishes the ready and delayed records of a queue without delivering them, also while
workers run. Records in flight and dead letters remain. The topic keeps all records,
so its other groups still get them.`,
		Example:           "  moldau queue purge emails",
		Args:              command.ArgsBetween(1, 1),
		ValidArgsFunction: completeQueues(c),
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, args []string) error {
			result, err := queue.Purge(ctx, cl.Admin, args[0], func(records int64) error {
				action := fmt.Sprintf("discard %s of this queue", humanize.Plural(records, "waiting record"))
				return c.AskToProceed(ctx, yes, action, command.ListNames(args))
			})
			if err != nil {
				return err
			}
			return c.Print(result, func(w io.Writer) {
				fmt.Fprintf(w, "%s: %s purged, %s left in flight\n",
					result.Name, humanize.Plural(result.Purged, "record"), humanize.Count(result.InFlight))
			})
		}),
	}
	yes.AddFlag(cmd)
	return cmd
}
