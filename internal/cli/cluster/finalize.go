package cluster

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
)

func newClusterFinalizeUpgrade(c *command.CLI) *cobra.Command {
	var dryRun bool
	var yes command.Confirmation
	cmd := &cobra.Command{
		Use:   "finalize-upgrade",
		Short: "Enable the features of a new release, and give up the way back",
		Long: `Raise every feature to the highest level of the release that the nodes run, including any
that you have lowered. The command changes nothing unless all nodes have been upgraded.

Until then, each node can go back to the previous release. Afterwards that release refuses
to start, so the command asks for confirmation.`,
		Example: `  moldau cluster finalize-upgrade --dry-run
  moldau cluster finalize-upgrade --yes`,
		Args: command.ArgsBetween(0, 0),
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, _ []string) error {
			rises, err := cl.Admin.PlanFinalization(ctx)
			if err != nil {
				return err
			}
			if len(rises) == 0 {
				return c.Print(rises, func(w io.Writer) {
					fmt.Fprintln(w, "nothing to finalize: all features are at the highest levels of the release that "+
						"the nodes run; 'moldau cluster info' shows it")
				})
			}
			if dryRun {
				return c.Print(rises, featureRisesWriter(rises, "the upgrade can be finalized"))
			}
			preview := featureRisesWriter(rises, "The nodes will be unable to go back to the previous release.")
			if err := c.AskToProceed(ctx, yes, "finalize the upgrade", preview); err != nil {
				return err
			}
			if err := cl.Admin.FinalizeUpgrade(ctx, rises); err != nil {
				return err
			}
			return c.Print(rises, featureRisesWriter(rises, "the upgrade is finalized"))
		}),
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the nodes and show the new levels, but change nothing")
	yes.AddFlag(cmd)
	return cmd
}

func featureRisesWriter(rises []admin.FeatureRise, lastLine string) func(io.Writer) {
	return func(w io.Writer) {
		var rows [][]string
		for _, r := range rises {
			rows = append(rows, []string{r.Name, fmt.Sprint(r.From), fmt.Sprint(r.To)})
		}
		command.WriteTable(w, []string{"FEATURE", "FROM", "TO"}, rows)
		fmt.Fprintln(w, "\n"+lastLine)
	}
}
