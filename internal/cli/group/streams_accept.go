package group

import (
	"context"
	"io"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/streamsadmin"
)

func newStreamsAccept(c *command.CLI) *cobra.Command {
	var options streamsadmin.AcceptOptions
	cmd := &cobra.Command{
		Use:   "accept APPLICATION",
		Short: "Let an application continue with incomplete state or moved offsets",
		Long: `Declare that the state of an application is right for its current offsets.
An application stops if a changelog has lost records, or if its offsets were moved.
After this command it continues with what is left, so its results may be wrong.
If a changelog has lost records, first start each instance once: one whose state
directory has the committed rows refills the changelog. After this command, a task
that starts on an instance without those rows continues without them.
Later changes are noticed again. The application must be stopped.

To reprocess the input with empty state instead, use "moldau streams reset".`,
		Example: `  moldau group seek wordcount --topic lines --to end
  moldau streams accept wordcount`,
		Args:              command.ArgsBetween(1, 1),
		ValidArgsFunction: c.CompleteGroups,
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, args []string) error {
			a, err := streamsadmin.Load(ctx, cl.Admin, args[0], c.Now())
			if err != nil {
				return err
			}
			result, err := streamsadmin.Accept(ctx, cl.Admin, a, options)
			if err != nil {
				return err
			}
			return c.Print(result, func(w io.Writer) { writeAcceptResult(w, result) })
		}),
	}
	cmd.Flags().BoolVar(&options.GlobalTables, "global-tables", false,
		"accept only that the topics of global tables were recreated")
	cmd.Flags().BoolVar(&options.Fields, "fields", false,
		"accept only that JSON fields were renamed, which loses their values")
	cmd.Flags().StringVar(&options.DeletedRows, "deleted-rows", "",
		"accept only that the table of this topic may keep rows that were deleted")
	return cmd
}

func writeAcceptResult(w io.Writer, r streamsadmin.AcceptResult) {
	var rows [][]string
	for _, o := range r.Offsets {
		rows = append(rows, []string{o.Topic, strconv.Itoa(int(o.Partition)), strconv.FormatInt(o.Offset, 10)})
	}
	command.WriteTable(w, []string{"TOPIC", "PARTITION", "CONTINUES AT"}, rows)
}
