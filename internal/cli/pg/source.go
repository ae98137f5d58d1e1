package pg

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/client/schemas"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/postgres/source"
)

type sourceOptions struct {
	connectorFlags
	tables          []string
	excludedTables  []string
	excludedColumns []string
	skipsCopy       bool
	format          string
	envelope        string
	partitions      int32
	verifyInterval  time.Duration
	compactionLag   time.Duration
	resyncRowsMax   int64
}

func newPostgresSource(c *command.CLI) *cobra.Command {
	var o sourceOptions
	cmd := &cobra.Command{
		Use:   "source NAME",
		Short: "Copy tables, and then each of their changes, to topics",
		Long: `Copy the rows of each table to the compacted topic NAME.SCHEMA.TABLE, and follow its changes.
The key of a record is the primary key, its value is the row, and a deletion is a tombstone.
Consumers with isolation.level=read_committed see each change exactly once.

It creates the topics, and the publication and the replication slot moldau_NAME. PostgreSQL keeps
its WAL until the source has read it. A pattern also selects tables that are created later.
Further copies with the same NAME stand by.`,
		Example: `  moldau pg source shop --dsn-file shop.dsn --tables public.orders,public.customers --check
  moldau pg source shop --dsn-file shop.dsn --tables public.orders,public.customers
  moldau pg source shop --dsn-file shop.dsn --tables '*.*' --exclude-tables 'public.tmp_*'
  moldau pg source shop --dsn-file shop.dsn --tables public.orders --format avro
  moldau pg source shop --dsn-file shop.dsn --tables public.users --exclude-columns public.users.password_hash`,
		Args: command.ArgsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := newSource(c, args[0], o)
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
			return printFindings(c, findings)
		},
	}
	o.add(cmd)
	flags := cmd.Flags()
	flags.StringSliceVar(&o.tables, "tables", nil, "tables to copy, as schema.table, where * stands for any characters")
	flags.StringSliceVar(&o.excludedTables, "exclude-tables", nil, "exceptions from the patterns of --tables")
	flags.StringSliceVar(&o.excludedColumns, "exclude-columns", nil,
		"columns to leave out, as schema.table.column, where schema.table may be a pattern")
	flags.BoolVar(&o.skipsCopy, "no-copy", false,
		"write only the changes of existing tables, as after a move from Debezium")
	flags.StringVar(&o.format, "format", "json", "json, or avro with the schema registry")
	flags.StringVar(&o.envelope, "envelope", "none", "none, or debezium for JSON with before, after and op")
	flags.Int32Var(&o.partitions, "partitions", 1, "partitions of each topic that it creates")
	flags.DurationVar(&o.compactionLag, "max-compaction-lag", 0,
		"set max.compaction.lag.ms of the tables' topics, so that deleted rows leave them; at least 7d")
	flags.Int64Var(&o.resyncRowsMax, "auto-resync-max-rows", 10_000_000,
		"largest table of a pattern to copy again when a migration changes its old rows; 0 for none")
	flags.DurationVar(&o.verifyInterval, "verify-interval", 10*time.Second,
		"how often to look for altered tables and topics, and for a resync")
	return cmd
}

func newSource(c *command.CLI, name string, o sourceOptions) (*source.Source, error) {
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
		return nil, command.Usagef("--tables is required")
	case !isValid:
		return nil, command.Usagef("use --format json or avro, and --envelope debezium only with json")
	case o.partitions < 1 || o.verifyInterval <= 0:
		return nil, command.Usagef("--partitions and --verify-interval must be positive")
	case o.resyncRowsMax < 0:
		return nil, command.Usagef("--auto-resync-max-rows must not be negative")
	case o.compactionLag != 0 && o.compactionLag < source.MinCompactionLag:
		return nil, command.Usagef("--max-compaction-lag must be at least 7d, for which the topics keep every change")
	}
	excludedTables, err := parseTableNames(o.excludedTables)
	if err != nil {
		return nil, err
	}
	excludedColumns, err := parseColumnNames(o.excludedColumns, tables)
	if err != nil {
		return nil, err
	}
	runner, err := newRunner(c, admin.ConnectorSource, name, o.connectorFlags)
	if err != nil {
		return nil, err
	}
	return &source.Source{
		Runner:            runner,
		Tables:            tables,
		ExcludedTables:    excludedTables,
		ExcludedColumns:   excludedColumns,
		SkipsFirstCopy:    o.skipsCopy,
		Encoding:          encoding,
		Partitions:        o.partitions,
		MaxCompactionLag:  o.compactionLag,
		AutoResyncRowsMax: o.resyncRowsMax,
		VerifyInterval:    o.verifyInterval,
		Registry:          func(ctx context.Context) (*schemas.Client, error) { return requireRegistry(ctx, c) },
	}, nil
}

// requireRegistry returns a permanent error if there is no schema registry.
func requireRegistry(ctx context.Context, c *command.CLI) (*schemas.Client, error) {
	config, err := c.RegistryConfig(ctx, nil /* client */)
	if hinted, ok := errors.AsType[*admin.Error](err); ok && errors.Is(err, recordjson.ErrNoRegistry) {
		return nil, connector.Stopf(hinted.Hint, "--format avro: %s", hinted.Message)
	}
	if err != nil {
		return nil, err
	}
	return command.NewSchemaClient(config)
}

func parseTableNames(texts []string) (names []source.TableName, err error) {
	for _, text := range texts {
		name, err := source.ParseTableName(text)
		if err != nil {
			return nil, command.Usagef("%v", err)
		}
		names = append(names, name)
	}
	return names, nil
}

// parseColumnNames reads names such as public.users.email, and returns the columns by table.
func parseColumnNames(texts []string, tables []source.TableName) (map[source.TableName][]string, error) {
	columns := map[source.TableName][]string{}
	for _, text := range texts {
		dot := strings.LastIndexByte(text, '.')
		table, err := source.ParseTableName(text[:max(dot, 0)])
		column := text[dot+1:]
		isSelected := slices.ContainsFunc(tables, func(pattern source.TableName) bool { return pattern.Matches(table) })
		isColumn := column != "" && !connector.IsPattern(column)
		if err != nil || !isColumn || (!isSelected && !table.IsPattern()) {
			return nil, command.Usagef("invalid column %q; write schema.table.column, with a table of --tables", text)
		}
		columns[table] = append(columns[table], column)
	}
	return columns, nil
}
