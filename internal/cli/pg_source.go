package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/admin/schemas"
	"github.com/moldau/moldau/internal/postgres"
	"github.com/moldau/moldau/internal/postgres/source"
	"github.com/moldau/moldau/internal/recordjson"
)

type sourceOptions struct {
	connectorFlags
	tables         []string
	format         string
	envelope       string
	partitions     int32
	verifyInterval time.Duration
}

func newPostgresSource(c *cli) *cobra.Command {
	var o sourceOptions
	cmd := &cobra.Command{
		Use:   "source NAME",
		Short: "Copy tables, and then each of their changes, to topics",
		Long: `Copy the rows of each table to the compacted topic NAME.SCHEMA.TABLE, and then follow its changes.
The key of a record is the primary key, its value is the row, and a deletion is a tombstone.
Consumers with isolation.level=read_committed see each change exactly once.

It creates the topics, and the publication and the replication slot moldau_NAME. PostgreSQL keeps
its WAL until the source has read it. To add a table, restart the source with a longer list.
Further copies with the same NAME stand by.`,
		Example: `  moldau pg source shop --dsn-file shop.dsn --tables public.orders,public.customers --check
  moldau pg source shop --dsn-file shop.dsn --tables public.orders,public.customers
  moldau pg source shop --dsn-file shop.dsn --tables public.orders --format avro`,
		Args: argsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := c.newSource(args[0], o)
			if err != nil {
				return err
			}
			if !o.check {
				return s.Run(cmd.Context())
			}
			findings, err := s.Check(cmd.Context())
			if err != nil {
				return err
			}
			return c.printFindings(findings)
		},
	}
	o.add(cmd)
	flags := cmd.Flags()
	flags.StringSliceVar(&o.tables, "tables", nil, "tables to copy, as schema.table")
	flags.StringVar(&o.format, "format", "json", "json, or avro with the schema registry")
	flags.StringVar(&o.envelope, "envelope", "none", "none, or debezium for JSON with before, after and op")
	flags.Int32Var(&o.partitions, "partitions", 1, "partitions of each topic that it creates")
	flags.DurationVar(&o.verifyInterval, "verify-interval", 10*time.Second,
		"how often to look for altered tables and topics, and for a resync")
	return cmd
}

func (c *cli) newSource(name string, o sourceOptions) (*source.Source, error) {
	tables, err := parseTableNames(o.tables)
	if err != nil {
		return nil, err
	}
	encoding, isValid := map[[2]string]source.Encoding{
		{"json", "none"}:     source.JSON,
		{"avro", "none"}:     source.Avro,
		{"json", "debezium"}: source.Debezium,
	}[[2]string{o.format, o.envelope}]
	switch {
	case len(tables) == 0:
		return nil, usagef("--tables is required")
	case !isValid:
		return nil, usagef("use --format json or avro, and --envelope debezium only with json")
	case o.partitions < 1 || o.verifyInterval <= 0:
		return nil, usagef("--partitions and --verify-interval must be positive")
	}
	runner, err := c.newRunner(admin.ConnectorSource, name, o.connectorFlags)
	if err != nil {
		return nil, err
	}
	return &source.Source{
		Runner:         runner,
		Tables:         tables,
		Encoding:       encoding,
		Partitions:     o.partitions,
		VerifyInterval: o.verifyInterval,
		Registry:       c.requireRegistry,
	}, nil
}

// requireRegistry returns a permanent error if there is no schema registry.
func (c *cli) requireRegistry(ctx context.Context) (*schemas.Client, error) {
	config, err := c.registryConfig(ctx)
	if hinted, ok := errors.AsType[*admin.Error](err); ok && errors.Is(err, recordjson.ErrNoRegistry) {
		return nil, postgres.Stopf(hinted.Hint, "--format avro: %s", hinted.Message)
	}
	if err != nil {
		return nil, err
	}
	return newSchemaClient(config)
}

func parseTableNames(texts []string) (names []source.TableName, err error) {
	for _, text := range texts {
		name, err := source.ParseTableName(text)
		if err != nil {
			return nil, usagef("%v", err)
		}
		names = append(names, name)
	}
	return names, nil
}

func newPostgresResync(c *cli) *cobra.Command {
	var texts []string
	var yes confirmation
	cmd := &cobra.Command{
		Use:   "resync NAME",
		Short: "Make a source copy its tables again",
		Long: `Ask a source to write a tombstone for each row in a table's topic, and then to copy the table again.
Consumers see all rows disappear and return. A running source starts within its --verify-interval,
and a stopped one when you start it.

Without --tables, the source starts over: it replaces its replication slot and copies all tables,
from whichever database its DSN names.`,
		Example: `  moldau pg resync shop --tables public.orders
  moldau pg resync shop --yes`,
		Args: argsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := args[0]
			if !connectorName.MatchString(name) {
				return usagef("invalid name %q", name)
			}
			tables, err := parseTableNames(texts)
			if err != nil {
				return err
			}
			// The request consists of records in partition 0 of the topic that holds the source's
			// position.
			cl, err := c.connect(cmd.Context(), kgo.RecordPartitioner(kgo.ManualPartitioner()))
			if err != nil {
				return err
			}
			defer cl.Close()
			what := "all tables"
			if len(tables) > 0 {
				what = "these tables"
			}
			action := fmt.Sprintf("empty the topics of %s of %s and copy them again", what, name)
			if err := c.askToProceed(cmd.Context(), yes, action, listNames(texts)); err != nil {
				return err
			}
			if err := source.Resync(cmd.Context(), cl.Client, name, tables); err != nil {
				return err
			}
			result := map[string]any{"source": name, "tables": append([]string{}, texts...)}
			return c.printWithSuggestedCommands(result, func(w io.Writer) {
				fmt.Fprintf(w, "requested; start the source unless it runs, and watch: moldau pg status %s\n", name)
			})
		},
	}
	cmd.Flags().StringSliceVar(&texts, "tables", nil, "tables to copy again, as schema.table (default: all)")
	yes.addFlag(cmd)
	return cmd
}
