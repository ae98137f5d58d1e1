package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// topicDeleteOptions are the flags of `topic delete`.
type topicDeleteOptions struct {
	admin.DeleteTopicOptions
	topics selection    // the arguments: names or, with --regex, patterns
	yes    confirmation // --yes, which skips the question before the deletion
	dryRun bool
}

func newTopicDelete(c *cli) *cobra.Command {
	var o topicDeleteOptions
	cmd := &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete topics and their records",
		Long: `Delete topics and their records. On a terminal, the command lists them and asks first.

` + patternHelp + `
Without a terminal, a pattern needs --yes.`,
		Example: `  moldau topic delete orders
  moldau topic delete orders payments --if-exists
  moldau topic delete --regex 'test-.*' --dry-run
  moldau topic delete --regex 'test-.*' --yes`,
		Args:              argsBetween(1, unlimitedArgs),
		ValidArgsFunction: c.completeTopics,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.topics.parseTopics(args); err != nil {
				return err
			}
			if err := o.Check(args); err != nil { // before a question or a dry run
				return err
			}
			return c.runTopicDelete(cmd.Context(), o)
		},
	}
	cmd.Flags().BoolVar(&o.IfExists, "if-exists", false, "do not fail if a topic does not exist, or none matches")
	cmd.Flags().BoolVar(&o.Internal, "internal", false,
		"allow deleting internal topics by name, which discards all group or transaction state")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "list the topics and delete nothing")
	o.topics.addFlag(cmd)
	o.yes.addFlag(cmd)
	return cmd
}

func (c *cli) runTopicDelete(ctx context.Context, o topicDeleteOptions) error {
	cl, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	if !o.topics.isRegex && !o.dryRun {
		if err := c.confirmNamedTopics(ctx, cl, o); err != nil {
			return err
		}
		return c.reportDeletions(cl.admin.DeleteTopics(ctx, o.topics.args, o.DeleteTopicOptions))
	}
	details, err := cl.kadm.ListTopicsWithInternal(ctx)
	if err != nil {
		return admin.Translate(err)
	}
	for name, d := range details {
		if !o.topics.matches(name) || (d.IsInternal && o.topics.isRegex) {
			delete(details, name)
		}
	}
	names := append([]string{}, details.Names()...) // not nil, so that the JSON has a list
	preview := func(w io.Writer) { writeTopicList(w, cl.summarizeTopics(ctx, details)) }
	switch {
	case len(names) == 0 && !o.IfExists:
		return o.topics.noMatch("topic")
	case o.dryRun && !o.IfExists:
		return errors.Join(c.printDryRun("deleted", names, preview), o.topics.checkNamesExist("topic", names))
	case o.dryRun:
		return c.printDryRun("deleted", names, preview)
	case len(names) == 0:
		return c.reportDeletions(names, nil /* err */)
	}
	if err := c.askToProceed(ctx, o.yes, deleteTopicsAction(details), preview); err != nil {
		return err
	}
	// Only the topics that were shown are deleted, even if more match by now or one was recreated.
	return c.reportDeletions(cl.admin.DeleteTopicsByID(ctx, details, admin.DeleteTopicOptions{IfExists: true}))
}

// confirmNamedTopics asks on a terminal, unless none of the topics exists.
func (c *cli) confirmNamedTopics(ctx context.Context, cl *client, o topicDeleteOptions) error {
	if !c.canAsk(o.yes) {
		return nil
	}
	details, err := cl.kadm.ListTopicsWithInternal(ctx)
	if err != nil {
		return admin.Translate(err)
	}
	maps.DeleteFunc(details, func(name string, _ kadm.TopicDetail) bool { return !o.topics.matches(name) })
	if len(details) == 0 {
		return nil
	}
	preview := func(w io.Writer) { writeTopicList(w, cl.summarizeTopics(ctx, details)) }
	return c.askToProceed(ctx, o.yes, deleteTopicsAction(details), preview)
}

func deleteTopicsAction(topics kadm.TopicDetails) string {
	return "delete " + humanize.Plural(int64(len(topics)), "topic") + " with all records"
}

// reportDeletions prints the deleted topics, unless the whole request has failed, and returns err.
func (c *cli) reportDeletions(deleted []string, err error) error {
	if deleted == nil {
		return err
	}
	printErr := c.print(map[string][]string{"deleted": deleted}, func(w io.Writer) {
		for _, name := range deleted {
			fmt.Fprintf(w, "%s deleted\n", name)
		}
	})
	return errors.Join(err, printErr)
}
