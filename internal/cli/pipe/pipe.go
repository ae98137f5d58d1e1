// Package pipe has the command `moldau pipe`.
package pipe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/cli/connector"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/connector/pipe"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
)

type flags struct {
	options                      pipe.Options
	to                           string
	filters, edits               []string
	secretFiles, secretVariables []string
	keyFormat, valueFormat       string
	compression                  string
	metricsAddress               string
	dryRun                       bool
}

// New returns the command `moldau pipe`.
func New(c *command.CLI) *cobra.Command {
	var f flags
	cmd := &cobra.Command{
		Use:   "pipe NAME",
		Short: "Filter, change and route records from topics to topics",
		Long: `Copy the records of topics to other topics until interrupted, or up to --until. In one
cluster, each record has its effect exactly once for readers with read_committed. With
--to-context, a failure may repeat records. Processes with the same NAME share the work,
and continue where the pipe has stopped. A NAME keeps its destination and its --from.

--filter is an expression as for 'moldau consume'. --map is jq that returns the record
with changes to .value, .key, .headers, .timestamp or .topic, several times or not at all.
--to is a topic, or an expression for one. Each of the three also takes @FILE. What is not
changed keeps its bytes. Data is written with the destination's schema if it has one, and
otherwise with its own.

A record fails if it lacks a field that del or |= names, unless that path has a question
mark. A record that fails stops the pipe, or goes unchanged to --rejects. A tombstone passes
a filter on the value, and stays a tombstone. --from and --until are positions as for
'moldau consume --group'.

A pipe that filters or routes between compacted topics needs --mode.`,
		Example: `  moldau pipe mask --topics orders --to orders-masked --map 'del(.value.email)' --dry-run
  moldau pipe route --topics access --to '"access-\(.value.status)"' --rejects rejected
  moldau pipe replay --topics orders --to-context staging --from @-2h --until @-1h
  moldau pipe status`,
		Args: command.ArgsBetween(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error { return run(cmd.Context(), c, args[0], &f) },
	}
	set := cmd.Flags()
	set.SortFlags = false
	set.StringSliceVar(&f.options.Topics, "topics", nil, "topics to read")
	set.StringVar(&f.to, "to", "", "topic to write, or an expression for it (default with --to-context: the same name)")
	set.StringVar(&f.options.TargetName, "to-context", "", "write to the cluster of this context")
	set.StringArrayVar(&f.filters, "filter", nil, "pass only the records for which this expression is true; repeatable")
	set.StringArrayVar(&f.edits, "map", nil, "jq expression that returns the changed record; several apply in order")
	set.StringVar((*string)(&f.options.Mode), "mode", "",
		"table deletes a row in each destination that does not get it, and events does not")
	set.StringSliceVar(&f.options.Destinations, "destinations", nil,
		"all topics that an expression chooses, for --mode table")
	set.StringArrayVar(&f.secretFiles, "secret-file", nil, "NAME=FILE with the key for hmac($NAME); repeatable")
	set.StringArrayVar(&f.secretVariables, "secret-env", nil, "NAME=VARIABLE with the key for hmac($NAME); repeatable")
	set.StringVar(&f.options.Rejects, "rejects", "", "topic in the source cluster for the records that fail")
	set.StringVar(&f.options.FromText, "from", "", "position at which a new pipe starts (default: start)")
	set.StringVar(&f.options.UntilText, "until", "", "position to stop at, exclusive; by default, wait for new records")
	set.BoolVar(&f.dryRun, "dry-run", false, "print the first results, and write and commit nothing")
	set.BoolVar(&f.options.DropsTombstones, "drop-tombstones", false, "leave out the records whose value is null")
	set.BoolVar(&f.options.IsPlain, "plain", false, "write decoded JSON, and use no schema in the destination")
	set.VarP(command.NewEnumFlag(&f.compression, "none", command.CompressionNames()...), "compression", "z",
		"compression codec of the output")
	set.StringVar(&f.keyFormat, "key-format", "", "decode keys in this format instead of detecting it")
	set.StringVar(&f.valueFormat, "value-format", "", "decode values in this format instead of detecting it")
	set.StringVar(&f.metricsAddress, "metrics-address", "", "host:port on which to serve /metrics (default: none)")
	cmd.AddCommand(
		connector.NewStatus(c, admin.Pipes),
		connector.NewForget(c, admin.Pipes,
			"The name may then get another destination. Its offsets stay in the group moldau-pipe-NAME."),
	)
	return cmd
}

func run(ctx context.Context, c *command.CLI, name string, f *flags) error {
	runner, err := connector.NewRunner(c, admin.Pipes, admin.ConnectorPipe, name)
	if err != nil {
		return err
	}
	if err := f.parse(c, runner.ID()); err != nil {
		return err
	}
	runner.Location = f.options.Destination
	runner.MetricsAddress = f.metricsAddress
	p := pipe.New(runner, f.options)
	if f.dryRun {
		return preview(ctx, c, p)
	}
	command.TuneGCForRecords(ctx, c)
	err = p.Run(ctx)
	written, rejected := p.Totals()
	if err == nil || written+rejected > 0 {
		runner.Log.Info("the pipe has ended", "written", written, "rejected", rejected)
	}
	return err
}

// parse completes f.options.
func (f *flags) parse(c *command.CLI, clientID string) (err error) {
	o := &f.options
	if err := f.compile(c); err != nil {
		return err
	}
	if err := f.checkTopics(); err != nil {
		return err
	}
	if o.From, err = admin.ParsePosition(cmp.Or(o.FromText, "start"), c.Now()); err != nil {
		return command.Usagef("--from: %v", err)
	}
	if o.UntilText != "" {
		until, err := admin.ParsePosition(o.UntilText, c.Now())
		if err != nil {
			return command.Usagef("--until: %v", err)
		}
		if until.Kind == admin.PositionTime && until.N > c.Now().UnixMilli() {
			return command.Usagef("--until is in the future, and a pipe does not wait for a time; use --until end")
		}
		o.Until = &until
	}
	if o.KeyFormat, err = recordjson.ParseFormat(f.keyFormat); err != nil {
		return command.Usagef("--key-format: %v", err)
	}
	if o.ValueFormat, err = recordjson.ParseFormat(f.valueFormat); err != nil {
		return command.Usagef("--value-format: %v", err)
	}
	o.Compression = command.CompressionCodec(f.compression)
	o.Source = clusterOf(c, clientID)
	o.Destination = cmp.Or(o.To, recordjson.WithoutStrings(f.to), ".topic")
	if o.TargetName == "" {
		return nil
	}
	other := c.WithContext(o.TargetName)
	o.Target = new(clusterOf(other, clientID))
	o.Destination += " in " + o.TargetName
	_, err = other.Target()
	return err
}

// compile sets the mapping and the topic of f.options.
func (f *flags) compile(c *command.CLI) (err error) {
	if f.to != "" {
		if f.to, err = readExpression("--to", f.to); err != nil {
			return err
		}
	}
	route := f.to
	if ident.CheckTopicName(f.to) == nil && !strings.HasPrefix(f.to, ".") {
		f.options.To = f.to
		route = ""
	}
	filter, err := joinExpressions("--filter", f.filters, "and")
	if err != nil {
		return err
	}
	edit, err := joinExpressions("--map", f.edits, "|")
	if err != nil {
		return err
	}
	secrets, err := readSecrets(c.Env, f.secretFiles, f.secretVariables)
	if err != nil {
		return err
	}
	if f.options.Mapping, err = recordjson.NewMapping(filter, route, edit, secrets); err != nil {
		return command.AsUsageError(err)
	}
	f.options.Expressions = describeExpressions(filter, route, edit)
	if f.options.Mode == pipe.Table {
		if f.options.Keys, err = recordjson.NewKeyMapping(edit, secrets); err != nil {
			return command.AsUsageError(err)
		}
	}
	return f.checkMode(route != "")
}

func (f *flags) checkMode(hasRoute bool) error {
	o := &f.options
	isTable := o.Mode == pipe.Table
	switch {
	case o.Mode != "" && o.Mode != pipe.Events && !isTable:
		return command.Usagef("--mode must be table or events")
	case !isTable && o.Destinations != nil:
		return command.Usagef("--destinations needs --mode table")
	case isTable && o.DropsTombstones:
		return command.Usagef("--drop-tombstones would keep deleted rows in a table")
	case isTable && o.Destinations == nil && (hasRoute || (o.To == "" && o.Mapping.MayRoute())):
		return command.Usagef("--mode table needs the topics that the expression chooses, in --destinations")
	case o.Destinations != nil && o.To != "":
		o.Destinations = append(o.Destinations, o.To)
	}
	o.Destinations = slices.Compact(slices.Sorted(slices.Values(o.Destinations)))
	return nil
}

func (f *flags) checkTopics() error {
	o := &f.options
	o.Topics = slices.Compact(slices.Sorted(slices.Values(o.Topics)))
	isLocal := o.TargetName == ""
	switch {
	case len(o.Topics) == 0:
		return command.Usagef("--topics is required")
	case slices.ContainsFunc(o.Topics, func(topic string) bool { return ident.CheckTopicName(topic) != nil }):
		return command.Usagef("--topics needs the names of topics, separated by commas; a pipe takes no pattern")
	case isLocal && o.To == "" && !o.Mapping.MayRoute():
		return command.Usagef("--to is required, unless --to-context is given or --map sets .topic")
	case isLocal && slices.Contains(o.Topics, o.To), slices.Contains(o.Topics, o.Rejects):
		return command.Usagef("the pipe would read what it writes; --to and --rejects must not be in --topics")
	case isLocal && o.Rejects != "" && slices.Contains(f.namedDestinations(), o.Rejects):
		return command.Usagef("--rejects gets records without their changes, so it must differ from --to")
	}
	return nil
}

// namedDestinations returns the topics that a flag or an expression spells out.
func (f *flags) namedDestinations() []string {
	topics := slices.Clone(f.options.Destinations)
	if f.options.To != "" {
		topics = append(topics, f.options.To)
	}
	for _, route := range f.options.Mapping.Routes() {
		if topic, isWhole := route.Prefix(); isWhole && f.options.Destinations == nil {
			topics = append(topics, topic)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(topics)))
}

func clusterOf(c *command.CLI, clientID string) pipe.Cluster {
	connect := func(ctx context.Context) (*admin.Client, error) {
		cl, err := c.ConnectQuietly(ctx, kgo.ClientID(clientID))
		if err != nil {
			return nil, err
		}
		return cl.Admin, nil
	}
	return pipe.Cluster{Connect: connect, Schemas: c.Schemas}
}

func preview(ctx context.Context, c *command.CLI, p *pipe.Pipe) error {
	sample, err := p.Preview(ctx)
	if err != nil {
		return err
	}
	for _, result := range sample.Results {
		fmt.Fprintf(c.Stdout, "%s\n", result)
	}
	fmt.Fprintf(c.Stderr, "dry run: %s from %s, %s\n", humanize.Plural(int64(len(sample.Results)), "result"),
		humanize.Plural(int64(sample.Read), "record"), humanize.Plural(int64(len(sample.Failures)), "failure"))
	return errors.Join(sample.Failures...)
}
