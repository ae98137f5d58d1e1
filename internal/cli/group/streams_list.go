package group

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/streamsadmin"
)

func newStreamsList(c *command.CLI) *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List stream processing applications",
		Long: `List the applications of Moldau's streams library and of Kafka Streams.

A running application is recognized by the assignor of its consumer group. One that is stopped
or rebalancing is recognized by its changelog and repartition topics. If it has none, it looks
like any other consumer group and appears only in 'moldau group list'.`,
		Example: `  moldau streams list
  moldau streams list -o json`,
		Args: command.ArgsBetween(0, 0),
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, _ []string) error {
			apps, listErr := streamsadmin.List(ctx, cl.Admin)
			if !admin.IsUsableList(listErr) {
				return listErr
			}
			err := c.Print(apps, func(w io.Writer) {
				if len(apps) == 0 {
					fmt.Fprintln(w, "no applications")
					return
				}
				var rows [][]string
				for _, a := range apps {
					if a.Failed {
						a.State += " (failed)"
					}
					if a.TimedOut {
						a.State += " (timed out)"
					}
					if a.Stuck {
						a.State += " (stuck)"
					}
					// Library is moldau or kafka. It is known only while the group is stable.
					rows = append(rows,
						[]string{a.Name, a.State, command.OrDash(a.Library), strconv.Itoa(a.InternalTopics)})
				}
				command.WriteTable(w, []string{"APPLICATION", "STATE", "LIBRARY", "INTERNAL TOPICS"}, rows)
			})
			return errors.Join(err, listErr)
		}),
	}
}
