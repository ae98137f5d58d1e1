package group

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/streamsadmin"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/kit/saturate"
)

func newStreamsLag(c *command.CLI) *cobra.Command {
	return &cobra.Command{
		Use:   "lag APPLICATION",
		Short: "Show the lag of each task of an application",
		Long: `Show the lag of each task of an application, and the size of its changelogs.

LAG is the number of records that a task has yet to consume, counted from the log
start offset if nothing is committed. LAG TIME is in event time: the age of the first
such record according to its timestamp. Lag on a repartition topic is pending work
between two sub-topologies. For a changelog, RECORDS is the maximum number of records
to replay when the state store is restored. DELETED UNREAD appears if records were
deleted before the application consumed them.`,
		Example: `  moldau streams lag wordcount
  moldau streams lag wordcount -o json`,
		Args:              command.ArgsBetween(1, 1),
		ValidArgsFunction: c.CompleteGroups,
		RunE: withApplication(c, func(ctx context.Context, cl *command.Client, a *streamsadmin.Application) error {
			lag, err := streamsadmin.ReadLag(ctx, cl.Admin, a)
			if err != nil {
				return err
			}
			return c.Print(lag, func(w io.Writer) { writeStreamsLag(w, lag) })
		}),
	}
}

func writeStreamsLag(w io.Writer, l streamsadmin.Lag) {
	longest := saturate.Seconds(l.LagSeconds).Round(time.Millisecond)
	total := fmt.Sprintf("%s, %v%s", l.Phrase(), longest, command.Printable(l.Remarks()))
	if l.Sorting > 0 {
		total += fmt.Sprintf("; SortInputs holds another %s", humanize.Plural(l.Sorting, "record"))
	}
	command.WriteFields(w, "application", l.Name, "lag", total)
	if len(l.Partitions) > 0 {
		fmt.Fprintln(w)
		var rows [][]string
		for _, p := range l.Partitions {
			row := []string{command.OrDash(p.Task), p.Topic, p.Kind, strconv.Itoa(int(p.Partition))}
			rows = append(rows, append(row, lagCells(p.GroupPartition, l.DeletedUnread)...))
		}
		command.WriteTable(w, append([]string{"TASK", "TOPIC", "KIND", "PARTITION"}, lagHeader(l.DeletedUnread)...),
			rows)
	}
	if len(l.Changelogs) > 0 {
		fmt.Fprintln(w)
		var rows [][]string
		for _, c := range l.Changelogs {
			records, size := "-", "-"
			if c.Start != nil && c.End != nil {
				records = strconv.FormatInt(*c.End-*c.Start, 10)
			}
			if c.Bytes != nil {
				size = command.FormatBytes(float64(*c.Bytes))
			}
			rows = append(rows,
				[]string{command.OrDash(c.Task), c.Topic, strconv.Itoa(int(c.Partition)), records, size})
		}
		command.WriteTable(w, []string{"TASK", "CHANGELOG", "PARTITION", "RECORDS", "SIZE"}, rows)
	}
}
