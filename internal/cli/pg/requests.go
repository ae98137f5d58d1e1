package pg

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	cliconnector "github.com/moldau/moldau/internal/cli/connector"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector/postgres/source"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// sendRequest checks the names of a source and of its tables, and has send write a request for them.
func sendRequest(
	ctx context.Context, c *command.CLI, name string, texts []string, send func(*kgo.Client, []source.TableName) error,
) error {
	if !cliconnector.NamePattern.MatchString(name) {
		return command.Usagef("invalid name %q", name)
	}
	tables, err := parseTableNames(texts)
	if err != nil {
		return err
	}
	// The request consists of records in partition 0 of the topic that holds the source's position.
	cl, err := c.Connect(ctx, c.TrackChanges(), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		return err
	}
	defer cl.Close()
	// The request needs no right to read the reports.
	connectors, _ := cl.Admin.ListConnectors(ctx, admin.Postgres, c.Now())
	if err := checkSourceHasTables(connectors, name, tables); err != nil {
		return err
	}
	if err := send(cl.Client, tables); err != nil {
		return err
	}
	result := map[string]any{"source": name, "tables": append([]string{}, texts...)}
	return c.PrintWithSuggestedCommands(result, func(w io.Writer) {
		fmt.Fprintf(w, "requested; start the source unless it runs, and watch: moldau pg status %s\n",
			humanize.ShellWord(name))
	})
}

// checkSourceHasTables catches misspelled names. It relies on the reports, and passes if there are none.
func checkSourceHasTables(connectors []admin.ConnectorStatus, name string, tables []source.TableName) error {
	i := slices.IndexFunc(connectors, func(s admin.ConnectorStatus) bool {
		return s.Kind == admin.ConnectorSource && s.Name == name
	})
	if i < 0 && len(connectors) > 0 {
		return cliconnector.UnknownNameError(admin.Postgres, name)
	}
	if i < 0 || len(connectors[i].Tables) == 0 {
		return nil
	}
	for _, table := range tables {
		isTable := func(t admin.ConnectorTable) bool { return t.Table == table.String() }
		if !slices.ContainsFunc(connectors[i].Tables, isTable) {
			return &admin.Error{
				Message: fmt.Sprintf("the source %s has no table %s", name, table),
				Hint:    "list its tables with: moldau pg status " + humanize.ShellWord(name),
			}
		}
	}
	return nil
}

func newPostgresResync(c *command.CLI) *cobra.Command {
	var texts []string
	var options source.ResyncOptions
	var yes command.Confirmation
	cmd := &cobra.Command{
		Use:   "resync NAME",
		Short: "Make a source copy its tables again",
		Long: `Ask a source to write each row of a table to its topic again, and then a tombstone for each key that
the table no longer has. A running source starts within its --verify-interval, and a stopped one when
you start it.

Without --tables, it copies all tables. If the source cannot continue at its position, it also
replaces its replication slot, in whichever database its DSN names. With --no-copy it does only that,
as after a major upgrade. Changes that neither slot has sent are then missing from the topics.`,
		Example: `  moldau pg resync shop --tables public.orders
  moldau pg resync shop --yes
  moldau pg resync shop --no-copy`,
		Args: command.ArgsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, name := cmd.Context(), args[0]
			return sendRequest(ctx, c, name, texts, func(client *kgo.Client, tables []source.TableName) error {
				what := "all tables"
				if len(tables) > 0 {
					what = "these tables"
				}
				action := fmt.Sprintf("write the rows of %s of %s to their topics again", what, name)
				if options.SkipsCopy {
					action = fmt.Sprintf("let %s continue with a new slot, without the changes that it has not read",
						name)
				}
				if err := c.AskToProceed(ctx, yes, action, command.ListNames(texts)); err != nil {
					return err
				}
				return source.Resync(ctx, client, name, tables, options)
			})
		},
	}
	cmd.Flags().StringSliceVar(&texts, "tables", nil, "tables to copy again, as schema.table (default: all)")
	cmd.Flags().BoolVar(&options.SkipsCopy, "no-copy", false, "replace the slot if necessary, and copy nothing")
	cmd.MarkFlagsMutuallyExclusive("tables", "no-copy")
	yes.AddFlag(cmd)
	return cmd
}

func newPostgresDismiss(c *command.CLI) *cobra.Command {
	var texts []string
	cmd := &cobra.Command{
		Use:   "dismiss NAME",
		Short: "Accept that a migration has changed old rows without records",
		Long: `Tell a source that its outdated tables need no resync, because consumers need only their changes, or
because you have migrated the sinks' tables too. The status then succeeds, and the alert ends. The older
records stay as they are, and the status keeps a note of that.

It covers the migrations that the source has noticed so far. A running source obeys within its
--verify-interval, and a stopped one when you start it.`,
		Example: `  moldau pg dismiss shop --tables public.outbox`,
		Args:    command.ArgsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, name := cmd.Context(), args[0]
			return sendRequest(ctx, c, name, texts, func(client *kgo.Client, tables []source.TableName) error {
				return source.Dismiss(ctx, client, name, tables)
			})
		},
	}
	cmd.Flags().StringSliceVar(&texts, "tables", nil, "outdated tables, as schema.table (default: all)")
	return cmd
}
