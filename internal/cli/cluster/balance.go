package cluster

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/rebalance"
	"github.com/moldau/moldau/internal/client/undelete"
	"github.com/moldau/moldau/internal/kit/humanize"
)

const movesHelp = `

The command prints its plan and applies it, a few partitions at a time. A partition keeps
its old replicas until the new ones are in sync. If the command is interrupted, the started
moves continue: run it again to finish, or run moldau cluster reassignments --cancel.`

func newClusterBalance(c *command.CLI) *cobra.Command {
	var o MoveOptions
	var tolerance float64
	cmd := &cobra.Command{
		Use:   "balance",
		Short: "Even out the leaders, replicas and bytes of the brokers",
		Long: `Even out the leaders, replicas and bytes of the brokers, and spread the replicas of each
partition over the racks. Run it after adding a broker. Cordoned brokers are emptied.` + movesHelp,
		Example: `  moldau cluster balance --dry-run
  moldau cluster balance --throttle 200MB`,
		Args: command.ArgsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !(tolerance >= 0 && tolerance < 100) { // negated to reject NaN too
				return command.Usagef("--tolerance must be at least 0 and less than 100")
			}
			return MoveReplicas(cmd.Context(), c, o, func(cl *command.Client) (*rebalance.Plan, error) {
				return rebalance.PlanBalance(cmd.Context(), cl.Admin, tolerance/100)
			})
		},
	}
	o.AddFlags(cmd)
	cmd.Flags().Float64Var(&tolerance, "tolerance", 5, "accepted deviation from the mean, in percent")
	return cmd
}

func newClusterDrain(c *command.CLI) *cobra.Command {
	var o MoveOptions
	cmd := &cobra.Command{
		Use:   "drain NODE...",
		Short: "Move all replicas off brokers, and keep new ones off them",
		Long: `Cordon brokers, so that they get no new replicas, and move their replicas to the others.
The brokers may be down. To use a drained broker again, run
moldau config set broker NODE --delete-config cordoned.log.dirs, and then 'moldau cluster balance'.` +
			movesHelp,
		Example: `  moldau cluster drain 4 5
  moldau cluster drain 4 --dry-run -o json`,
		Args: command.ArgsBetween(1, command.UnlimitedArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			nodes, err := parseNodeIDs(args...)
			if err != nil {
				return err
			}
			return MoveReplicas(cmd.Context(), c, o, func(cl *command.Client) (*rebalance.Plan, error) {
				return rebalance.PlanDrain(cmd.Context(), cl.Admin, nodes)
			})
		},
	}
	o.AddFlags(cmd)
	return cmd
}

func newClusterDecommission(c *command.CLI) *cobra.Command {
	var o MoveOptions
	cmd := &cobra.Command{
		Use:   "decommission NODE...",
		Short: "Remove nodes from the cluster for good",
		Long: `Replace nodes in the metadata quorum, drain them, and unregister those that are stopped.
For a running node, run the command, stop the node, and run the command again.
The records of deleted topics do not move. The command names those that only these nodes have.` + movesHelp,
		Example: `  moldau cluster decommission 4 5 --dry-run
  moldau cluster decommission 4 5`,
		Args: command.ArgsBetween(1, command.UnlimitedArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			nodes, err := parseNodeIDs(args...)
			if err != nil {
				return err
			}
			return decommission(cmd.Context(), c, nodes, o)
		},
	}
	o.AddFlags(cmd)
	return cmd
}

// decommissionOutput is the JSON output of `cluster decommission`.
type decommissionOutput struct {
	*rebalance.DecommissionPlan
	DeletedTopics []string `json:"deletedTopics"` // of which the nodes have the last copies
}

func decommission(ctx context.Context, c *command.CLI, nodes []int32, o MoveOptions) error {
	cl, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	plan, err := rebalance.PlanDecommission(ctx, cl.Admin, nodes)
	if err != nil {
		return err
	}
	output := decommissionOutput{DecommissionPlan: plan, DeletedTopics: []string{}}
	if deleted, err := undelete.List(ctx, cl.Admin); err == nil {
		output.DeletedTopics = deleted.OnlyOn(nodes)
	} else {
		fmt.Fprintf(c.Stderr, "warning: cannot check the nodes for the last copies of deleted topics: %v\n", err)
	}
	if err := c.PrintWithSuggestedCommands(output, func(w io.Writer) {
		writeMovePlan(w, plan.Plan, o.DryRun)
		if len(output.DeletedTopics) > 0 {
			fmt.Fprintf(w, "warning: without these nodes, deleted records of these topics cannot be restored: %s\n",
				strings.Join(output.DeletedTopics, ", "))
			fmt.Fprintln(w, "if you need them, restore them while the nodes run, and then repeat this command; "+
				"see: moldau topic list --deleted")
		}
		if len(plan.RemoveVoters) > 0 {
			fmt.Fprintf(w, "voters to remove: %s; to add: %s\n",
				command.FormatInts(plan.RemoveVoters), command.FormatInts(plan.AddVoters))
		}
	}); err != nil {
		return err
	}
	if err := applyMoves(ctx, c, o, func(a rebalance.ApplyOptions) error {
		return rebalance.Decommission(ctx, cl.Admin, plan, a)
	}); err != nil {
		return err
	}
	if o.DryRun {
		return nil
	}
	for _, id := range plan.Unregister {
		fmt.Fprintf(c.Stderr, "node %d is removed from the cluster\n", id)
	}
	for _, id := range plan.Running {
		fmt.Fprintf(c.Stderr, "node %d is no longer needed: stop it, and run this command again to unregister it\n", id)
	}
	return nil
}

// MoveOptions are the flags of the commands that move replicas.
type MoveOptions struct {
	DryRun          bool
	throttle        command.Rate
	throttleFlag    *pflag.Flag
	PrintsEveryMove bool // print every move, also without --dry-run
}

// AddFlags adds --dry-run and --throttle.
func (o *MoveOptions) AddFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "print the plan with all its moves, and change nothing")
	o.throttle = 100 << 20
	cmd.Flags().Var(&o.throttle, "throttle", "maximum amount that each broker copies per second; 0 for no limit; "+
		"without this flag, moves in progress keep theirs")
	o.throttleFlag = cmd.Flag("throttle")
}

// MoveReplicas makes a plan, prints it and applies it.
func MoveReplicas(
	ctx context.Context, c *command.CLI, o MoveOptions, makePlan func(*command.Client) (*rebalance.Plan, error),
) error {
	cl, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	plan, err := makePlan(cl)
	if err != nil {
		return err
	}
	if err := c.Print(plan, func(w io.Writer) { writeMovePlan(w, plan, o.DryRun || o.PrintsEveryMove) }); err != nil {
		return err
	}
	return applyMoves(ctx, c, o, func(a rebalance.ApplyOptions) error {
		return rebalance.Apply(ctx, cl.Admin, plan, a)
	})
}

// stallWarning is the time without progress after which the status line names the likely causes.
const stallWarning = 30 * time.Second

// applyMoves calls apply, unless this is a dry run, and shows its progress on standard error.
func applyMoves(ctx context.Context, c *command.CLI, o MoveOptions, apply func(rebalance.ApplyOptions) error) error {
	if o.DryRun {
		fmt.Fprintln(c.Stderr, "dry run: nothing was changed")
		return nil
	}
	start := c.Now()
	status := c.NewThrottledProgress()
	var last rebalance.Progress
	err := apply(rebalance.ApplyOptions{
		BytesPerSecond: int64(o.throttle),
		KeepsRate:      !o.throttleFlag.Changed,
		OnProgress: func(p rebalance.Progress) {
			last = p
			status.Show(func() string { return FormatMoveProgress(p) })
		},
	})
	status.Clear()
	switch {
	case ctx.Err() != nil:
		return &admin.Error{
			Message: fmt.Sprintf("interrupted after %d of %d moves; the started moves continue",
				last.MovesDone, last.Moves),
			Hint: "run the command again to finish, or: moldau cluster reassignments --cancel",
			Err:  ctx.Err(),
		}
	case err == nil && last.Moves > 0:
		fmt.Fprintf(c.Stderr, "done: %s and %s in %s\n",
			humanize.Plural(int64(last.Moves), "move"), command.FormatBytes(float64(last.Bytes)),
			command.FormatSeconds(c.Now().Sub(start)))
	}
	return err
}

// FormatMoveProgress returns the status line of running moves.
func FormatMoveProgress(p rebalance.Progress) string {
	line := fmt.Sprintf("%d of %d moves, %s of %s",
		p.MovesDone, p.Moves, command.FormatBytes(float64(p.BytesDone)), command.FormatBytes(float64(p.Bytes)))
	if p.BytesPerSecond > 0 {
		line += fmt.Sprintf(", at most %s/s per broker", command.FormatBytes(float64(p.BytesPerSecond)))
	}
	switch {
	case p.Err != nil:
		return fmt.Sprintf("%s; retrying: %v", line, p.Err)
	case p.Stalled >= stallWarning:
		return fmt.Sprintf("%s; no progress for %s: is a broker down or full, or --throttle below the write rate?",
			line, p.Stalled.Round(time.Second))
	}
	return line
}

func writeMovePlan(w io.Writer, plan *rebalance.Plan, listMoves bool) {
	if listMoves && len(plan.Moves) > 0 {
		var rows [][]string
		for _, m := range plan.Moves {
			rows = append(rows, []string{
				m.Topic, strconv.Itoa(int(m.Partition)), command.FormatInts(m.From), command.FormatInts(m.To),
				command.FormatBytes(float64(m.Bytes)),
			})
		}
		command.WriteTable(w, []string{"TOPIC", "PARTITION", "FROM", "TO", "TO COPY"}, rows)
		fmt.Fprintln(w)
	}
	change := func(before, after string) string {
		if before == after {
			return before
		}
		return before + " -> " + after
	}
	var rows [][]string
	for _, b := range plan.Brokers {
		name := strconv.Itoa(int(b.ID))
		if b.Down {
			name += " (down)"
		} else if b.Draining {
			name += " (cordoned)"
		}
		rows = append(rows, []string{
			name, cmp.Or(b.Rack, "-"),
			change(strconv.Itoa(b.Before.Leaders), strconv.Itoa(b.After.Leaders)),
			change(strconv.Itoa(b.Before.Replicas), strconv.Itoa(b.After.Replicas)),
			change(command.FormatBytes(float64(b.Before.Bytes)), command.FormatBytes(float64(b.After.Bytes))),
		})
	}
	command.WriteTable(w, []string{"BROKER", "RACK", "LEADERS", "REPLICAS", "SIZE"}, rows)
	if len(plan.Moves)+plan.Elections == 0 {
		fmt.Fprintln(w, "\nno replicas need to move")
		return
	}
	fmt.Fprintf(w, "\nplan: reassign %s and copy %s",
		humanize.Plural(int64(len(plan.Moves)), "partition"), command.FormatBytes(float64(plan.Bytes)))
	if plan.Elections > 0 {
		fmt.Fprintf(w, "; elect the preferred leader of %s", humanize.Plural(int64(plan.Elections), "partition"))
	}
	fmt.Fprintln(w)
}
