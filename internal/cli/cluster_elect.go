package cli

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/admin"
)

func newClusterElect(c *cli) *cobra.Command {
	var o admin.ElectOptions
	var without []string
	cmd := &cobra.Command{
		Use:   "elect [TOPIC...]",
		Short: "Elect preferred leaders, or leaders for partitions that wait for a lost broker",
		Long: `Move the leadership of each partition to its preferred replica, if that is in sync.

With --without, elect leaders for the offline partitions that wait for the given brokers
instead. The controller takes the best log of the running replicas. This is an unclean
election: acknowledged records that only the given brokers have are LOST, and those brokers
discard them when they return. Use it only if they cannot be started with their disks.

The command covers all topics unless some are named. The exit code is 1 if a partition is left out.`,
		Example: `  moldau cluster elect orders
  moldau cluster elect --without 1 --dry-run`,
		RunE: func(cmd *cobra.Command, args []string) error {
			var err error
			o.Topics = args
			o.Without, err = parseNodeIDs(without...)
			if err != nil {
				return err
			}
			cl, err := c.connectQuietly(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			elections, err := cl.admin.Elect(cmd.Context(), o)
			if err != nil {
				return err
			}
			if err := c.print(elections, func(w io.Writer) { writeElections(w, elections, o) }); err != nil {
				return err
			}
			return checkElections(elections)
		},
	}
	cmd.Flags().StringSliceVar(&without, "without", nil,
		"stop waiting for these brokers, and give up the records that only they have")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "show the elections and change nothing")
	return cmd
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
	writeTable(w, []string{"PARTITION", "CANDIDATES", "RESULT"}, rows)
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
