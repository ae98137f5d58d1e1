package pipe

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	cliconnector "github.com/moldau/moldau/internal/cli/connector"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/pipe"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Flags say what a pipe does. Only one of Needs, Build and Try may be called, once.
type Flags struct {
	options                      pipe.Options
	expressions                  connector.Expressions
	to                           string
	filters, edits               []string
	secretFiles, secretVariables []string
	keyFormat, valueFormat       string
	compression                  string
}

// Add defines the flags.
func (f *Flags) Add(set *pflag.FlagSet) {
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
	set.BoolVar(&f.options.DropsTombstones, "drop-tombstones", false, "leave out the records whose value is null")
	set.BoolVar(&f.options.IsPlain, "plain", false, "write decoded JSON, and use no schema in the destination")
	set.VarP(command.NewEnumFlag(&f.compression, "none", command.CompressionNames()...), "compression", "z",
		"compression codec of the output")
	set.StringVar(&f.keyFormat, "key-format", "", "decode keys in this format instead of detecting it")
	set.StringVar(&f.valueFormat, "value-format", "", "decode values in this format instead of detecting it")
	command.MarkTakesFile(set, "to", "filter", "map")
}

func (f *Flags) newPipe(c *command.CLI, name string) (*connector.Runner, *pipe.Pipe, error) {
	runner, err := cliconnector.NewRunner(c, admin.Pipes, admin.ConnectorPipe, name)
	if err != nil {
		return nil, nil, err
	}
	if err := f.parse(realSecrets(c.Env), c.Now()); err != nil {
		return nil, nil, err
	}
	o := &f.options
	o.Source = clusterOf(c, runner.ID())
	if o.TargetName == "" {
		runner.Outputs = f.namedDestinations()
	} else {
		other := c.WithContext(o.TargetName)
		if _, err := other.Target(); err != nil {
			return nil, nil, err
		}
		o.Target = new(clusterOf(other, runner.ID()))
	}
	if o.Rejects != "" {
		runner.Outputs = append(runner.Outputs, o.Rejects)
	}
	runner.Location = o.Destination
	runner.Expressions = f.expressions
	return runner, pipe.New(runner, *o), nil
}

// parse completes f.options, apart from the clusters.
func (f *Flags) parse(read secretReader, now time.Time) (err error) {
	o := &f.options
	if err := f.compile(read); err != nil {
		return err
	}
	if err := f.checkTopics(); err != nil {
		return err
	}
	if o.From, err = admin.ParsePosition(cmp.Or(o.FromText, "start"), now); err != nil {
		return command.Usagef("--from: %v", err)
	}
	if o.UntilText != "" {
		until, err := admin.ParsePosition(o.UntilText, now)
		if err != nil {
			return command.Usagef("--until: %v", err)
		}
		if until.Kind == admin.PositionTime && until.N > now.UnixMilli() {
			return command.Usagef("--until is in the future, and a pipe does not wait for a time; use --until end")
		}
		o.Until = &until
	}
	o.Compression = command.CompressionCodec(f.compression)
	o.Destination = cmp.Or(o.To, recordjson.WithoutStrings(f.to), ".topic")
	if o.TargetName != "" {
		o.Destination += " in " + o.TargetName
	}
	return nil
}

// compile sets the formats, the mapping and the topic of f.options.
func (f *Flags) compile(read secretReader) (err error) {
	if f.options.KeyFormat, err = recordjson.ParseFormat(f.keyFormat); err != nil {
		return command.Usagef("--key-format: %v", err)
	}
	if f.options.ValueFormat, err = recordjson.ParseFormat(f.valueFormat); err != nil {
		return command.Usagef("--value-format: %v", err)
	}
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
	secrets, err := readSecrets(read, f.secretFiles, f.secretVariables)
	if err != nil {
		return err
	}
	if f.options.Mapping, err = recordjson.NewMapping(filter, route, edit, secrets); err != nil {
		return command.BlameFlag(flagOfExpression(err), command.AsUsageError(err))
	}
	f.expressions = connector.DescribeExpressions("--filter", filter, "--to", route, "--map", edit)
	if f.options.Mode == pipe.Table {
		if f.options.Keys, err = recordjson.NewKeyMapping(edit, secrets); err != nil {
			return command.AsUsageError(err)
		}
	}
	return f.checkMode(route != "")
}

// flagOfExpression takes an error of recordjson.NewMapping.
func flagOfExpression(err error) string {
	problem, _, _ := strings.Cut(err.Error(), ":")
	return cmp.Or(map[string]string{"invalid filter": "filter", "invalid destination": "to"}[problem], "map")
}

func (f *Flags) checkMode(hasRoute bool) error {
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

func (f *Flags) checkTopics() error {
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
func (f *Flags) namedDestinations() []string {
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
