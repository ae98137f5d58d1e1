package cluster

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// A broker sets records aside, instead of discarding them, if they may have been acknowledged and
// nothing explains their removal. They may be the last copy, so they count as a problem.
func newClusterHealth(c *command.CLI) *cobra.Command {
	return &cobra.Command{
		Use:   "health",
		Short: "Show failed nodes and unhealthy partitions, with the cause",
		Long: `Check the brokers, their disks, the metadata quorum and the replicas of every partition.
The exit code is 1 unless the cluster is healthy. Records that were set aside count as a problem
until they are deleted; see 'moldau cluster set-aside'.

  offline           the partition has no working leader and cannot be read or written
  corrupt           its leader cannot read some records
  under-min-isr     it has too few in-sync replicas for writes with acks=all
  under-replicated  it works, but a replica is out of sync

A broker is down if the active controller has fenced it or does not hear from it. One that only
this command cannot reach is called unreachable, and its replicas count as the metadata shows them.

Partitions with the same cause are summarized; -o json lists every one.
Warnings, such as those about certificates, racks or refused records, do not change the exit code.`,
		Example: `  moldau cluster health
  until moldau cluster health; do sleep 1; done   # before restarting the next node`,
		Args: command.ArgsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			// Unlike connect, this prints no warnings about unreachable brokers, which the result
			// names.
			cl, err := c.ConnectQuietly(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			h, err := cl.Admin.Health(cmd.Context())
			if err != nil {
				return err
			}
			if cl.Dialer.Redirect != nil { // a way around the advertised address, which other clients lack
				h.Healthy = false
				h.Nodes = append(h.Nodes, "the broker is unreachable at its advertised address, "+
					"so Kafka clients on this machine cannot use it; correct advertised.listeners")
			}
			if err := c.PrintWithSuggestedCommands(h, func(w io.Writer) { writeHealth(w, h) }); err != nil {
				return err
			}
			if h.Healthy {
				return nil
			}
			return errors.New("the cluster is not healthy")
		},
	}
}

// healthExamplesMax is the number of partitions that are named for each cause.
const healthExamplesMax = 3

func writeHealth(w io.Writer, h admin.Health) {
	if h.Healthy && h.MayLackTopics {
		fmt.Fprintln(w, "healthy: all brokers and voters respond; only the topics that you may describe were checked")
	} else if h.Healthy {
		fmt.Fprintln(w, "healthy: all brokers and voters respond, and all replicas are in sync")
	}
	for _, problem := range h.Nodes { // one sentence for each problem of a broker or the quorum
		fmt.Fprintln(w, problem)
	}
	for _, warning := range h.Warnings {
		fmt.Fprintln(w, "warning: "+warning)
	}
	for _, note := range h.Notes {
		fmt.Fprintln(w, "note: "+note)
	}
	if h.Healthy && h.AwaitsFinalizing {
		fmt.Fprintln(w, "note: "+admin.UpgradeNote)
	}
	var rows [][]string
	for _, condition := range admin.Conditions() {
		var causes []string
		names := map[string][]string{}
		for _, p := range h.Partitions {
			if p.Condition != condition {
				continue
			}
			if names[p.Cause] == nil {
				causes = append(causes, p.Cause)
			}
			names[p.Cause] = append(names[p.Cause], fmt.Sprintf("%s-%d", p.Topic, p.Partition))
		}
		slices.Sort(causes)
		for _, cause := range causes {
			examples := names[cause]
			if len(examples) > healthExamplesMax {
				examples = append(examples[:healthExamplesMax:healthExamplesMax], "…")
			}
			rows = append(rows, []string{
				condition, humanize.Count(int64(len(names[cause]))), cause, strings.Join(examples, ", "),
			})
		}
	}
	if len(rows) == 0 {
		return
	}
	if len(h.Nodes)+len(h.Warnings) > 0 {
		fmt.Fprintln(w)
	}
	command.WriteTable(w, []string{"CONDITION", "COUNT", "CAUSE", "PARTITIONS"}, rows)
	shown := 0
	for _, p := range h.Partitions {
		if p.LeaderError != "" && shown < healthExamplesMax {
			fmt.Fprintf(w, "\n%s-%d on broker %d: %s\n", p.Topic, p.Partition, p.Leader, p.LeaderError)
			shown++
		}
	}
}
