package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

func newTopic(c *cli) *cobra.Command {
	return newParentCommand("topic", "Create, list, describe, alter, move, trim and delete topics", `  moldau topic create orders -p 6 -c retention.ms=86400000
  moldau topic list
  moldau topic describe orders`,
		// watchable adds --watch and --interval, which repeat a command.
		newTopicCreate(c), c.watchable(newTopicList(c)), c.watchable(newTopicDescribe(c)), newTopicAlter(c),
		newTopicMove(c), newTopicTrimPrefix(c), newTopicDelete(c))
}

func newTopicCreate(c *cli) *cobra.Command {
	var o admin.CreateTopicOptions
	var configs []string
	cmd := &cobra.Command{
		Use:   "create NAME...",
		Short: "Create topics",
		Example: `  moldau topic create orders
  moldau topic create payments refunds -p 6 -c retention.ms=86400000 -c compression.type=zstd
  moldau topic create orders --if-not-exists`,
		Args: argsBetween(1, unlimitedArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			var err error
			if o.Configs, err = parseTopicConfigs(configs); err != nil {
				return err
			}
			if err := admin.CheckTopicNames(args); err != nil {
				return err
			}
			return c.createTopics(cmd.Context(), args, o)
		},
	}
	cmd.Flags().Int32VarP(&o.Partitions, "partitions", "p", admin.BrokerDefault,
		"number of partitions; -1 uses the broker's num.partitions")
	cmd.Flags().Int16VarP(&o.Replication, "replication-factor", "r", admin.BrokerDefault,
		"number of replicas per partition; -1 uses the broker's default.replication.factor")
	cmd.Flags().StringArrayVarP(&configs, "config", "c", nil, "topic config as key=value (repeatable)")
	cmd.Flags().BoolVar(&o.IfNotExists, "if-not-exists", false, "do not fail if the topic already exists")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "let the controller check the request, and create nothing")
	return cmd
}

// parseTopicConfigs parses the --config values for a new topic.
func parseTopicConfigs(configs []string) (map[string]*string, error) {
	settings := make(map[string]*string, len(configs))
	for _, kv := range configs {
		// parseConfigChange also accepts key+=value and key-=value, which make no sense for a new
		// topic.
		change, err := parseConfigChange(kv)
		if change.Key == "" || change.Op != admin.ConfigSet {
			return nil, usagef("--config %q is not of the form key=value", kv)
		}
		if err != nil {
			return nil, err
		}
		settings[change.Key] = &change.Value
	}
	return settings, nil
}

func (c *cli) createTopics(ctx context.Context, names []string, o admin.CreateTopicOptions) error {
	cl, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	created, err := cl.admin.CreateTopics(ctx, names, o)
	if created == nil {
		return err
	}
	printErr := c.print(created, func(w io.Writer) {
		for _, t := range created {
			verb := "created"
			switch {
			case t.Existed:
				verb = "already exists"
			case o.DryRun:
				verb = "would be created"
			}
			fmt.Fprintf(w, "%s %s: %s, replication factor %d\n",
				t.Name, verb, humanize.Plural(int64(t.Partitions), "partition"), t.Replication)
		}
	})
	return errors.Join(err, printErr)
}

// completeTopics provides shell completion for topic names, with a one-second timeout.
func (c *cli) completeTopics(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	ctx, cancel := context.WithTimeout(cmd.Context(), time.Second)
	defer cancel()
	cl, err := c.connect(ctx)
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	defer cl.Close()
	details, err := cl.kadm.ListTopics(ctx)
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	return details.Names(), cobra.ShellCompDirectiveNoFileComp
}
