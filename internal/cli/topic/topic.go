// Package topic has the commands of `moldau topic`.
package topic

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// New returns the command `moldau topic`.
func New(c *command.CLI) *cobra.Command {
	return command.NewParent("topic", "Create, list, describe, count, alter, move, trim, delete and undelete topics",
		`  moldau topic create orders -p 6 -c retention.ms=86400000
  moldau topic list
  moldau topic describe orders`,
		newTopicCreate(c), c.Watchable(newTopicList(c)), c.Watchable(newTopicDescribe(c)), newTopicAlter(c),
		newTopicCount(c), newTopicMove(c), newTopicTrimPrefix(c), newTopicDelete(c), newTopicUndelete(c))
}

func newTopicCreate(c *command.CLI) *cobra.Command {
	var o admin.CreateTopicOptions
	var configs []string
	cmd := &cobra.Command{
		Use:   "create NAME...",
		Short: "Create topics",
		Example: `  moldau topic create orders
  moldau topic create payments refunds -p 6 -c retention.ms=86400000 -c compression.type=zstd
  moldau topic create orders --if-not-exists`,
		Args: command.ArgsBetween(1, command.UnlimitedArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			var err error
			if o.Configs, err = command.ParseTopicConfigs(configs); err != nil {
				return err
			}
			if err := admin.CheckTopicNames(args); err != nil {
				return err
			}
			return createTopics(cmd.Context(), c, args, o)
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

func createTopics(ctx context.Context, c *command.CLI, names []string, o admin.CreateTopicOptions) error {
	defer c.ShowWaiting()()
	cl, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	created, err := cl.Admin.CreateTopics(ctx, names, o)
	if created == nil {
		return err
	}
	printErr := c.Print(created, func(w io.Writer) {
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
