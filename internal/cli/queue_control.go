package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/kit/humanize"
)

func newQueuePause(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:   "pause NAME",
		Short: "Stop the deliveries of a queue",
		Long: `Stops the deliveries of a queue until 'moldau queue resume'. Workers stay connected,
and finish the records that they hold. Producers, delays and retention go on.`,
		Example:           "  moldau queue pause emails",
		Args:              argsBetween(1, 1),
		ValidArgsFunction: c.completeQueues,
		RunE:              c.setQueuePaused(true, "paused"),
	}
}

func newQueueResume(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:               "resume NAME",
		Short:             "Continue the deliveries of a paused queue",
		Example:           "  moldau queue resume emails",
		Args:              argsBetween(1, 1),
		ValidArgsFunction: c.completeQueues,
		RunE:              c.setQueuePaused(false, "resumed"),
	}
}

func (c *cli) setQueuePaused(isPaused bool, verb string) func(*cobra.Command, []string) error {
	return c.withClient(func(ctx context.Context, cl *client, args []string) error {
		if err := queue.SetPaused(ctx, cl.admin, args[0], isPaused); err != nil {
			return err
		}
		result := map[string]any{"name": args[0], "isPaused": isPaused}
		return c.print(result, func(w io.Writer) { fmt.Fprintln(w, args[0], verb) })
	})
}

func newQueuePurge(c *cli) *cobra.Command {
	var yes confirmation
	cmd := &cobra.Command{
		Use:   "purge NAME",
		Short: "Discard the ready and delayed records of a queue",
		Long: `Finishes the ready and delayed records of a queue without delivering them, also while
workers run. Records in flight and dead letters remain. The topic keeps all records,
so its other groups still get them.`,
		Example:           "  moldau queue purge emails",
		Args:              argsBetween(1, 1),
		ValidArgsFunction: c.completeQueues,
		RunE: c.withClient(func(ctx context.Context, cl *client, args []string) error {
			result, err := queue.Purge(ctx, cl.admin, args[0], func(records int64) error {
				action := fmt.Sprintf("discard %s of this queue", humanize.Plural(records, "waiting record"))
				return c.askToProceed(ctx, yes, action, listNames(args))
			})
			if err != nil {
				return err
			}
			return c.print(result, func(w io.Writer) {
				fmt.Fprintf(w, "%s: %s purged, %s left in flight\n",
					result.Name, humanize.Plural(result.Purged, "record"), humanize.Count(result.InFlight))
			})
		}),
	}
	yes.addFlag(cmd)
	return cmd
}
