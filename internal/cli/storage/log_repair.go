package storage

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/store/logdir"
	"github.com/moldau/moldau/internal/tools/logtool"
)

// repairResult is the output of `log repair -o json`.
type repairResult struct {
	*logtool.Repair
	Applied bool `json:"applied"`
}

func newLogRepair(c *command.CLI) *cobra.Command {
	var truncate, skipCorrupt, apply bool
	cmd := &cobra.Command{
		Use:   "repair DIR",
		Short: "Repair the problems found by verify (dry run unless --apply is set)",
		Long: `Repair the problems found by 'moldau log verify'. Without --apply, the command
prints the repair plan and changes nothing.

The journal is replayed and closed, and derived files, such as indexes, are rebuilt
from the batches. If records are corrupt, choose how to handle them:

  --truncate      truncate the log before the corruption; all later records are
                  lost and their offsets are reused
  --skip-corrupt  remove only the corrupt batches and keep later records;
                  consumers skip the missing offsets

Removed data is kept next to the log in files with the suffix .aside.`,
		Example: `  moldau log repair moldau-data
  moldau log repair moldau-data/orders-0 --skip-corrupt
  moldau log repair moldau-data/orders-0 --skip-corrupt --apply`,
		Args: command.ArgsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			var mode logtool.RepairMode
			switch {
			case truncate && skipCorrupt:
				return command.Usagef("--truncate and --skip-corrupt are mutually exclusive")
			case truncate:
				mode = logtool.RepairTruncate
			case skipCorrupt:
				mode = logtool.RepairSkipCorrupt
			}
			var target *logtool.Target
			if apply {
				target, err = openLogPathToRepair(c, args[0])
			} else {
				target, err = openLogPath(c, args[0], func(error) bool { return false })
			}
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, target.Close()) }()
			if !apply && target.LogDir != "" && logdir.IsJournalOpen(env.ReadOnlyOS{}, target.LogDir) {
				fmt.Fprintln(c.Stderr, "the broker was not stopped cleanly; --apply also closes its journal")
			}
			report, err := verify(cmd.Context(), c, target)
			if err != nil {
				return err
			}
			plan, err := target.PlanRepair(report, mode)
			if err == nil && apply {
				err = plan.Apply()
			}
			if err != nil {
				return err
			}
			if err := c.Print(repairResult{plan, apply}, func(w io.Writer) {
				writeRepair(w, plan, apply)
			}); err != nil {
				return err
			}
			// Undecided findings need --truncate or --skip-corrupt. No mode fixes the unrepairable
			// ones.
			if len(plan.Undecided) > 0 || len(plan.Unrepairable) > 0 {
				return errProblemsFound
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&truncate, "truncate", false, "truncate the log at the first corrupt batch")
	cmd.Flags().BoolVar(&skipCorrupt, "skip-corrupt", false, "remove corrupt batches and keep later records")
	cmd.Flags().BoolVar(&apply, "apply", false, "apply the repair instead of only printing the plan")
	return cmd
}

// writeRepair prints the steps for each log, the remaining findings and a summary. In a finding,
// Offset is the first lost offset and Next is the first readable one after it.
func writeRepair(w io.Writer, r *logtool.Repair, applied bool) {
	for _, l := range r.Logs {
		fmt.Fprintln(w, l.Dir)
		for _, s := range l.Steps {
			fmt.Fprintf(w, "  %s\n", s)
		}
	}
	for _, f := range r.Undecided {
		fmt.Fprintf(w, "%s\n  %s\n  offsets %d to %d: choose --truncate or --skip-corrupt\n",
			f.File, f.Description, f.Offset, f.Next-1)
	}
	for _, f := range r.Unrepairable {
		fmt.Fprintf(w, "%s\n  %s\n  %s\n", f.File, f.Description, logtool.Advice(f.Kind, "" /* dir */))
	}
	switch {
	case len(r.Logs) == 0 && len(r.Undecided) == 0 && len(r.Unrepairable) == 0:
		fmt.Fprintln(w, "nothing to repair")
	case len(r.Logs) == 0:
	case applied:
		fmt.Fprintf(w, "repair complete; %s discarded\n", formatOffsetCount(r.Lost))
	default:
		fmt.Fprintf(w, "nothing was changed; run with --apply to repair (%s discarded)\n", formatOffsetCount(r.Lost))
	}
}

// formatOffsetCount formats a number of offsets for the repair summary.
func formatOffsetCount(n int64) string {
	switch n {
	case 0:
		return "no offsets"
	case 1:
		return "1 offset"
	}
	return humanize.Count(n) + " offsets"
}
