package group

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/streamsadmin"
)

func newStreamsDescribe(c *command.CLI) *cobra.Command {
	return &cobra.Command{
		Use:   "describe APPLICATION",
		Short: "Show the members, tasks and internal topics of an application",
		Long: `Show the members, tasks and internal topics of an application.

APPLICATION is the application ID: Config.ApplicationID, or application.id in Kafka
Streams. A task ID has the form SUBTOPOLOGY_PARTITION; for example, 1_0 processes
partition 0 of sub-topology 1.

It also shows why and when instances stopped, as far as the group's coordinator has seen it since
its own start, and how many records were late, dropped or skipped since the last reset.

A task of Moldau's library is stuck if it has input and could not advance for about 15 seconds,
for example because a function does not return. A task that restores or waits for other input is not.`,
		Example: `  moldau streams describe wordcount
  moldau streams describe wordcount -o json`,
		Args:              command.ArgsBetween(1, 1),
		ValidArgsFunction: c.CompleteGroups,
		RunE: withApplication(c, func(ctx context.Context, cl *command.Client, a *streamsadmin.Application) error {
			if err := a.CheckIsApplication(); err != nil {
				return err
			}
			d := streamsadmin.Describe(ctx, cl.Admin, a)
			return c.PrintWithSuggestedCommands(d, func(w io.Writer) { writeApplication(w, d, a) })
		}),
	}
}

// withApplication returns a RunE that loads the application named by the first argument and calls
// f.
func withApplication(
	c *command.CLI, f func(context.Context, *command.Client, *streamsadmin.Application) error,
) func(*cobra.Command, []string) error {
	return c.WithClient(func(ctx context.Context, cl *command.Client, args []string) error {
		a, err := streamsadmin.Load(ctx, cl.Admin, args[0], c.Now())
		if err != nil {
			return err
		}
		return f(ctx, cl, a)
	})
}

func writeApplication(w io.Writer, d streamsadmin.Description, a *streamsadmin.Application) {
	fields := []string{"application", d.Name, "state", d.State}
	if len(d.StuckTasks) > 0 {
		fields = append(fields, "stuck tasks", strings.Join(d.StuckTasks, " ")+" (see the log of their instance)")
	}
	switch {
	case d.Stopped != nil:
		fields = append(fields,
			"stopped", d.Stopped.Time.Local().Format(time.DateTime)+" (instance "+d.Stopped.Instance+")",
			"reason", d.Stopped.Reason,
		)
	case len(d.Members) == 0:
		fields = append(fields, "stopped", "the group's current coordinator has no record of when or why")
	}
	fields = append(fields,
		"library", command.OrDash(d.Library), // moldau or kafka; empty unless it is running
		"inputs", command.OrDash(strings.Join(d.Inputs, ", ")),
		"lag", formatLag(a.Group),
	)
	if r := d.Records; r != nil {
		fields = append(fields, "records", fmt.Sprintf("%d late, %d dropped, %d skipped", r.Late, r.Dropped, r.Skipped))
	}
	command.WriteFields(w, fields...)
	if len(d.EarlierStops) > 0 {
		fmt.Fprintln(w)
		writeStops(w, d.EarlierStops)
	}
	if len(d.Members) > 0 {
		fmt.Fprintln(w)
		hasStandbys := func(m streamsadmin.Member) bool { return len(m.StandbyTasks) > 0 }
		showsStandbys := a.Group.Type == admin.StreamsGroupType || slices.ContainsFunc(d.Members, hasStandbys)
		writeStreamsMembers(w, d.Members, showsStandbys)
	}
	if len(d.Topics) > 0 {
		fmt.Fprintln(w)
		var rows [][]string
		for _, t := range d.Topics {
			rows = append(rows,
				[]string{t.Name, t.Kind, strconv.Itoa(t.Partitions), command.FormatBytes(float64(t.Bytes))})
		}
		command.WriteTable(w, []string{"INTERNAL TOPIC", "KIND", "PARTITIONS", "SIZE"}, rows)
	}
	if len(d.Watermarks) > 0 {
		fmt.Fprintln(w)
		writeWatermarks(w, d.Watermarks)
	}
}

func writeStops(w io.Writer, stops []streamsadmin.InstanceStop) {
	var rows [][]string
	for _, s := range stops {
		rows = append(rows, []string{s.Time.Local().Format(time.DateTime), s.Instance, s.Reason})
	}
	command.WriteTable(w, []string{"EARLIER STOP", "INSTANCE", "REASON"}, rows)
}

func writeStreamsMembers(w io.Writer, members []streamsadmin.Member, withStandbys bool) {
	header := []string{"MEMBER", "INSTANCE", "CLIENT", "HOST", "TASKS"}
	if withStandbys {
		header = append(header, "STANDBY TASKS")
	}
	var rows [][]string
	for _, m := range members {
		row := []string{m.ID, command.OrDash(m.Instance), m.ClientID, m.Host,
			command.OrDash(strings.Join(m.Tasks, " "))}
		if withStandbys {
			row = append(row, command.OrDash(strings.Join(m.StandbyTasks, " ")))
		}
		rows = append(rows, row)
	}
	command.WriteTable(w, header, rows)
}

// writeWatermarks lists the last committed event-time watermark of each operator in each task.
// HeldBy is the input partition that the watermark waits for, and is empty if all are idle.
func writeWatermarks(w io.Writer, watermarks []streamsadmin.OperatorWatermark) {
	var rows [][]string
	for _, mark := range watermarks {
		at := ""
		if mark.Time != nil {
			at = mark.Time.Format(time.RFC3339)
		}
		heldBy := cmp.Or(mark.HeldBy, "all input is idle")
		if mark.Upstream != "" {
			heldBy += " (application " + mark.Upstream + ")"
		}
		rows = append(rows, []string{mark.Operator, strconv.Itoa(int(mark.Partition)), command.OrDash(at), heldBy})
	}
	command.WriteTable(w, []string{"OPERATOR", "PARTITION", "WATERMARK", "HELD BY"}, rows)
}
