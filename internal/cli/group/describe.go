package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/kit/saturate"
)

func newGroupDescribe(c *command.CLI) *cobra.Command {
	var selected command.Selection // the arguments: names or, with --regex, patterns
	cmd := &cobra.Command{
		Use:   "describe NAME...",
		Short: "Show the members, offsets and lag of groups",
		Long: `Show the members, offsets and lag of groups.

LAG is the number of records that are waiting: from the committed offset, or from the
log start offset if that is later, to the last record. It includes aborted records and
the transaction markers between records. DELETED UNREAD appears if retention
or trim-prefix has removed records after the committed offset: the group has lost them.
LAG TIME is the age of the first unconsumed record. The lag is unknown if no offset
is committed, or if the offset is beyond the end, as in a corrupt partition.

For a share group, OFFSET is the start offset, below which all records are finished,
and LAG omits the finished records above it.

With --regex, each argument is a regular expression (RE2) that must match a whole name.`,
		Example: `  moldau group describe billing
  moldau group describe billing --watch
  moldau group describe --regex '.*' -o json`,
		Args:              command.ArgsBetween(1, command.UnlimitedArgs),
		ValidArgsFunction: c.CompleteGroups,
		PreRunE:           func(_ *cobra.Command, args []string) error { return selected.Parse(args) },
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, _ []string) error {
			names, err := cl.SelectGroups(ctx, &selected)
			if err != nil {
				return err
			}
			type outcome struct {
				group admin.GroupDescription
				err   error
			}
			outcomes := admin.ReadEach(names, func(name string) (o outcome) {
				o.group, o.err = cl.Admin.DescribeGroup(ctx, name, c.Now())
				return o
			})
			groups := []admin.GroupDescription{}
			var errs []error
			for _, o := range outcomes {
				if o.err != nil {
					errs = append(errs, o.err)
				} else {
					groups = append(groups, o.group)
				}
			}
			err = c.Print(groups, command.WriteEach(groups, writeGroup))
			return errors.Join(append(errs, err)...)
		}),
	}
	selected.AddFlag(cmd)
	return cmd
}

// formatLag describes the records that are waiting for a group, and why some are not counted.
func formatLag(g admin.GroupDescription) string {
	var unknown, beyond int64
	for _, p := range g.Partitions {
		if p.Lag == nil {
			unknown++
		}
		if p.IsBeyondEnd() {
			beyond++
		}
	}
	text := g.Phrase()
	switch {
	case beyond > 0:
		text += ", the offset is beyond the end in " + humanize.Plural(beyond, "partition") +
			": records may be lost or corrupt; check the broker logs"
	case g.IsLowerBound:
		text += ", with " + humanize.Plural(unknown, "partition") + " without a committed offset or a known end"
	}
	return text + command.Printable(g.Remarks())
}

func formatLagTime(p admin.GroupPartition) string {
	if p.LagSeconds == nil {
		return "-"
	}
	return saturate.Seconds(*p.LagSeconds).Round(time.Millisecond).String()
}

// lagHeader returns the names of the columns of lagCells. deletedUnread is the sum over all rows.
func lagHeader(deletedUnread int64) []string {
	header := []string{"OFFSET", "END", "LAG", "LAG TIME"}
	if deletedUnread > 0 {
		header = append(header, "DELETED UNREAD")
	}
	return header
}

// lagCells returns the cells of one partition. deletedUnread is the sum over all rows, so that
// either all of them have the last column or none.
func lagCells(p admin.GroupPartition, deletedUnread int64) []string {
	cells := []string{command.FormatOptional(p.Offset), command.FormatOptional(p.End), command.FormatOptional(p.Lag),
		formatLagTime(p)}
	if deletedUnread > 0 {
		cells = append(cells, strconv.FormatInt(p.DeletedUnread, 10))
	}
	return cells
}

func writeGroup(w io.Writer, g admin.GroupDescription) {
	command.WriteFields(w,
		"group", g.Name,
		"state", g.State,
		"type", g.Type,
		"protocol", command.OrDash(g.Protocol),
		"coordinator", strconv.Itoa(int(g.Coordinator)),
		"members", strconv.Itoa(len(g.Members)),
		"lag", formatLag(g),
	)
	for _, topic := range g.MissingTopics {
		fmt.Fprintf(w, "warning: the group subscribes to %s, which does not exist\n", command.Printable(topic))
	}
	if len(g.Partitions) > 0 {
		fmt.Fprintln(w)
		var rows [][]string
		for _, p := range g.Partitions {
			row := []string{p.Topic, strconv.Itoa(int(p.Partition))}
			// A partition of a share group can have several members, which are in Members.
			members := cmp.Or(p.Member, strings.Join(p.Members, ","))
			rows = append(rows, slices.Concat(row, lagCells(p, g.DeletedUnread), []string{command.OrDash(members)}))
		}
		header := slices.Concat([]string{"TOPIC", "PARTITION"}, lagHeader(g.DeletedUnread), []string{"MEMBER"})
		command.WriteTable(w, header, rows)
	}
	if len(g.Members) > 0 {
		fmt.Fprintln(w)
		var rows [][]string
		for _, m := range g.Members {
			// Clients choose these IDs. WriteTable quotes a cell that has control characters.
			rows = append(rows,
				[]string{m.ID, command.OrDash(m.Instance), m.ClientID, m.Host, strconv.Itoa(m.Partitions)})
		}
		command.WriteTable(w, []string{"MEMBER", "INSTANCE", "CLIENT", "HOST", "PARTITIONS"}, rows)
	}
}

func newGroupOffsets(c *command.CLI) *cobra.Command {
	return &cobra.Command{
		Use:   "offsets NAME",
		Short: "Print a group's committed offsets in the format of 'group seek --file'",
		Example: `  moldau group offsets billing >billing.csv
  moldau group offsets billing -o json`,
		Args:              command.ArgsBetween(1, 1),
		ValidArgsFunction: c.CompleteGroups,
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, args []string) error {
			committed, err := cl.Admin.FetchCommittedOffsets(ctx, args[0])
			if err != nil {
				return err
			}
			list := committed.ToSortedList(args[0])
			return c.Print(list, func(w io.Writer) {
				for _, o := range list {
					fmt.Fprintf(w, "%s,%d,%d\n", o.Topic, o.Partition, o.Offset)
				}
			})
		}),
	}
}
