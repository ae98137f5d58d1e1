package topic

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// topicDeleteOptions are the flags of `topic delete`.
type topicDeleteOptions struct {
	admin.DeleteTopicOptions
	topics command.Selection    // the arguments: names or, with --regex, patterns
	yes    command.Confirmation // --yes, which skips the question before the deletion
	dryRun bool
}

func newTopicDelete(c *command.CLI) *cobra.Command {
	var o topicDeleteOptions
	cmd := &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete topics and their records",
		Long: `Delete topics and their records. On a terminal, the command lists them and asks first.

` + command.PatternHelp + `
Without a terminal, a pattern needs --yes.`,
		Example: `  moldau topic delete orders
  moldau topic delete orders payments --if-exists
  moldau topic delete --regex 'test-.*' --dry-run
  moldau topic delete --regex 'test-.*' --yes`,
		Args:              command.ArgsBetween(1, command.UnlimitedArgs),
		ValidArgsFunction: c.CompleteTopics,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.topics.ParseTopics(args); err != nil {
				return err
			}
			if err := o.Check(args); err != nil { // before a question or a dry run
				return err
			}
			return runTopicDelete(cmd.Context(), c, o)
		},
	}
	cmd.Flags().BoolVar(&o.IfExists, "if-exists", false, "do not fail if a topic does not exist, or none matches")
	cmd.Flags().BoolVar(&o.Internal, "internal", false,
		"allow deleting internal topics by name, which discards all group or transaction state")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "list the topics and delete nothing")
	o.topics.AddFlag(cmd)
	o.yes.AddFlag(cmd)
	return cmd
}

func runTopicDelete(ctx context.Context, c *command.CLI, o topicDeleteOptions) error {
	cl, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	if !o.topics.IsRegex && !o.dryRun {
		if err := confirmNamedTopics(ctx, c, cl, o); err != nil {
			return err
		}
		deleted, err := cl.Admin.DeleteTopics(ctx, o.topics.Args, o.DeleteTopicOptions)
		return reportDeletions(c, deleted, err)
	}
	details, err := cl.Admin.Kadm.ListTopicsWithInternal(ctx)
	if err != nil {
		return admin.Translate(err)
	}
	for name, d := range details {
		if !o.topics.Matches(name) || (d.IsInternal && o.topics.IsRegex) {
			delete(details, name)
		}
	}
	names := append([]string{}, details.Names()...) // not nil, so that the JSON has a list
	preview := func(w io.Writer) { writeTopicList(w, summarizeTopics(ctx, cl, details)) }
	switch {
	case len(names) == 0 && !o.IfExists:
		return o.topics.NoMatch("topic")
	case o.dryRun && !o.IfExists:
		return errors.Join(c.PrintDryRun("deleted", names, preview), o.topics.CheckNamesExist("topic", names))
	case o.dryRun:
		return c.PrintDryRun("deleted", names, preview)
	case len(names) == 0:
		return reportDeletions(c, names, nil /* err */)
	}
	if err := c.AskToProceed(ctx, o.yes, deleteTopicsAction(details), preview); err != nil {
		return err
	}
	// Only the topics that were shown are deleted, even if more match by now or one was recreated.
	deleted, err := cl.Admin.DeleteTopicsByID(ctx, details, admin.DeleteTopicOptions{IfExists: true})
	return reportDeletions(c, deleted, err)
}

// confirmNamedTopics asks on a terminal, unless none of the topics exists.
func confirmNamedTopics(ctx context.Context, c *command.CLI, cl *command.Client, o topicDeleteOptions) error {
	if !c.CanAsk(o.yes) {
		return nil
	}
	details, err := cl.Admin.Kadm.ListTopicsWithInternal(ctx)
	if err != nil {
		return admin.Translate(err)
	}
	maps.DeleteFunc(details, func(name string, _ kadm.TopicDetail) bool { return !o.topics.Matches(name) })
	if len(details) == 0 {
		return nil
	}
	preview := func(w io.Writer) { writeTopicList(w, summarizeTopics(ctx, cl, details)) }
	return c.AskToProceed(ctx, o.yes, deleteTopicsAction(details), preview)
}

func deleteTopicsAction(topics kadm.TopicDetails) string {
	return "delete " + humanize.Plural(int64(len(topics)), "topic") + " with all records"
}

// reportDeletions prints the deleted topics, unless the whole request has failed, and returns err.
func reportDeletions(c *command.CLI, deleted []string, err error) error {
	if deleted == nil {
		return err
	}
	printErr := c.Print(map[string][]string{"deleted": deleted}, func(w io.Writer) {
		for _, name := range deleted {
			fmt.Fprintf(w, "%s deleted\n", name)
		}
	})
	return errors.Join(err, printErr)
}
