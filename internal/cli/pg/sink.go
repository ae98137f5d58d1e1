package pg

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/apply"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/postgres"
	"github.com/moldau/moldau/internal/connector/postgres/sink"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/proto/connectorname"
)

// SinkFlags say what a sink writes.
type SinkFlags struct {
	options   sink.Options
	dsn       command.Secret
	topics    []string
	envelope  string
	timeUnits []string
}

func newPostgresSink(c *command.CLI) *cobra.Command {
	var f SinkFlags
	var common commandFlags
	cmd := &cobra.Command{
		Use:   "sink NAME",
		Short: "Write topics to PostgreSQL tables, exactly once",
		Long: `Write the committed records of topics to tables until interrupted. The rows and the
offsets commit in one transaction, so no record is lost or applied twice.

A value is a JSON object, or Avro or Protobuf with a schema ID. Fields go to the columns of the same
name. A table with a primary key gets the last row of each key, and a tombstone deletes it. Other
tables are appended to. Triggers and foreign keys are off if the role may write as a replica.
A table that does not accept a record waits until you have changed it, while the others continue.

A topic goes to the table of its name, and a topic SOURCE.SCHEMA.TABLE to SCHEMA.TABLE. A * in --topics
stands for any characters, and also selects later topics. Further copies with the same NAME stand by.`,
		Example: `  moldau pg sink reports --dsn-file reports.dsn --topics revenue --check
  moldau pg sink reports --dsn-file reports.dsn --topics revenue,page-views=web.views --dead-letters
  moldau pg sink replica --dsn-file replica.dsn --topics 'shop.*' --alter-tables`,
		Args: command.ArgsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			runner, s, err := f.newSink(c, args[0])
			if err != nil {
				return err
			}
			return common.run(cmd.Context(), c, runner, s)
		},
	}
	cmd.Flags().SortFlags = false
	f.Add(cmd.Flags())
	common.add(cmd)
	return cmd
}

// Add defines the flags.
func (f *SinkFlags) Add(flags *pflag.FlagSet) {
	options := &f.options
	flags.StringSliceVar(&f.topics, "topics", nil, "topics to write, each as TOPIC, TOPIC=TABLE or a pattern with *")
	addDSNFlags(flags, &f.dsn)
	flags.Var(command.NewEnumFlag(&f.envelope, "none", "none", "debezium"), "envelope",
		"what surrounds the row in a value")
	flags.StringSliceVar(&f.timeUnits, "time-units", nil,
		"units of Debezium's times in records without a schema, each as [TOPIC.]FIELD=UNIT with days, ms, us or ns")
	flags.BoolVar(&options.TrustTimeUnits, "trust-time-units", false,
		"accept timestamps that suggest a mistake in --time-units: after the year 9999, or in early 1970")
	flags.BoolVar(&options.AlterTables, "alter-tables", false,
		"create the tables of a source, and add and widen columns, instead of waiting")
	flags.BoolVar(&options.DeadLetters, "dead-letters", false,
		"put bad records into the table moldau_dead_letters instead of waiting")
	flags.BoolVar(&options.AllowRounding, "allow-rounding", false, "let columns round numbers and times")
	flags.StringSliceVar(&options.IgnoreFields, "ignore-fields", nil, "fields that are not written")
	flags.StringSliceVar(&options.IgnoreKeyFields, "ignore-key-fields", nil,
		"fields of the records' keys that the primary key may lack, because it is unique without them")
	flags.BoolVar(&options.IgnoreDeletions, "ignore-deletions", false,
		"skip tombstones for tables without a primary key")
	flags.StringVar(&options.Schema, "offsets-schema", "public", "schema of moldau_offsets and moldau_dead_letters")
}

func (f *SinkFlags) parse() (err error) {
	o := &f.options
	if o.Routes, o.Patterns, err = parseRoutes(f.topics); err != nil {
		return err
	}
	o.IsDebezium = f.envelope == "debezium"
	if len(f.timeUnits) > 0 && !o.IsDebezium {
		return command.Usagef("--time-units needs --envelope debezium")
	}
	o.TimeUnits, err = parseTimeUnits(f.timeUnits)
	return err
}

// Needs checks the flags, and reads no secret.
func (f *SinkFlags) Needs(name string) (apply.Needs, error) {
	if err := cmp.Or(f.parse(), checkConnector(name, f.dsn)); err != nil {
		return apply.Needs{}, err
	}
	n := apply.NewNeeds(admin.Postgres, admin.ConnectorSink, name)
	n.Allow(access.Group, admin.Postgres.ID(admin.ConnectorSink, name), access.Read)
	n.AwaitsInputs = true
	n.Patterns = f.options.Patterns
	for _, route := range f.options.Routes {
		n.Inputs = append(n.Inputs, route.Topic)
	}
	for _, topic := range slices.Concat(n.Inputs, f.options.Patterns) {
		n.Allow(access.Topic, topic, access.Read, access.DescribeConfigs)
		source, rest, _ := strings.Cut(topic, ".")
		mayBeOfSource := !connector.IsPattern(source) && strings.ContainsAny(rest, ".*")
		if f.options.AlterTables && mayBeOfSource {
			n.Allow(access.Topic, connectorname.PositionTopic(source), access.Read, access.DescribeConfigs)
		}
	}
	return n, nil
}

// Build checks the flags and reads the secrets.
func (f *SinkFlags) Build(c *command.CLI, name string) (connector.Job, error) {
	runner, s, err := f.newSink(c, name)
	if err != nil {
		return connector.Job{}, err
	}
	return connector.Job{Runner: runner.Runner, Run: s.Run}, nil
}

func (f *SinkFlags) newSink(c *command.CLI, name string) (*postgres.Runner, *sink.Sink, error) {
	if err := f.parse(); err != nil {
		return nil, nil, err
	}
	f.options.Schemas = c.Schemas
	runner, err := newRunner(c, admin.ConnectorSink, name, f.dsn)
	if err != nil {
		return nil, nil, err
	}
	return runner, sink.New(runner, f.options), nil
}

func parseTimeUnits(entries []string) (map[string]time.Duration, error) {
	units := map[string]time.Duration{}
	for _, entry := range entries {
		field, name, _ := strings.Cut(entry, "=")
		unit, err := sink.ParseTimeUnit(name)
		if err != nil {
			return nil, command.Usagef("--time-units %s: %v", entry, err)
		}
		units[field] = unit
	}
	return units, nil
}

func parseRoutes(topics []string) (routes []sink.Route, patterns []string, err error) {
	if len(topics) == 0 {
		return nil, nil, command.Usagef("--topics is required")
	}
	for _, text := range topics {
		topic, table, hasTable := strings.Cut(text, "=")
		if err := command.CheckWildcard(topic); err != nil {
			return nil, nil, err
		}
		switch {
		case topic == "" || (hasTable && (table == "" || connector.IsPattern(topic))):
			return nil, nil, command.Usagef("invalid entry %q in --topics; expected TOPIC, TOPIC=TABLE or a pattern",
				text)
		case slices.ContainsFunc(routes, func(r sink.Route) bool { return r.Topic == topic }):
			return nil, nil, command.Usagef("--topics names %s twice; a second table needs a second sink", topic)
		case hasTable:
			routes = append(routes, sink.Route{Topic: topic, Table: table})
		case connector.IsPattern(topic):
			patterns = append(patterns, topic)
		default:
			routes = append(routes, sink.DefaultRoute(topic))
		}
	}
	return routes, patterns, nil
}
