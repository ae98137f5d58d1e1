package topic

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/cluster"
	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/rebalance"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// topicMoveOptions are the flags of `topic move`.
type topicMoveOptions struct {
	partitions     []string
	replicas       []int32
	leader, broker int32
	logDir         string
	force          bool
	moves          cluster.MoveOptions // --dry-run and --throttle
}

func newTopicMove(c *command.CLI) *cobra.Command {
	o := topicMoveOptions{moves: cluster.MoveOptions{PrintsEveryMove: true}}
	cmd := &cobra.Command{
		Use:   "move NAME --partition N",
		Short: "Move partitions to other brokers or disks, or change their leader",
		Long: `Move partitions while clients use them, and wait until that has finished.

--replicas names all brokers that should have the partition, its preferred leader first. The
partition keeps its old replicas until the new ones are in sync. The command rejects a new
replica on a broker that is down or cordoned, and fewer replicas than min.insync.replicas. Fewer
replicas or fewer racks than before need --force. If the command is interrupted, the move
continues: run it again to wait, or run moldau cluster reassignments NAME --cancel.

--leader makes an in-sync replica the leader and the preferred leader. It copies nothing.

--broker with --log-dir moves a replica to another disk of its broker. The broker config
replica.alter.log.dirs.io.max.bytes.per.second limits the rate. To cancel such a move, name the
replica's current directory.`,
		Example: `  moldau topic move orders --partition 0 --replicas 4,2,3
  moldau topic move orders --partition 0-5 --leader 2 --dry-run
  moldau topic move orders --partition 0 --broker 1 --log-dir /disk2/moldau`,
		Args:              command.ArgsBetween(1, 1),
		ValidArgsFunction: c.CompleteTopics,
		RunE: func(cmd *cobra.Command, args []string) error {
			partitions, err := command.ParsePartitions(o.partitions)
			switch {
			case err != nil:
				return command.Usagef("--partition: %v", err)
			case len(partitions) == 0:
				return command.Usagef("--partition is required")
			case cmd.Flags().Changed("log-dir"):
				move := rebalance.DirMove{Topic: args[0], Partitions: partitions, Broker: o.broker, Dir: o.logDir}
				return moveBetweenDirs(cmd.Context(), c, move, o.moves.DryRun)
			}
			move := rebalance.MoveRequest{
				Topic:      args[0],
				Partitions: partitions,
				Replicas:   o.replicas,
				Leader:     o.leader,
				Force:      o.force,
			}
			if err := move.Check(); err != nil {
				return command.AsUsageError(err)
			}
			return cluster.MoveReplicas(cmd.Context(), c, o.moves, func(cl *command.Client) (*rebalance.Plan, error) {
				return rebalance.PlanMove(cmd.Context(), cl.Admin, move)
			})
		},
	}
	o.addFlags(cmd)
	return cmd
}

func (o *topicMoveOptions) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringSliceVarP(&o.partitions, "partition", "p", nil, "the partitions to move, such as 0,2-4")
	f.Int32SliceVar(&o.replicas, "replicas", nil, "the `IDs` of the brokers, with the preferred leader first")
	f.Int32Var(&o.leader, "leader", 0, "the `ID` of the broker that should lead")
	f.Int32Var(&o.broker, "broker", 0, "the `ID` of the broker whose replica moves to --log-dir")
	f.StringVar(&o.logDir, "log-dir", "", "a log directory of --broker; see 'moldau cluster log-dirs'")
	f.BoolVar(&o.force, "force", false, "allow fewer replicas or fewer racks than before")
	o.moves.AddFlags(cmd)
	cmd.MarkFlagsOneRequired("replicas", "leader", "log-dir")
	cmd.MarkFlagsMutuallyExclusive("replicas", "leader", "log-dir")
	cmd.MarkFlagsMutuallyExclusive("throttle", "log-dir")
	cmd.MarkFlagsRequiredTogether("broker", "log-dir")
}

func moveBetweenDirs(ctx context.Context, c *command.CLI, m rebalance.DirMove, dryRun bool) error {
	cl, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	if err := rebalance.CheckDirMove(ctx, cl.Admin, &m); err != nil {
		return err
	}
	verb := "would move"
	if !dryRun {
		verb = "moved"
		status := c.NewThrottledProgress()
		err = rebalance.MoveBetweenDirs(ctx, cl.Admin, m, func(p rebalance.Progress) {
			status.Show(func() string { return cluster.FormatMoveProgress(p) })
		})
		status.Clear()
	}
	if err != nil && ctx.Err() != nil {
		return &admin.Error{
			Message: "interrupted; the move continues",
			Hint:    "follow it with: moldau cluster log-dirs --topic " + humanize.ShellWord(m.Topic),
			Err:     err,
		}
	}
	if err != nil {
		return err
	}
	return c.Print(m, func(w io.Writer) {
		fmt.Fprintf(w, "%s %s of %s to %s on broker %d\n",
			verb, humanize.Plural(int64(len(m.Partitions)), "replica"), m.Topic, m.Dir, m.Broker)
	})
}
