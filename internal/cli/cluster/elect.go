package cluster

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// electOptions are the flags of `cluster elect`.
type electOptions struct {
	admin.ElectOptions
	topics command.Selection    // the arguments: names, or with --regex patterns
	yes    command.Confirmation // the flag --yes
}

func newClusterElect(c *command.CLI) *cobra.Command {
	var o electOptions
	var without, partitions []string
	cmd := &cobra.Command{
		Use:   "elect [TOPIC...]",
		Short: "Elect preferred leaders, or leaders for partitions that wait for a lost broker",
		Long: `Move the leadership of each partition to its preferred replica, if that is in sync. This loses
nothing. To choose another leader, use moldau topic move --leader.

With --without, elect leaders for the offline partitions that wait for the given brokers
instead. The controller takes the best log of the running replicas. This is an unclean
election: acknowledged records that only the given brokers have are LOST, and those brokers
discard them when they return. Use it only if they cannot be started with their disks. The
command shows from which offset on records are lost, and asks for confirmation.

The command covers all topics unless some are named. The exit code is 1 if a partition is left out.`,
		Example: `  moldau cluster elect orders
  moldau cluster elect --without 1 --dry-run
  moldau cluster elect orders --partition 3 --without 1`,
		ValidArgsFunction: c.CompleteTopics,
		RunE: func(cmd *cobra.Command, args []string) error {
			var badPartitions, badBrokers error
			o.Partitions, badPartitions = parsePartitionsOf(args, partitions)
			o.Without, badBrokers = parseNodeIDs(without...)
			if err := cmp.Or(badPartitions, badBrokers, o.topics.ParseTopics(args)); err != nil {
				return err
			}
			return elect(cmd.Context(), c, o)
		},
	}
	cmd.Flags().StringSliceVar(&without, "without", nil,
		"stop waiting for these brokers, and give up the records that only they have")
	cmd.Flags().StringSliceVarP(&partitions, "partition", "p", nil, "only these partitions, such as 0,2-4")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "show the elections and change nothing")
	o.topics.AddFlag(cmd)
	o.yes.AddFlag(cmd)
	return cmd
}

func elect(ctx context.Context, c *command.CLI, o electOptions) error {
	cl, err := c.ConnectQuietly(ctx, c.TrackChanges())
	if err != nil {
		return err
	}
	defer cl.Close()
	if o.Topics, err = c.SelectTopics(ctx, cl, &o.topics, command.ToSafeguard); err != nil {
		return err
	}
	if len(o.Partitions) > 0 {
		if _, err := cl.Admin.SelectPartitions(ctx, o.Topics, o.Partitions); err != nil {
			return err
		}
	}
	// Without has the brokers to give up, which makes the elections unclean. Only those that the
	// user has approved may then run.
	if len(o.Without) > 0 {
		if o.Approved, err = confirmLoss(ctx, c, cl, o); err != nil {
			return err
		}
	}
	elections, err := cl.Admin.Elect(ctx, o.ElectOptions)
	if err != nil {
		return err
	}
	if err := c.Print(elections, func(w io.Writer) { writeElections(w, elections, o.ElectOptions) }); err != nil {
		return err
	}
	return checkElections(elections)
}

// confirmLoss says what the unclean elections would lose, and returns those that it has shown, never
// nil. It fails unless the user agrees.
func confirmLoss(ctx context.Context, c *command.CLI, cl *command.Client, o electOptions) ([]admin.Election, error) {
	plan := o.ElectOptions
	plan.DryRun = true
	// A dry run that fails returns no elections, so the next check also returns its error.
	elections, err := cl.Admin.Elect(ctx, plan)
	elections = slices.DeleteFunc(elections, func(e admin.Election) bool { return e.Error != "" })
	if len(elections) == 0 {
		return []admin.Election{}, err
	}
	// These are the log end offsets of the replicas that could be elected, by broker.
	ends := cl.Admin.CandidateLogEnds(ctx, elections)
	preview := func(w io.Writer) { writeLoss(w, elections, ends, o.Without) }
	if o.DryRun || o.yes.IsGiven {
		preview(c.Stderr)
		return elections, nil
	}
	count := humanize.Plural(int64(len(elections)), "partition")
	action := "give up those records of " + count
	return elections, c.AskToProceed(ctx, o.yes, action, preview)
}

func writeLoss(w io.Writer, elections []admin.Election, ends map[int32]admin.Offsets, without []int32) {
	fmt.Fprintf(w, `An unclean election loses all records from the end of the new leader's log on, even acknowledged
ones. Only broker %s may have them, and will discard them if it returns. New records reuse their
offsets, so a group that has read further can skip records; check it with moldau group describe.

`, command.FormatInts(without))
	var rows [][]string
	for _, e := range elections {
		var outcomes []string
		for _, id := range e.Candidates {
			offset := "unknown"
			if end := ends[id].Lookup(e.Topic, e.Partition); end != nil {
				offset = fmt.Sprint(*end)
			}
			outcomes = append(outcomes, fmt.Sprintf("%s if broker %d leads", offset, id))
		}
		rows = append(rows, []string{fmt.Sprintf("%s-%d", e.Topic, e.Partition), strings.Join(outcomes, "; ")})
	}
	command.WriteTable(w, []string{"PARTITION", "LOST FROM OFFSET"}, rows)
	fmt.Fprintln(w)
}

func writeElections(w io.Writer, elections []admin.Election, o admin.ElectOptions) {
	switch {
	case len(elections) > 0:
	case len(o.Without) > 0:
		fmt.Fprintln(w, "no partition with a running replica is waiting for an election")
		return
	default:
		fmt.Fprintln(w, "every partition has its preferred leader")
		return
	}
	var rows [][]string
	for _, e := range elections {
		result := "elected"
		switch {
		case e.Error != "":
			result = "left out: " + e.Error
		case o.DryRun:
			result = "would be elected"
		}
		rows = append(rows, []string{fmt.Sprintf("%s-%d", e.Topic, e.Partition), fmt.Sprint(e.Candidates), result})
	}
	command.WriteTable(w, []string{"PARTITION", "CANDIDATES", "RESULT"}, rows)
}

// checkElections returns an error if a partition was left out.
func checkElections(elections []admin.Election) error {
	leftOut := 0
	for _, e := range elections {
		if e.Error != "" {
			leftOut++
		}
	}
	if leftOut == 0 {
		return nil
	}
	return &admin.Error{
		Message: fmt.Sprintf("left out %d of %d partitions", leftOut, len(elections)),
		Hint:    "see: moldau cluster health",
	}
}
