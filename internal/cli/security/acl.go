package security

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// NewACL returns the command `moldau acl`.
func NewACL(c *command.CLI) *cobra.Command {
	return command.NewParent("acl", "Create, list, delete and explain ACLs", `  moldau acl create --principal alice --operation read --topic orders --group billing
  moldau acl list --principal alice
  moldau acl explain --principal alice --operation write --topic orders
  moldau acl delete --principal alice --topic orders`,
		newACLCreate(c), newACLList(c), newACLDelete(c), newACLExplain(c))
}

func newACLCreate(c *command.CLI) *cobra.Command {
	var f aclFlags // the flags for principals, hosts, operations and resources
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Allow or deny operations",
		Long: `Create an ACL for each combination of the principals, hosts, operations and resources.
An operation applies to those of the resources for which it is defined. READ, WRITE,
DELETE and ALTER also allow DESCRIBE, and a denial overrides every permission.

A consumer needs READ on its topics and its group. A producer needs WRITE on its
topics and, if it uses transactions, on its transactional ID.

The principal Group:NAME stands for everybody whose OAuth token lists that group. It
can only be allowed something. The flag --group, in contrast, names a consumer group.`,
		Example: `  moldau acl create --principal alice --operation read --topic orders --group billing
  moldau acl create --principal shop --operation write --topic-prefix shop. --host 10.0.0.0/8
  moldau acl create --principal Group:analysts --operation read --topic-prefix shop.
  moldau acl create --principal '*' --deny --operation delete --topic '*'`,
		Args: command.ArgsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			// There is one ACL for each combination of the flags' values.
			acls, err := f.combinations()
			if err != nil {
				return err
			}
			defer c.ShowWaiting()()
			cl, err := c.Connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			created, err := cl.Admin.CreateACLs(cmd.Context(), acls)
			if err != nil {
				return err
			}
			warnOfIgnoredGroups(cmd.Context(), c, cl.Admin, acls)
			summary := "created " + humanize.Plural(int64(created), "ACL")
			if created < len(acls) {
				summary += fmt.Sprintf("; %d existed already", len(acls)-created)
			}
			return printACLs(c, acls, summary)
		},
	}
	f.register(cmd, "IP address or CIDR range of the clients; repeatable (default: every host)")
	f.registerPrefixes(cmd)
	cmd.Flags().BoolVar(&f.deny, "deny", false, "deny the operations instead of allowing them")
	return cmd
}

// warnOfIgnoredGroups warns if one of the ACLs is for a group, although no client has groups. It says
// nothing on Apache Kafka, which hides its policy.
func warnOfIgnoredGroups(ctx context.Context, c *command.CLI, cl *admin.Client, acls []access.ACL) {
	if !slices.ContainsFunc(acls, func(a access.ACL) bool { return a.IsForGroup() }) {
		return
	}
	if policy, err := cl.AuthorizerPolicy(ctx); err == nil && !policy.UsesGroups {
		fmt.Fprintln(c.Stderr, "warning:", admin.GroupsIgnored)
	}
}

func newACLList(c *command.CLI) *cobra.Command {
	var f aclFlags
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List ACLs",
		Long: `List all ACLs, or those that the flags select. A principal or a resource name also
selects the wildcard and prefix ACLs that apply to it.`,
		Example: `  moldau acl list
  moldau acl list --topic orders
  moldau acl list --principal alice -o json`,
		Args: command.ArgsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			selected, err := f.parse()
			if err != nil {
				return err
			}
			defer c.ShowWaiting()()
			cl, err := c.Connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			acls, err := cl.Admin.ListACLs(cmd.Context())
			if err != nil {
				return err
			}
			if selected.principals != nil {
				selected.principals = append(selected.principals, access.WildcardPrincipal)
			}
			// With Match, a name also selects the wildcard and prefix ACLs that apply to it.
			acls = slices.DeleteFunc(acls, func(a access.ACL) bool { return !selected.selects(a, access.Match) })
			return printACLs(c, acls, humanize.Plural(int64(len(acls)), "ACL"))
		},
	}
	f.register(cmd, "host or CIDR range, as the ACL states it; repeatable")
	f.registerPrefixes(cmd)
	return cmd
}

func newACLDelete(c *command.CLI) *cobra.Command {
	var f aclFlags
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "delete",
		Short: "Delete ACLs",
		Long: `Delete the ACLs that allow, or with --deny those that deny, and that have exactly the
given values. A flag that is omitted matches every value. Unlike in 'acl list', a name
does not select the wildcard and prefix ACLs that apply to it.`,
		Example: `  moldau acl delete --principal alice --operation read --topic orders
  moldau acl delete --principal alice --dry-run
  moldau acl delete --principal '*' --deny --topic '*'`,
		Args: command.ArgsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			selected, err := f.parse()
			if err != nil {
				return err
			}
			if selected.principals == nil && selected.resources == nil {
				return command.Usagef("name a principal or a resource whose ACLs should be deleted")
			}
			defer c.ShowWaiting()()
			cl, err := c.Connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			acls, err := cl.Admin.ListACLs(cmd.Context())
			if err != nil {
				return err
			}
			acls = slices.DeleteFunc(acls, func(a access.ACL) bool {
				// With Literal, a name selects only the ACLs that have exactly that name.
				return a.Permission != f.permission() || !selected.selects(a, access.Literal)
			})
			switch {
			case len(acls) == 0:
				return &admin.Error{
					Message: "no " + f.permission().String() + " ACL has these values",
					Hint:    "list the ACLs with: moldau acl list",
				}
			case dryRun:
				count := humanize.Plural(int64(len(acls)), "ACL")
				return printACLs(c, acls, "would delete "+count+"; nothing was changed")
			}
			if err := cl.Admin.DeleteACLs(cmd.Context(), acls); err != nil {
				return err
			}
			return printACLs(c, acls, "deleted "+humanize.Plural(int64(len(acls)), "ACL"))
		},
	}
	f.register(cmd, "host or CIDR range, as the ACL states it; repeatable")
	f.registerPrefixes(cmd)
	cmd.Flags().BoolVar(&f.deny, "deny", false, "delete ACLs that deny instead of those that allow")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the ACLs without deleting them")
	return cmd
}

func newACLExplain(c *command.CLI) *cobra.Command {
	var f aclFlags
	cmd := &cobra.Command{
		Use:   "explain",
		Short: "Show which ACL allows or denies an operation, or which one is missing",
		Long: `Decide operations as the brokers do, and name the ACL or the setting that decides each.
Without --operation, explain every operation of the resources. The cluster does not
know the groups in a user's OAuth token, so name them with --member-of.

The command needs DESCRIBE on the cluster, and DESCRIBE_CONFIGS to take super.users
and allow.everyone.if.no.acl.found into account.`,
		Example: `  moldau acl explain --principal alice --operation read --topic orders --group billing
  moldau acl explain --principal alice --member-of analysts --operation read --topic orders
  moldau acl explain --principal alice --host 10.1.2.3 --topic orders -o json`,
		Args: command.ArgsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			// An action is one operation of one principal on one resource.
			actions, err := f.actions()
			if err != nil {
				return err
			}
			defer c.ShowWaiting()()
			cl, err := c.Connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			explanations, err := cl.Admin.ExplainActions(cmd.Context(), actions)
			if err != nil {
				return err
			}
			// The text may suggest commands, which need flags such as --bootstrap-server too.
			return c.PrintWithSuggestedCommands(explanations, func(w io.Writer) {
				for _, e := range explanations {
					writeExplanation(w, e)
				}
			})
		},
	}
	f.register(cmd, "IP address of the client; repeatable (default: one that no ACL names)")
	cmd.Flags().StringArrayVar(&f.memberOf, "member-of", nil,
		"group that the principal's OAuth token lists; repeatable")
	return cmd
}

func writeExplanation(w io.Writer, e admin.Explanation) {
	verdict, from := "DENIED", ""
	if e.Allowed {
		verdict = "ALLOWED"
	}
	if e.Host != "" {
		from = " from " + e.Host
	}
	fmt.Fprintf(w, "%s: %s %s on %s %s%s\n  rule: %s\n",
		verdict, e.Principal, e.Operation, e.ResourceType, e.Name, from, e.Rule)
	// Missing is the narrowest ACL that would allow the action.
	if m := e.Missing; m != nil {
		resource := []any{humanize.Flag("--" + m.ResourceType), m.Name}
		if m.ResourceType == access.Cluster.String() {
			resource = []any{humanize.Flag("--cluster")}
		}
		fmt.Fprintf(w, "  missing: moldau acl create --principal %s --operation %s %s\n",
			humanize.ShellWord(m.Principal), humanize.ShellWord(strings.ToLower(m.Operation)),
			humanize.ShellWords(resource))
	}
	for _, note := range e.Notes {
		fmt.Fprintln(w, "  note:", note)
	}
}

// printACLs prints a table of ACLs and a summary.
func printACLs(c *command.CLI, acls []access.ACL, summary string) error {
	described := []admin.ACL{}
	var rows [][]string
	for _, acl := range acls {
		a := admin.DescribeACL(acl)
		described = append(described, a)
		rows = append(rows, []string{a.Permission, a.Principal, a.Operation, a.ResourceType, a.Pattern, a.Name, a.Host})
	}
	return c.Print(described, func(w io.Writer) {
		if len(rows) > 0 {
			command.WriteTable(w, []string{"PERMISSION", "PRINCIPAL", "OPERATION", "TYPE", "PATTERN", "NAME", "HOST"},
				rows)
		}
		fmt.Fprintln(w, summary)
	})
}
