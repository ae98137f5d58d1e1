package topic

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/ownership"
	"github.com/moldau/moldau/internal/client/undelete"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
)

// topicDeleteOptions are the flags of `topic delete`.
type topicDeleteOptions struct {
	admin.DeleteTopicOptions
	topics   command.Selection    // the arguments: names or, with --regex, patterns
	yes      command.Confirmation // --yes, which skips the question before the deletion
	breaking command.Breaking
	dryRun   bool
	// permanently also removes what the brokers keep for an undelete, and deletedOnly nothing else.
	permanent, deletedOnly bool
}

func newTopicDelete(c *command.CLI) *cobra.Command {
	var o topicDeleteOptions
	cmd := &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete topics and their records",
		Long: `Delete topics and their records. On a terminal, the command lists them and asks first.

By default, 'moldau topic undelete' can restore a topic for three days, if the disks have space.

An internal topic that a streams application still uses needs --allow-breaking with the
application's name. To process its input again, use 'moldau streams reset' instead.

` + command.PatternHelp + `
Without a terminal, a pattern needs --yes.`,
		Example: `  moldau topic delete orders
  moldau topic delete orders payments --if-exists
  moldau topic delete orders --permanent
  moldau topic delete --regex 'test-.*' --dry-run
  moldau topic delete --regex 'test-.*' --yes`,
		Args:              command.ArgsBetween(1, command.UnlimitedArgs),
		ValidArgsFunction: c.CompleteTopics,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.topics.ParseTopics(args); err != nil {
				return err
			}
			return runTopicDelete(cmd.Context(), c, o)
		},
	}
	cmd.Flags().BoolVar(&o.IfExists, "if-exists", false, "do not fail if a topic does not exist, or none matches")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "list the topics and delete nothing")
	cmd.Flags().BoolVar(&o.permanent, "permanent", false,
		"erase the topics and their recently deleted records, so that they cannot be restored")
	cmd.Flags().BoolVar(&o.deletedOnly, "deleted-only", false,
		"erase only the recently deleted records of the topics, and delete no existing topic")
	o.topics.AddFlag(cmd)
	o.yes.AddFlag(cmd)
	o.breaking.AddFlag(cmd)
	return cmd
}

func runTopicDelete(ctx context.Context, c *command.CLI, o topicDeleteOptions) error {
	defer c.ShowWaiting()()
	cl, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	details, err := cl.Admin.Kadm.ListTopicsWithInternal(ctx)
	if err != nil {
		return admin.Translate(err)
	}
	maps.DeleteFunc(details, func(name string, _ kadm.TopicDetail) bool {
		return !o.topics.Matches(name) || o.deletedOnly
	})
	if err := checkDeletion(ctx, c, cl, &o, details); err != nil {
		return err
	}
	if o.permanent || o.deletedOnly {
		return deletePermanently(ctx, c, cl, o, details)
	}
	names := append([]string{}, details.Names()...) // not nil, so that the JSON has a list
	preview := func(w io.Writer) {
		previewTopics(ctx, cl, w, details)
		if listing, err := undelete.List(ctx, cl.Admin, names...); err == nil && listing.WhyNotKept() != "" {
			fmt.Fprintf(w, "warning: you may not be able to undo this, because %s\n", listing.WhyNotKept())
		}
	}
	switch {
	case !o.topics.IsRegex && !o.dryRun:
		if len(details) > 0 {
			if err := c.AskBeforeDataLoss(ctx, o.yes, deleteTopicsAction(details), preview); err != nil {
				return err
			}
		}
		deleted, err := cl.Admin.DeleteTopics(ctx, o.topics.Args, o.DeleteTopicOptions)
		return errors.Join(err, reportDeletions(ctx, c, cl, deleted, details))
	case len(names) == 0 && !o.IfExists:
		return o.topics.NoMatch("topic")
	case o.dryRun && !o.IfExists:
		return errors.Join(c.PrintDryRun("deleted", names, preview), o.topics.CheckNamesExist("topic", names))
	case o.dryRun:
		return c.PrintDryRun("deleted", names, preview)
	case len(names) == 0:
		return reportDeletions(ctx, c, cl, names, details)
	}
	if err := c.AskToProceed(ctx, o.yes, deleteTopicsAction(details), preview); err != nil {
		return err
	}
	// Only the topics that were shown are deleted, even if more match by now or one was recreated.
	deleted, err := cl.Admin.DeleteTopicsByID(ctx, details, admin.DeleteTopicOptions{IfExists: true})
	return errors.Join(err, reportDeletions(ctx, c, cl, deleted, details))
}

// checkDeletion removes from topics what a pattern leaves out. It then returns the refusal that the
// deletion would meet, so that this precedes a question or a dry run.
func checkDeletion(
	ctx context.Context, c *command.CLI, cl *command.Client, o *topicDeleteOptions, topics kadm.TopicDetails,
) error {
	names := topics.Names()
	var owners ownership.Owners
	if o.topics.IsRegex {
		names, owners = c.LeaveOutOwned(ctx, cl, names, command.ToChange)
		o.topics.HasLeftOut = len(names) < len(topics)
		maps.DeleteFunc(topics, func(name string, _ kadm.TopicDetail) bool { return !slices.Contains(names, name) })
	} else {
		owners = ownership.Find(ctx, cl.Admin, ownership.Query{Topics: names, ForChange: true, WithQueues: true})
	}
	if err := cl.Admin.CheckUnprotected(ctx, names...); err != nil {
		return err
	}
	if err := cl.Admin.CheckInternalTopics(ctx, names); err != nil {
		return err
	}
	if o.dryRun {
		if err := cl.Admin.CheckMayDeleteTopics(ctx, names); err != nil {
			return err
		}
	}
	conflicts := append(owners.DeletionConflicts(names), ownership.FindUseConflicts(ctx, cl.Admin, names)...)
	return c.CheckConflicts(conflicts, o.breaking)
}

func previewTopics(ctx context.Context, cl *command.Client, w io.Writer, topics kadm.TopicDetails) {
	listed, _ := summarizeTopics(ctx, cl, topics)
	writeTopicList(w, listed)
}

func deleteTopicsAction(topics kadm.TopicDetails) string {
	return "delete " + humanize.Plural(int64(len(topics)), "topic") + " with all records"
}

// deleteResult is the output of `topic delete`.
type deleteResult struct {
	Deleted []string             `json:"deleted"`
	Kept    []*undelete.Deletion `json:"kept,omitempty"`
	Purged  []string             `json:"purged,omitempty"` // the names whose kept records were removed
}

// reportDeletions prints the deleted topics and what is kept of them. deleted is nil if the whole
// request has failed.
func reportDeletions(
	ctx context.Context, c *command.CLI, cl *command.Client, deleted []string, details kadm.TopicDetails,
) error {
	if deleted == nil {
		return nil
	}
	listing := new(undelete.Listing)
	if len(deleted) > 0 {
		if found, err := undelete.List(ctx, cl.Admin, deleted...); err == nil { // it needs DESCRIBE on the cluster
			listing = found
		}
	}
	result := deleteResult{Deleted: deleted}
	var lines []string
	for _, name := range deleted {
		d := listing.DeletionOf(ident.TopicID(details[name].ID))
		if d != nil {
			result.Kept = append(result.Kept, d)
		}
		lines = append(lines, name+" deleted"+listing.DescribeUndo(d))
	}
	return c.PrintWithSuggestedCommands(result, func(w io.Writer) {
		for _, line := range lines {
			fmt.Fprintln(w, line)
		}
	})
}

// deletePermanently deletes the existing topics, and then all that is kept under the selected names.
func deletePermanently(
	ctx context.Context, c *command.CLI, cl *command.Client, o topicDeleteOptions, existing kadm.TopicDetails,
) error {
	listing, err := undelete.List(ctx, cl.Admin)
	if err != nil {
		return err
	}
	onlyKept := slices.DeleteFunc(listing.Names(), func(name string) bool {
		return !o.topics.Matches(name) || existing.Has(name)
	})
	if o.topics.IsRegex { // an application may need these records back
		onlyKept, _ = c.LeaveOutOwned(ctx, cl, onlyKept, command.ToChange)
	}
	names := append(append([]string{}, existing.Names()...), onlyKept...)
	var unknown error
	switch {
	case !o.topics.IsRegex && len(listing.Unasked) > 0: // those brokers may have any of the topics
		names = o.topics.Args
	case !o.IfExists && !o.deletedOnly && len(names) == 0:
		return o.topics.NoMatch("topic")
	case !o.IfExists && !o.deletedOnly:
		unknown = o.topics.CheckNamesExist("topic", names)
	}
	preview := func(w io.Writer) {
		if len(existing) > 0 {
			previewTopics(ctx, cl, w, existing)
		}
		writeDeletions(w, listing.Of(names...))
	}
	if o.dryRun {
		return errors.Join(c.PrintDryRun("deleted", names, preview), unknown)
	}
	ask := c.AskBeforeDataLoss
	if o.topics.IsRegex {
		ask = c.AskToProceed
	}
	if len(names) > 0 {
		if err := ask(ctx, o.yes, "delete these records permanently", preview); err != nil {
			return err
		}
	}
	return errors.Join(purgeTopics(ctx, c, cl, o.DeleteTopicOptions, existing, names), unknown)
}

func purgeTopics(
	ctx context.Context, c *command.CLI, cl *command.Client,
	o admin.DeleteTopicOptions, existing kadm.TopicDetails, names []string,
) error {
	deleted, deleteErr := cl.Admin.DeleteTopicsByID(ctx, existing, o)
	isRefused := func(name string) bool { return existing.Has(name) && !slices.Contains(deleted, name) }
	purged, purgeErr := undelete.Purge(ctx, cl.Admin, slices.DeleteFunc(slices.Clone(names), isRefused))
	printErr := c.Print(deleteResult{Deleted: deleted, Purged: purged}, func(w io.Writer) {
		for _, name := range deleted {
			fmt.Fprintf(w, "%s deleted\n", name)
		}
		for _, name := range purged {
			fmt.Fprintf(w, "erased the recently deleted records of %s\n", name)
		}
		if len(names) == 0 {
			fmt.Fprintln(w, "these topics have no recently deleted records")
		}
	})
	return errors.Join(deleteErr, purgeErr, printErr)
}
