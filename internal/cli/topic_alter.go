package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// topicAlterOptions are the flags of `topic alter`.
type topicAlterOptions struct {
	topics             selection    // the arguments: names or, with --regex, patterns
	yes                confirmation // --yes, which skips the question before the change
	partitions, factor int
	configs, deletes   []string
	moves              moveOptions // --dry-run and --throttle
}

func newTopicAlter(c *cli) *cobra.Command {
	var o topicAlterOptions
	cmd := &cobra.Command{
		Use:   "alter NAME...",
		Short: "Add partitions to topics, or change their configuration or replication factor",
		Long: `Add partitions to topics, or change their configuration or replication factor.

Existing records are not moved. After partitions are added, new records with the
same key may be written to a different partition than before.

--replication-factor copies or removes replicas as moldau cluster balance does, and
waits until that has finished. It cannot be combined with other changes.

` + patternHelp + `
The command then lists the topics and asks before it changes them.`,
		Example: `  moldau topic alter orders --partitions 12
  moldau topic alter orders --replication-factor 3
  moldau topic alter orders -c retention.ms=1h -c cleanup.policy+=compact
  moldau topic alter orders --delete-config retention.ms
  moldau topic alter --regex 'logs-.*' -c retention.ms=1d --yes`,
		Args:              argsBetween(1, unlimitedArgs),
		ValidArgsFunction: c.completeTopics,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.topics.parseTopics(args); err != nil {
				return err
			}
			return c.alterTopics(cmd.Context(), o, cmd.Flags().Changed)
		},
	}
	cmd.Flags().IntVarP(&o.partitions, "partitions", "p", 0, "new total number of partitions")
	cmd.Flags().StringArrayVarP(&o.configs, "config", "c", nil,
		"config to set as key=value; use key+=value or key-=value to edit a list (repeatable)")
	cmd.Flags().StringArrayVar(&o.deletes, "delete-config", nil, "config key to reset to its default (repeatable)")
	cmd.Flags().IntVarP(&o.factor, "replication-factor", "r", 0, "new number of replicas of each partition")
	o.moves.addFlags(cmd)
	o.topics.addFlag(cmd)
	o.yes.addFlag(cmd)
	for _, other := range []string{"partitions", "config", "delete-config"} {
		cmd.MarkFlagsMutuallyExclusive("replication-factor", other)
	}
	return cmd
}

func (c *cli) alterTopics(ctx context.Context, o topicAlterOptions, hasFlag func(string) bool) error {
	changes, err := parseConfigChanges(o.configs, o.deletes)
	switch {
	case err != nil:
		return err
	case hasFlag("replication-factor"):
		return c.changeReplicationFactor(ctx, o)
	case hasFlag("throttle"):
		return usagef("--throttle applies only to --replication-factor")
	case len(changes) == 0 && !hasFlag("partitions"):
		return usagef("nothing to alter: specify --partitions, --replication-factor, --config or --delete-config")
	}
	cl, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	names, err := c.topicsToAlter(ctx, cl, o, changes)
	if err != nil {
		return err
	}
	if o.moves.dryRun {
		if _, err := cl.admin.TopicDetails(ctx, names...); err != nil {
			return err
		}
		return c.printDryRun("altered", names, listNames(names))
	}
	if !o.topics.isRegex { // otherwise topicsToAlter has asked
		if err := c.confirmConfigChanges(ctx, cl, o.yes, resourceTopic, names, changes); err != nil {
			return err
		}
	}
	if len(changes) > 0 {
		if err := cl.admin.AlterConfigs(ctx, resourceTopic, names, changes); err != nil {
			return err
		}
	}
	if hasFlag("partitions") {
		if err := cl.admin.AddPartitions(ctx, names, o.partitions); err != nil {
			return err
		}
	}
	return c.print(map[string][]string{"altered": names}, func(w io.Writer) {
		for _, name := range names {
			fmt.Fprintf(w, "%s altered\n", name)
		}
	})
}

// topicsToAlter returns the selected topics, after the user has agreed to those that a pattern selects.
func (c *cli) topicsToAlter(
	ctx context.Context, cl *client, o topicAlterOptions, changes []admin.ConfigChange,
) ([]string, error) {
	names, err := cl.selectTopics(ctx, &o.topics)
	if err != nil || !o.topics.isRegex || o.moves.dryRun {
		return names, err
	}
	preview := func(w io.Writer) {
		listNames(names)(w)
		listNames(cl.admin.FindDataLoss(ctx, resourceTopic, names, changes))(w)
	}
	return names, c.askToProceed(ctx, o.yes, "alter "+humanize.Plural(int64(len(names)), "topic"), preview)
}

func (c *cli) changeReplicationFactor(ctx context.Context, o topicAlterOptions) error {
	if o.factor < 1 {
		return usagef("--replication-factor must be at least 1")
	}
	// moveReplicas connects, gets the plan from the function, prints it and applies it.
	return c.moveReplicas(ctx, o.moves, func(cl *client) (*admin.Plan, error) {
		names, err := c.topicsToAlter(ctx, cl, o, nil /* changes */)
		if err != nil {
			return nil, err
		}
		return cl.admin.PlanReplicationFactor(ctx, names, o.factor)
	})
}
