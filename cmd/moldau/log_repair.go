package main

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/offline"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// repairResult is what `log repair -o json` prints.
type repairResult struct {
	*offline.Repair
	Applied bool `json:"applied"`
}

func newLogRepair(c *cli) *cobra.Command {
	var truncate, skipCorrupt, apply bool
	cmd := &cobra.Command{
		Use:   "repair DIR",
		Short: "Mend what verify finds; shows what it would do until --apply",
		Long: `Mend what verify finds. Without --apply it says what it would do, and changes nothing.

Files that can be built anew from the batches, such as indexes, are built anew. Where records cannot be read
there is a choice, which is yours:

  --cut        the log ends before the damage; what is behind is lost, and its offsets are given out again
  --leave-out  what is damaged is taken out, and what is behind it is kept; consumers pass over the offsets

Whatever is taken out stays beside the log in files that end with .aside.`,
		Example: `  moldau log repair moldau-data
  moldau log repair moldau-data/orders-0 --leave-out
  moldau log repair moldau-data/orders-0 --leave-out --apply`,
		Args: argsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			var mode commitlog.RepairMode
			switch {
			case truncate && skipCorrupt:
				return usagef("--cut and --leave-out exclude each other")
			case truncate:
				mode = commitlog.RepairTruncate
			case skipCorrupt:
				mode = commitlog.RepairSkipCorrupt
			}
			var fsys env.FS = env.ReadOnlyOS{}
			if apply {
				fsys = env.OS{}
			}
			target, err := openLogPath(fsys, args[0])
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, target.Close()) }()
			report, err := c.verify(cmd.Context(), target)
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
			if err := c.print(repairResult{plan, apply}, func(w io.Writer) { writeRepair(w, plan, apply) }); err != nil {
				return err
			}
			if len(plan.Undecided) > 0 || len(plan.Unrepairable) > 0 {
				return errProblemsFound
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&truncate, "cut", false, "where records cannot be read, end the log there")
	cmd.Flags().BoolVar(&skipCorrupt, "leave-out", false, "where records cannot be read, take them out and keep what is behind")
	cmd.Flags().BoolVar(&apply, "apply", false, "do it; without this nothing is changed")
	return cmd
}

func writeRepair(w io.Writer, r *offline.Repair, applied bool) {
	for _, l := range r.Logs {
		fmt.Fprintln(w, l.Dir)
		for _, s := range l.Steps {
			fmt.Fprintf(w, "  %s\n", s)
		}
	}
	for _, f := range r.Undecided {
		fmt.Fprintf(w, "%s\n  %s\n  offsets %d to %d: choose --cut or --leave-out\n", f.File, f.What, f.Offset, f.Next-1)
	}
	for _, f := range r.Unrepairable {
		fmt.Fprintf(w, "%s\n  %s\n  %s\n", f.File, f.What, offline.Advice(f.Kind, ""))
	}
	switch {
	case len(r.Logs) == 0 && len(r.Undecided) == 0 && len(r.Unrepairable) == 0:
		fmt.Fprintln(w, "there is nothing to mend")
	case len(r.Logs) == 0:
	case applied:
		fmt.Fprintf(w, "done; %s given up\n", formatOffsetCount(r.Lost))
	default:
		fmt.Fprintf(w, "nothing was changed; with --apply this is done, and %s given up\n", formatOffsetCount(r.Lost))
	}
}

// formatOffsetCount is how many offsets, with the verb.
func formatOffsetCount(n int64) string {
	switch n {
	case 0:
		return "no offset is"
	case 1:
		return "1 offset is"
	}
	return formatCount(n) + " offsets are"
}
