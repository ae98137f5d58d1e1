package mirror

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/mirroradmin"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A mirror copies topics and group offsets from another cluster, the source. A promoted topic is no
// longer copied, and is writable.

func newMirrorList(c *command.CLI) *cobra.Command {
	return c.Watchable(&cobra.Command{
		Use:     "list",
		Short:   "List mirrors with their lag",
		Example: "  moldau mirror list",
		Args:    command.ArgsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			reports, err := sendToMirror(cmd.Context(), c, mirrorctl.Command{Action: mirrorctl.Describe})
			if err != nil {
				return err
			}
			var rows [][]string
			for _, r := range reports {
				problems := len(r.Problems) + len(r.Warnings) + len(troubledPartitions(r)) + len(recreatedTopics(r))
				if r.Snapshot.Stopped {
					problems++
				}
				rows = append(rows, []string{
					r.Name,
					command.Printable(r.SourceClusterID),
					strconv.Itoa(len(r.Topics)),
					strconv.Itoa(countInState(r, staterecord.Promoted)),
					mirroradmin.TotalLag(r).Count(),
					formatMirrorLag(r.LagSeconds),
					strconv.Itoa(problems),
				})
			}
			header := []string{"NAME", "SOURCE", "TOPICS", "PROMOTED", "LAG", "BEHIND", "PROBLEMS"}
			return c.Print(reports, func(w io.Writer) { command.WriteTable(w, header, rows) })
		},
	})
}

func newMirrorStatus(c *command.CLI) *cobra.Command {
	var showsAll bool
	cmd := &cobra.Command{
		Use:   "status NAME",
		Short: "Show the lag and the problems of a mirror",
		Long: `Show each topic's lag in records and seconds, the partitions that have stopped or failed, what
else cannot be copied, and what differs from the source. LAG is as of the last contact with the
source. BEHIND is the time since the copy was last known to be complete, and grows while the
source is unreachable.

The exit status is 1 while snapshots of a Moldau source have stopped, because a failover would
then remove the records that were copied since the last one.`,
		Example: `  moldau mirror status prod --watch
  moldau mirror status prod --partitions`,
		Args: command.ArgsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := askMirror(cmd.Context(), c, mirrorctl.Command{Action: mirrorctl.Describe, Mirror: args[0]})
			if err != nil {
				return err
			}
			err = c.PrintWithSuggestedCommands(r, func(w io.Writer) { writeMirrorStatus(c, w, r, showsAll) })
			return errors.Join(err, checkSnapshots(r.Snapshot))
		},
	}
	cmd.Flags().BoolVar(&showsAll, "partitions", false, "list all partitions, not only those with a problem")
	return c.Watchable(cmd)
}

// checkSnapshots returns an error if the snapshots of a mirror have stopped.
func checkSnapshots(s mirrorctl.SnapshotReport) error {
	switch {
	case !s.Stopped:
		return nil
	case s.TakenAt.IsZero():
		return fmt.Errorf("the mirror gets no snapshot, so a failover may split transactions: %s",
			command.Printable(s.Problem))
	}
	return fmt.Errorf("the snapshots have stopped, and a failover would remove %s: %s",
		humanize.Plural(s.LaterRecords, "copied record"), command.Printable(s.Problem))
}

func writeMirrorStatus(c *command.CLI, w io.Writer, r mirrorctl.Report, showsAll bool) {
	schemas := "not copied"
	if r.CopiesSchemas {
		schemas = "copied with their IDs"
	} else if r.LastSync.IsZero() {
		schemas = "unknown"
	}
	total := mirroradmin.TotalLag(r)
	command.WriteFields(w,
		"mirror", r.Name,
		"source", command.Printable(r.SourceClusterID),
		"topics", command.Printable(strings.Join(r.TopicPatterns, " ")),
		"groups", fmt.Sprintf("%s (%d copied)", command.Printable(strings.Join(r.GroupPatterns, " ")), len(r.Groups)),
		"schemas", schemas,
		"last sync", formatLastSync(c, r),
		"snapshot", formatSnapshot(r.Snapshot),
		"lag", total.Phrase()+", "+formatMirrorLag(r.LagSeconds)+total.Remarks())
	var rows [][]string
	var all []wire.MirrorPartitionStatus
	for _, topic := range r.Topics {
		all = append(all, topic.Partitions...)
		count, behind := "-", "-"
		if lag := mirroradmin.LagOf(topic); lag != nil {
			count = lag.Count()
			behind = formatMirrorLag(topic.LagSeconds)
		}
		rows = append(rows, []string{topic.Name, mirroradmin.StateOf(topic), count, behind})
	}
	fmt.Fprintln(w)
	command.WriteTable(w, []string{"TOPIC", "STATE", "LAG", "BEHIND"}, rows)
	if !showsAll {
		all = troubledPartitions(r)
	}
	if len(all) > 0 {
		fmt.Fprintln(w)
		writeMirrorPartitions(w, r, all)
	}
	WriteFindings(w, r)
}

// formatSnapshot describes the mirror's snapshot: the offsets to which a failover returns so that
// no transaction is copied only in part.
func formatSnapshot(s mirrorctl.SnapshotReport) string {
	text := "none, so a failover may split transactions"
	if !s.TakenAt.IsZero() {
		text = s.TakenAt.Format(time.RFC3339)
	}
	if len(s.Joining) > 0 {
		text += " (without " + strings.Join(s.Joining, ", ") + ")"
	}
	switch {
	case s.Damage != "":
		return text + "; the failover to it was not consistent: " + command.Printable(s.Damage)
	case s.FailedOver:
		return text + "; failed over to it"
	case s.Problem != "":
		return text + "; no new one: " + command.Printable(s.Problem)
	}
	return text
}

func formatLastSync(c *command.CLI, r mirrorctl.Report) string {
	if r.LastSync.IsZero() {
		return "unknown"
	}
	return max(c.Now().Sub(r.LastSync), 0).Round(time.Second).String() + " ago"
}

func writeMirrorPartitions(w io.Writer, r mirrorctl.Report, partitions []wire.MirrorPartitionStatus) {
	topics := map[string]mirrorctl.TopicReport{}
	for _, topic := range r.Topics {
		topics[topic.Name] = topic
	}
	var rows [][]string
	for _, p := range partitions {
		sourceEnd := "unknown"
		// The end offset in the source is negative until it is known.
		if p.SourceEnd >= 0 {
			sourceEnd = fmt.Sprint(p.SourceEnd)
		}
		rows = append(rows, []string{
			p.Topic,
			fmt.Sprint(p.Partition),
			fmt.Sprint(p.HighWatermark),
			sourceEnd,
			mirroradmin.PartitionLag(topics[p.Topic], p).Count(),
			formatMirrorLag(p.LagSeconds),
			cmp.Or(command.Printable(partitionProblem(p)), "-"),
		})
	}
	command.WriteTable(w, []string{"TOPIC", "PARTITION", "END", "SOURCE-END", "LAG", "BEHIND", "PROBLEM"}, rows)
}

func partitionProblem(p wire.MirrorPartitionStatus) string {
	var parts []string
	if p.Stopped != "" {
		parts = append(parts, "stopped: "+p.Stopped)
	} else if p.Problem != "" {
		parts = append(parts, p.Problem)
	}
	for _, skipped := range p.Skipped {
		parts = append(parts, fmt.Sprintf("the source deleted the offsets %s before they were copied", skipped))
	}
	return strings.Join(parts, "; ")
}

func troubledPartitions(r mirrorctl.Report) (troubled []wire.MirrorPartitionStatus) {
	for _, topic := range r.Topics {
		for _, p := range topic.Partitions {
			isOldCopy := topic.Detached != "" && p.Stopped != "" // one that the source's ACLs hide keeps failing
			if !isOldCopy && partitionProblem(p) != "" {
				troubled = append(troubled, p)
			}
		}
	}
	return troubled
}

// WriteFindings writes the problems (what cannot be copied) and the warnings (what clients
// have done in the source since a promotion), after the differences.
func WriteFindings(w io.Writer, r mirrorctl.Report) {
	writeDetachedTopics(w, r)
	writeMirrorDifferences(w, r)
	for _, problem := range r.Problems {
		fmt.Fprintln(w, "problem:", command.Printable(problem))
	}
	for _, warning := range r.Warnings {
		fmt.Fprintln(w, "warning:", command.Printable(warning))
	}
}

// writeDetachedTopics names the topics that no longer follow the source, with what to do about each.
func writeDetachedTopics(w io.Writer, r mirrorctl.Report) {
	for _, topic := range r.Topics {
		if topic.Detached == "" {
			continue
		}
		advice := "its old copy stays read-only until you run: moldau topic delete"
		// With the program's name, this command would get the connection flags of the standby.
		undelete := "if that was a mistake, run `topic undelete " + topic.Name
		switch {
		case topic.State == staterecord.Promoted:
			advice = "its old records are writable now; if clients must not see them, run: moldau topic delete"
		case topic.Recreated:
			advice = undelete + " --replace` on the source cluster; " +
				"otherwise the new one is not copied until you drop the old copy: moldau mirror resync " +
				humanize.ShellWord(r.Name)
		case !topic.Excluded:
			advice = undelete + "` on the source cluster; otherwise " + advice
		}
		fmt.Fprintf(w, "topic %s: %s; %s %[1]s\n", topic.Name, command.Printable(topic.Detached), advice)
	}
}

func recreatedTopics(r mirrorctl.Report) (names []string) {
	for _, topic := range r.Topics {
		if topic.Recreated {
			names = append(names, topic.Name)
		}
	}
	return names
}

func writeMirrorDifferences(w io.Writer, r mirrorctl.Report) {
	for _, difference := range r.Differences {
		fmt.Fprintln(w, "differs:", command.Printable(difference))
	}
}

func countInState(r mirrorctl.Report, state staterecord.MirrorState) (n int) {
	for _, topic := range r.Topics {
		if topic.State == state {
			n++
		}
	}
	return n
}

func formatMirrorLag(seconds float64) string { return fmt.Sprintf("%.1f s", seconds) }
