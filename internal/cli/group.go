package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/kit/humanize"
)

func newConsumerGroup(c *cli) *cobra.Command {
	return newParentCommand("group", "Manage consumer groups and share groups, and their offsets", `  moldau group list
  moldau group describe billing
  moldau group seek billing --to @-1h --topic orders --dry-run`,
		// watchable adds --watch and --interval, which repeat a command.
		c.watchable(newGroupList(c)), c.watchable(newGroupDescribe(c)), c.watchable(newGroupJournal(c)),
		newGroupOffsets(c), newGroupSeek(c), newGroupDelete(c))
}

func newGroupList(c *cli) *cobra.Command {
	var states, types []string
	var selected selection // the arguments: names or, with --regex, patterns
	cmd := &cobra.Command{
		Use:   "list [NAME...]",
		Short: "List consumer groups and share groups with their lag",
		Long: `List all groups, or those of the named ones that exist.

LAG is the number of records that are waiting in the partitions for which the group has committed
offsets. It is a dash if the group has none, or if a broker has not reported them.

With --regex, each argument is a regular expression (RE2) that must match a whole name.`,
		Example: `  moldau group list
  moldau group list --regex 'billing-.*' --watch
  moldau group list --type consumer
  moldau group list --state Empty -o json`,
		ValidArgsFunction: c.completeGroups,
		PreRunE:           func(_ *cobra.Command, args []string) error { return selected.parse(args) },
		RunE: c.withClient(func(ctx context.Context, cl *client, _ []string) error {
			groups, listErr := cl.admin.ListGroups(ctx, states, types)
			if !admin.IsUsableList(listErr) {
				// Translate rewords a Kafka or network error for the user.
				return admin.Translate(listErr)
			}
			groups = slices.DeleteFunc(groups, func(g admin.GroupSummary) bool { return !selected.matches(g.Name) })
			// MeasureGroups adds each group's lag.
			measured := cl.admin.MeasureGroups(ctx, groups)
			return errors.Join(c.print(measured, func(w io.Writer) { writeGroupList(w, measured) }), listErr)
		}),
	}
	cmd.Flags().Var(newEnumListFlag(&states, "Empty", "Stable", "PreparingRebalance",
		"CompletingRebalance", "Assigning", "Reconciling", "Dead"), "state",
		"filter by state: Empty, Stable, PreparingRebalance, CompletingRebalance (classic groups), "+
			"Assigning, Reconciling (consumer groups), Dead")
	cmd.Flags().Var(newEnumListFlag(&types, "classic", "consumer", "share", "streams"), "type",
		"filter by group type: classic, consumer, share, streams")
	selected.addFlag(cmd)
	return cmd
}

func writeGroupList(w io.Writer, groups []admin.MeasuredGroup) {
	if len(groups) == 0 {
		fmt.Fprintln(w, "no groups")
		return
	}
	var rows [][]string
	for _, g := range groups {
		// Records that were deleted before the group read them are no lag, but are noted beside it.
		lag := formatOptional(g.LagRecords) + formatDeletedUnread(g.DeletedUnread)
		rows = append(rows, []string{
			g.Name, g.State, orDash(g.Type), orDash(g.ProtocolType), strconv.Itoa(int(g.Coordinator)), lag,
		})
	}
	writeTable(w, []string{"GROUP", "STATE", "TYPE", "PROTOCOL", "COORDINATOR", "LAG"}, rows)
}

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// groupDeleteOptions are the flags of `group delete`.
type groupDeleteOptions struct {
	groups           selection    // the arguments: names or, with --regex, patterns
	yes              confirmation // --yes, which skips the question before the deletion
	topics           []string
	dryRun, ifExists bool
}

func newGroupDelete(c *cli) *cobra.Command {
	var o groupDeleteOptions
	cmd := &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete empty groups, or their committed offsets for specific topics",
		Long: `Delete groups without members, or their committed offsets for specific topics.

With --regex, each argument is a regular expression (RE2) that must match a whole name.
The command then lists the groups and asks before it deletes anything. A pattern leaves
out queues, because their records may be unfinished; use moldau queue delete for those.`,
		Example: `  moldau group delete billing
  moldau group delete billing --topic orders
  moldau group delete --regex 'console-consumer-.*' --yes`,
		Args:              argsBetween(1, unlimitedArgs),
		ValidArgsFunction: c.completeGroups,
		PreRunE:           func(_ *cobra.Command, args []string) error { return o.groups.parse(args) },
		RunE: c.withClient(func(ctx context.Context, cl *client, _ []string) error {
			return c.runGroupDelete(ctx, cl, o)
		}),
	}
	cmd.Flags().StringSliceVar(&o.topics, "topic", nil,
		"delete only the committed offsets for these topics and keep the group")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "list the groups and delete nothing")
	cmd.Flags().BoolVar(&o.ifExists, "if-exists", false, "do not fail if a group does not exist, or none matches")
	o.groups.addFlag(cmd)
	o.yes.addFlag(cmd)
	return cmd
}

func (c *cli) runGroupDelete(ctx context.Context, cl *client, o groupDeleteOptions) error {
	names := o.groups.args
	if o.groups.isRegex || o.ifExists || o.dryRun {
		var err error
		if names, err = c.deletableGroups(ctx, cl, &o.groups); err != nil {
			return err
		}
	}
	switch {
	case len(names) == 0 && !o.ifExists:
		return o.groups.noMatch("group")
	// With --topic, these are the groups whose offsets would be deleted.
	case o.dryRun && !o.ifExists:
		return errors.Join(c.printDryRun("deleted", names, listNames(names)), o.groups.checkNamesExist("group", names))
	case o.dryRun:
		return c.printDryRun("deleted", names, listNames(names))
	case len(names) == 0:
		return c.print(names, func(io.Writer) {})
	case o.groups.isRegex:
		action := "delete the committed offsets of " + humanize.Plural(int64(len(names)), "group")
		if err := c.askToProceed(ctx, o.yes, action, listNames(names)); err != nil {
			return err
		}
	}
	if len(o.topics) > 0 {
		return c.deleteOffsets(ctx, cl, names, o.topics)
	}
	return c.deleteGroups(ctx, cl, names)
}

// deletableGroups returns the existing groups that s selects. A queue consists of a share group and
// a group for redriving its dead letters. If a pattern matches either, it is reported and left out.
func (c *cli) deletableGroups(ctx context.Context, cl *client, s *selection) ([]string, error) {
	if !s.isRegex {
		return existingGroups(ctx, cl, s.args)
	}
	groups, err := cl.admin.ListGroups(ctx, nil /* states */, nil /* types */)
	if err != nil {
		return nil, admin.Translate(err)
	}
	names := []string{}
	for _, g := range groups {
		switch {
		case !s.matches(g.Name):
		case queue.OwnsGroup(g):
			fmt.Fprintf(c.stderr, "left out %s, which belongs to a queue; see %s\n",
				printable(g.Name), c.addFlagsToSuggestions("moldau queue delete"))
		default:
			names = append(names, g.Name)
		}
	}
	slices.Sort(names)
	return names, nil
}

// existingGroups returns those of the names that belong to a group, sorted.
func existingGroups(ctx context.Context, cl *client, names []string) ([]string, error) {
	existing := []string{}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		g, err := cl.admin.FindGroup(ctx, name)
		if err != nil {
			return nil, err
		}
		if g != nil {
			existing = append(existing, name)
		}
	}
	return existing, nil
}

func (c *cli) deleteGroups(ctx context.Context, cl *client, names []string) error {
	deleted, err := cl.admin.DeleteGroups(ctx, names)
	if deleted == nil {
		return err
	}
	printErr := c.print(deleted, func(w io.Writer) {
		for _, name := range deleted {
			fmt.Fprintln(w, printable(name), "deleted")
		}
	})
	return errors.Join(err, printErr)
}

// deleteOffsets deletes the groups' committed offsets for the given topics.
func (c *cli) deleteOffsets(ctx context.Context, cl *client, groups, topics []string) error {
	var errs []error
	deleted := []admin.GroupOffset{}
	for _, name := range groups {
		offsets, err := cl.admin.DeleteOffsets(ctx, name, topics)
		deleted = append(deleted, offsets...)
		errs = append(errs, err)
	}
	err := c.print(deleted, func(w io.Writer) {
		for _, o := range deleted {
			fmt.Fprintf(w, "%s: deleted offset %d of %s-%d\n", printable(o.Group), o.Offset, o.Topic, o.Partition)
		}
	})
	return errors.Join(append(errs, err)...)
}

// completeGroups provides shell completion for group names.
func (c *cli) completeGroups(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
	cl, err := c.connect(cmd.Context())
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	defer cl.Close()
	listed, err := cl.kadm.ListGroups(cmd.Context())
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return listed.Groups(), cobra.ShellCompDirectiveNoFileComp
}
