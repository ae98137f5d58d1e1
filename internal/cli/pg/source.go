package pg

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/apply"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/client/schemas"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/postgres/source"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/proto/connectorname"
)

// SourceFlags say what a source copies.
type SourceFlags struct {
	dsn             command.Secret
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
	var f SourceFlags
	var common commandFlags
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
			s, err := f.newSource(c, args[0])
			if err != nil {
				return err
			}
			return common.run(cmd.Context(), c, s.Runner, s)
		},
	}
	f.Add(cmd.Flags())
	common.add(cmd)
	return cmd
}

// Add defines the flags.
func (f *SourceFlags) Add(flags *pflag.FlagSet) {
	addDSNFlags(flags, &f.dsn)
	flags.StringSliceVar(&f.tables, "tables", nil, "tables to copy, as schema.table, where * stands for any characters")
	flags.StringSliceVar(&f.excludedTables, "exclude-tables", nil, "exceptions from the patterns of --tables")
	flags.StringSliceVar(&f.excludedColumns, "exclude-columns", nil,
		"columns to leave out, as schema.table.column, where schema.table may be a pattern")
	flags.BoolVar(&f.skipsCopy, "no-copy", false,
		"write only the changes of existing tables, as after a move from Debezium")
	flags.StringVar(&f.format, "format", "json", "json, or avro with the schema registry")
	flags.StringVar(&f.envelope, "envelope", "none", "none, or debezium for JSON with before, after and op")
	flags.Int32Var(&f.partitions, "partitions", 1, "partitions of each topic that it creates")
	flags.DurationVar(&f.compactionLag, "max-compaction-lag", 0,
		"set max.compaction.lag.ms of the tables' topics, so that deleted rows leave them; at least 7d")
	flags.Int64Var(&f.resyncRowsMax, "auto-resync-max-rows", 10_000_000,
		"largest table of a pattern to copy again when a migration changes its old rows; 0 for none")
	flags.DurationVar(&f.verifyInterval, "verify-interval", 10*time.Second,
		"how often to look for altered tables and topics, and for a resync")
}

// Needs checks the flags, and reads no secret. The source creates the topics that a pattern matches later.
func (f *SourceFlags) Needs(name string) (apply.Needs, error) {
	s, err := f.parse()
	if err = cmp.Or(err, checkConnector(name, f.dsn)); err != nil {
		return apply.Needs{}, err
	}
	id := admin.Postgres.ID(admin.ConnectorSource, name)
	n := apply.NewNeeds(admin.Postgres, admin.ConnectorSource, name)
	n.Allow(access.TransactionalID, id, access.Write)
	own := []access.Operation{access.Create, access.Read, access.Write, access.DescribeConfigs}
	n.Allow(access.Topic, connectorname.PositionTopic(name), own...)
	if f.compactionLag != 0 {
		own = append(own, access.AlterConfigs)
	}
	output := apply.Output{Partitions: f.partitions, Configs: map[string]string{}}
	for key, value := range source.TopicConfigs(f.compactionLag) {
		output.Configs[key] = *value
	}
	for _, table := range s.Tables {
		output.Name = source.TopicOf(name, table)
		if table.IsPattern() {
			output.Name = name + ".*"
		}
		n.Outputs = append(n.Outputs, output)
	}
	n.Allow(access.Topic, name+".*", own...) // also for the tables of an earlier run
	return n, nil
}

// Build checks the flags and reads the secrets.
func (f *SourceFlags) Build(c *command.CLI, name string) (connector.Job, error) {
	s, err := f.newSource(c, name)
	if err != nil {
		return connector.Job{}, err
	}
	return connector.Job{Runner: s.Runner.Runner, Run: s.Run}, nil
}

func (f *SourceFlags) newSource(c *command.CLI, name string) (*source.Source, error) {
	s, err := f.parse()
	if err != nil {
		return nil, err
	}
	s.Registry = func(ctx context.Context) (*schemas.Client, error) { return requireRegistry(ctx, c) }
	s.Runner, err = newRunner(c, admin.ConnectorSource, name, f.dsn)
	return s, err
}

// parse returns a source without its runner and its registry.
func (f *SourceFlags) parse() (*source.Source, error) {
	tables, err := parseTableNames(f.tables)
	if err != nil {
		return nil, err
	}
	encoding, isValid := map[[2]string]source.Encoding{
		{"json", "none"}:     source.JSON,
		{"avro", "none"}:     source.Avro,
		{"json", "debezium"}: source.Debezium,
	}[[2]string{f.format, f.envelope}]
	switch {
	case len(tables) == 0:
		return nil, command.Usagef("--tables is required")
	case !isValid:
		return nil, command.Usagef("use --format json or avro, and --envelope debezium only with json")
	case f.partitions < 1 || f.verifyInterval <= 0:
		return nil, command.Usagef("--partitions and --verify-interval must be positive")
	case f.resyncRowsMax < 0:
		return nil, command.Usagef("--auto-resync-max-rows must not be negative")
	case f.compactionLag != 0 && f.compactionLag < source.MinCompactionLag:
		return nil, command.Usagef("--max-compaction-lag must be at least 7d, for which the topics keep every change")
	}
	excludedTables, err := parseTableNames(f.excludedTables)
	if err != nil {
		return nil, err
	}
	excludedColumns, err := parseColumnNames(f.excludedColumns, tables)
	if err != nil {
		return nil, err
	}
	return &source.Source{
		Tables:            tables,
		ExcludedTables:    excludedTables,
		ExcludedColumns:   excludedColumns,
		SkipsFirstCopy:    f.skipsCopy,
		Encoding:          encoding,
		Partitions:        f.partitions,
		MaxCompactionLag:  f.compactionLag,
		AutoResyncRowsMax: f.resyncRowsMax,
		VerifyInterval:    f.verifyInterval,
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
