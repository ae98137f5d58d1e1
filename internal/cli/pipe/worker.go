package pipe

import (
	"cmp"
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	cliconnector "github.com/moldau/moldau/internal/cli/connector"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/apply"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/pipe"
	"github.com/moldau/moldau/internal/core/access"
)

// Needs checks the flags, and reads no secret.
func (f *Flags) Needs(name string) (apply.Needs, error) {
	if err := cmp.Or(cliconnector.CheckName(admin.Pipes, name), f.parse(namesAsSecrets, time.Now())); err != nil {
		return apply.Needs{}, err
	}
	o, id := &f.options, admin.Pipes.ID(admin.ConnectorPipe, name)
	n := apply.NewNeeds(admin.Pipes, admin.ConnectorPipe, name)
	n.Expressions, n.Revision = f.expressions.Text, f.expressions.Revision
	n.Inputs = o.Topics
	n.HasStart = o.FromText != ""
	n.NeedsMode = o.Mode == "" && o.Mapping.MaySelect()
	n.Allow(access.Group, id, access.Read)
	n.Allow(access.TransactionalID, id+".*", access.Write)
	for _, topic := range o.Topics {
		n.Allow(access.Topic, topic, access.Read, access.DescribeConfigs)
	}
	for _, topic := range f.localDestinations() {
		n.Allow(access.Topic, topic, access.Read, access.Write, access.DescribeConfigs)
		if topic == "*" {
			n.Patterns = append(n.Patterns, topic)
		} else {
			n.Outputs = append(n.Outputs, apply.Output{Name: topic, Like: o.Topics})
		}
	}
	if o.Rejects != "" {
		n.Allow(access.Topic, o.Rejects, access.Read, access.Write, access.DescribeConfigs)
		n.Outputs = append(n.Outputs, apply.Output{Name: o.Rejects})
	}
	return n, nil
}

// localDestinations has a * for the computed part of a name.
func (f *Flags) localDestinations() []string {
	o := &f.options
	if o.TargetName != "" {
		return nil
	}
	topics := f.namedDestinations()
	if o.Destinations != nil {
		return topics
	}
	for _, route := range o.Mapping.Routes() {
		if prefix, isWhole := route.Prefix(); !isWhole {
			topics = append(topics, prefix+"*")
		}
	}
	if len(topics) == 0 { // the mapping returns a whole new record
		return []string{"*"}
	}
	return topics
}

// Build checks the flags and reads the secrets.
func (f *Flags) Build(c *command.CLI, name string) (connector.Job, error) {
	runner, p, err := f.newPipe(c, name)
	return connector.Job{Runner: runner, Run: func(ctx context.Context) error { return run(ctx, runner, p) }}, err
}

// Try prints the results for the records of a file.
func (f *Flags) Try(ctx context.Context, c *command.CLI, input string) error {
	if err := f.compile(namesAsSecrets); err != nil {
		return err
	}
	trial := pipe.NewTrial(f.options)
	topic := cmp.Or(append(f.options.Topics, "input")...)
	return command.TryRecords(ctx, c, input, topic, func(r *kgo.Record) (lines []byte, err error) {
		results, err := trial.Transform(ctx, r)
		for i := range results {
			result := &results[i]
			result.Partition = recordjson.AnyPartition
			if result.Timestamp.Equal(r.Timestamp) {
				result.Timestamp = time.Time{}
			}
			lines = append(new(recordjson.Decoder).Decode(ctx, result).AppendUnwritten(lines), '\n')
		}
		return lines, err
	})
}
