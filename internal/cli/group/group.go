// Package group has the commands for the state of applications: group, txn and streams.
package group

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/ownership"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/connectorname"
)

// New returns the command `moldau group`.
func New(c *command.CLI) *cobra.Command {
	return command.NewParent("group", "Manage consumer groups and share groups, and their offsets", `  moldau group list
  moldau group describe billing
  moldau group seek billing --to @-1h --topic orders --dry-run`,
		c.Watchable(newGroupList(c)), c.Watchable(newGroupDescribe(c)), c.Watchable(newGroupJournal(c)),
		newGroupOffsets(c), newGroupSeek(c), newGroupDelete(c))
}

func newGroupList(c *command.CLI) *cobra.Command {
	var states, types []string
	var selected command.Selection // the arguments: names or, with --regex, patterns
	cmd := &cobra.Command{
		Use:   "list [NAME...]",
		Short: "List consumer groups and share groups with their lag",
		Long: `List all groups, or those of the named ones that exist.
The groups in which connectors only coordinate their processes need a name or a pattern.

LAG is the number of records that are waiting. It is unknown, or at least a number, if the group has
no offset in a partition with records, or if a broker has not reported them.

With --regex, each argument is a regular expression (RE2) that must match a whole name.`,
		Example: `  moldau group list
  moldau group list --regex 'billing-.*' --watch
  moldau group list --type consumer
  moldau group list --state Empty -o json`,
		ValidArgsFunction: c.CompleteGroups,
		PreRunE:           func(_ *cobra.Command, args []string) error { return selected.Parse(args) },
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, _ []string) error {
			groups, listErr := cl.Admin.ListGroups(ctx, states, types)
			if !admin.IsUsableList(listErr) {
				return admin.Translate(listErr)
			}
			groups = slices.DeleteFunc(groups, func(g admin.GroupSummary) bool {
				isHidden := len(selected.Args) == 0 && connectorname.IsBookkeepingGroup(g.Name)
				return isHidden || !selected.Matches(g.Name)
			})
			measured := cl.Admin.MeasureGroups(ctx, groups)
			return errors.Join(c.Print(measured, func(w io.Writer) { writeGroupList(w, measured) }), listErr)
		}),
	}
	cmd.Flags().Var(command.NewEnumListFlag(&states, "Empty", "Stable", "PreparingRebalance",
		"CompletingRebalance", "Assigning", "Reconciling", "Dead"), "state",
		"filter by state: Empty, Stable, PreparingRebalance, CompletingRebalance (classic groups), "+
			"Assigning, Reconciling (consumer groups), Dead")
	cmd.Flags().Var(command.NewEnumListFlag(&types, "classic", "consumer", "share", "streams"), "type",
		"filter by group type: classic, consumer, share, streams")
	selected.AddFlag(cmd)
	return cmd
}

func writeGroupList(w io.Writer, groups []admin.MeasuredGroup) {
	if len(groups) == 0 {
		fmt.Fprintln(w, "no groups")
		return
	}
	var rows [][]string
	for _, g := range groups {
		lag := g.Count() + g.Remarks()
		if g.KnownRecords == nil && !g.IsUnknown() {
			lag = "-"
		}
		rows = append(rows, []string{
			g.Name, g.State, command.OrDash(g.Type), command.OrDash(g.ProtocolType), strconv.Itoa(int(g.Coordinator)),
			lag,
		})
	}
	command.WriteTable(w, []string{"GROUP", "STATE", "TYPE", "PROTOCOL", "COORDINATOR", "LAG"}, rows)
}

// groupDeleteOptions are the flags of `group delete`.
type groupDeleteOptions struct {
	groups           command.Selection    // the arguments: names or, with --regex, patterns
	yes              command.Confirmation // --yes, which skips the question before the deletion
	breaking         command.Breaking
	topics           []string
	dryRun, ifExists bool
}

func newGroupDelete(c *command.CLI) *cobra.Command {
	var o groupDeleteOptions
	cmd := &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete empty groups, or their committed offsets for specific topics",
		Long: `Delete groups without members, or their committed offsets for specific topics.
A queue with unfinished records or dead letters is not deleted. With --topic, a queue
forgets which records of that topic are finished, and may deliver them again.
The group of a pipe needs --allow-breaking, because the pipe would write everything again.

With --regex, each argument is a regular expression (RE2) that must match a whole name.
The command then lists the groups and asks before it deletes anything. A pattern leaves
out the groups of streams applications, queues and connectors, and says so.`,
		Example: `  moldau group delete billing
  moldau group delete billing --topic orders
  moldau group delete --regex 'console-consumer-.*' --yes`,
		Args:              command.ArgsBetween(1, command.UnlimitedArgs),
		ValidArgsFunction: c.CompleteGroups,
		PreRunE:           func(_ *cobra.Command, args []string) error { return o.groups.Parse(args) },
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, _ []string) error {
			return runGroupDelete(ctx, c, cl, o)
		}),
	}
	cmd.Flags().StringSliceVar(&o.topics, "topic", nil,
		"delete only the committed offsets for these topics and keep the group")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "list the groups and delete nothing")
	cmd.Flags().BoolVar(&o.ifExists, "if-exists", false, "do not fail if a group does not exist, or none matches")
	o.groups.AddFlag(cmd)
	o.yes.AddFlag(cmd)
	o.breaking.AddFlag(cmd)
	return cmd
}

func runGroupDelete(ctx context.Context, c *command.CLI, cl *command.Client, o groupDeleteOptions) error {
	names := o.groups.Args
	var existing []admin.GroupSummary
	if o.groups.IsRegex || o.ifExists || o.dryRun {
		var err error
		if existing, err = deletableGroups(ctx, c, cl, &o.groups); err != nil {
			return err
		}
		names = []string{}
		for _, g := range existing {
			names = append(names, g.Name)
		}
	}
	if !o.groups.IsRegex { // a pattern selects only the user's groups
		if err := checkNamedGroups(ctx, c, cl, o, names); err != nil {
			return err
		}
	}
	switch {
	case len(names) == 0 && !o.ifExists:
		return o.groups.NoMatch("group")
	case o.dryRun: // with --topic, these are the groups whose offsets would be deleted
		if err := checkGroupDeletion(ctx, cl, o, existing); err != nil {
			return err
		}
		return c.PrintDryRun("deleted", names, command.ListNames(names))
	case len(names) == 0:
		return c.Print(map[string][]string{"deleted": names}, func(io.Writer) {})
	case o.groups.IsRegex:
		if err := c.AskToProceed(ctx, o.yes, deleteGroupsAction(names), command.ListNames(names)); err != nil {
			return err
		}
	}
	if len(o.topics) > 0 {
		return deleteOffsets(ctx, c, cl, names, o.topics)
	}
	return deleteGroups(ctx, c, cl, names)
}

func deleteGroupsAction(names []string) string {
	return "delete the committed offsets of " + humanize.Plural(int64(len(names)), "group")
}

// checkNamedGroups refuses a queue that has unfinished records, and warns of a streams application.
func checkNamedGroups(
	ctx context.Context, c *command.CLI, cl *command.Client, o groupDeleteOptions, names []string,
) error {
	if len(o.topics) == 0 {
		if err := queue.CheckGroupDeletion(ctx, cl.Admin, names...); err != nil {
			return err
		}
	}
	conflicts := ownership.FindGroupConflicts(ctx, cl.Admin, names, o.topics)
	if err := c.CheckConflicts(conflicts, o.breaking); err != nil || len(conflicts) == 0 || o.dryRun {
		return err
	}
	return c.AskBeforeDataLoss(ctx, o.yes, deleteGroupsAction(names), command.NoPreview)
}

// checkGroupDeletion returns the errors that the deletion would meet.
func checkGroupDeletion(
	ctx context.Context, cl *command.Client, o groupDeleteOptions, existing []admin.GroupSummary,
) error {
	var names []string
	var errs []error
	for _, g := range existing {
		names = append(names, g.Name)
		if len(o.topics) > 0 {
			errs = append(errs, cl.Admin.CheckDeleteOffsets(ctx, g.Name, o.topics))
		}
	}
	if len(o.topics) == 0 {
		errs = append(errs, cl.Admin.CheckDeleteGroups(ctx, existing))
	}
	if !o.ifExists {
		errs = append(errs, o.groups.CheckNamesExist("group", names))
	}
	return errors.Join(errs...)
}

// deletableGroups returns the existing groups that s selects, sorted by name. If a pattern matches a group
// that is not the user's, it is reported and left out.
func deletableGroups(
	ctx context.Context, c *command.CLI, cl *command.Client, s *command.Selection,
) ([]admin.GroupSummary, error) {
	if !s.IsRegex {
		return existingGroups(ctx, cl, s.Args)
	}
	groups, err := cl.Admin.ListGroups(ctx, nil /* states */, nil /* types */)
	if err != nil {
		return nil, admin.Translate(err)
	}
	groups = slices.DeleteFunc(groups, func(g admin.GroupSummary) bool { return !s.Matches(g.Name) })
	owners := ownership.Find(ctx, cl.Admin, ownership.Query{Groups: groups, ForChange: true})
	c.WarnOfUnknownOwners(owners)
	var deletable []admin.GroupSummary
	for _, g := range groups {
		owner := owners.Groups[g.Name]
		if owner.Kind == ownership.User {
			deletable = append(deletable, g)
			continue
		}
		s.HasLeftOut = true
		verb := "belongs"
		if owner.IsDoubtful {
			verb = "may belong"
		}
		fmt.Fprintf(c.Stderr, "left out %s, which %s to %s\n", command.Printable(g.Name), verb,
			command.Printable(owner.String()))
	}
	return deletable, nil
}

// existingGroups returns those of the named groups that exist, sorted.
func existingGroups(ctx context.Context, cl *command.Client, names []string) ([]admin.GroupSummary, error) {
	var existing []admin.GroupSummary
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		g, err := cl.Admin.FindGroup(ctx, name)
		if err != nil {
			return nil, err
		}
		if g != nil {
			existing = append(existing, admin.GroupSummary{Name: name, State: g.State, Type: g.Type})
		}
	}
	return existing, nil
}

func deleteGroups(ctx context.Context, c *command.CLI, cl *command.Client, names []string) error {
	deleted, err := queue.DeleteGroups(ctx, cl.Admin, names)
	if deleted == nil {
		return err
	}
	printErr := c.Print(map[string][]string{"deleted": deleted}, func(w io.Writer) {
		for _, name := range deleted {
			fmt.Fprintln(w, command.Printable(name), "deleted")
		}
	})
	return errors.Join(err, printErr)
}

// deleteOffsets deletes the groups' committed offsets for the given topics.
func deleteOffsets(ctx context.Context, c *command.CLI, cl *command.Client, groups, topics []string) error {
	var errs []error
	deleted := []admin.GroupOffset{}
	for _, name := range groups {
		offsets, err := cl.Admin.DeleteOffsets(ctx, name, topics)
		deleted = append(deleted, offsets...)
		errs = append(errs, err)
	}
	err := c.Print(deleted, func(w io.Writer) {
		for _, o := range deleted {
			fmt.Fprintf(w, "%s: deleted offset %d of %s-%d\n", command.Printable(o.Group), o.Offset, o.Topic,
				o.Partition)
		}
	})
	return errors.Join(append(errs, err)...)
}
