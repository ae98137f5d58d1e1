package cluster

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/ownership"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// parseResource parses the arguments TYPE [NAME].
func parseResource(args []string) (kmsg.ConfigResourceType, string, error) {
	kind, ok := command.ResourceTypes[args[0]]
	if !ok {
		return 0, "", command.Usagef("unknown resource type %q; must be one of %s",
			args[0], strings.Join(command.ResourceTypeNames(), ", "))
	}
	if len(args) > 1 && args[1] == "" { // as from an unset variable; it would select all brokers
		return 0, "", command.Usagef("the %s name is empty", args[0])
	}
	if len(args) > 1 {
		return kind, args[1], nil
	}
	if kind != kmsg.ConfigResourceTypeBroker {
		return 0, "", command.Usagef("missing %s name", args[0])
	}
	return kind, "", nil
}

// NewConfigDescribe returns the command `moldau config describe`.
func NewConfigDescribe(c *command.CLI) *cobra.Command {
	var (
		all  bool
		keys []string
	)
	cmd := &cobra.Command{
		Use:   "describe TYPE [NAME]",
		Short: "Show the configuration of a topic, broker or other resource",
		Long: `Show the configuration of a resource and the source of each value: the topic or
broker itself, the cluster-wide dynamic default (cluster), the broker's startup
configuration (static), or the built-in default.

TYPE is topic, broker, broker-logger, client-metrics or group. For a broker, NAME
is its ID; omit it to show the cluster-wide dynamic defaults.`,
		Example: `  moldau config describe topic orders
  moldau config describe broker 1 --all
  moldau config describe broker
  moldau config describe topic orders --key retention.ms`,
		Args:              command.ArgsBetween(1, 2),
		ValidArgsFunction: c.CompleteResource,
		RunE: func(cmd *cobra.Command, args []string) error {
			kind, name, err := parseResource(args)
			if err != nil {
				return err
			}
			defer c.ShowWaiting()()
			cl, err := c.Connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			configs, err := cl.Admin.DescribeConfigs(cmd.Context(), kind, name, keys, all || len(keys) > 0)
			if err != nil {
				return err
			}
			return c.Print(configs, func(w io.Writer) {
				if len(configs) == 0 {
					fmt.Fprintln(w, "no configs are set; use --all to show defaults")
					return
				}
				WriteConfigs(w, configs)
			})
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "include configs that have their default value")
	cmd.Flags().StringArrayVar(&keys, "key", nil, "show only this key (repeatable)")
	return cmd
}

// NewConfigSet returns the command `moldau config set`.
func NewConfigSet(c *command.CLI) *cobra.Command {
	var deletes []string
	var yes command.Confirmation
	cmd := &cobra.Command{
		Use:   "set TYPE [NAME] key=value...",
		Short: "Change the configuration of a topic, broker or other resource",
		Long: `Change the configuration of a resource. Use key+=value to append to a list and
key-=value to remove from one. Use --delete-config to reset a key to its default.

TYPE is topic, broker, broker-logger, client-metrics or group. For a broker, NAME
is its ID; omit it to change all brokers.`,
		Example: `  moldau config set topic orders retention.ms=1h cleanup.policy+=compact
  moldau config set topic orders --delete-config retention.ms
  moldau config set broker log.cleaner.threads=2`,
		Args:              command.ArgsBetween(1, command.UnlimitedArgs),
		ValidArgsFunction: c.CompleteSet,
		RunE: func(cmd *cobra.Command, args []string) error {
			resourceArgs := 1 // the number of arguments that name the resource: TYPE, or TYPE and NAME
			if len(args) > 1 && !strings.Contains(args[1], "=") {
				resourceArgs = 2
			}
			kind, name, err := parseResource(args[:resourceArgs])
			if err != nil {
				return err
			}
			changes, err := command.ParseConfigChanges(args[resourceArgs:], deletes)
			if err != nil {
				return err
			}
			if len(changes) == 0 {
				return command.Usagef("nothing to set: specify key=value or --delete-config key")
			}
			defer c.ShowWaiting()()
			cl, err := c.Connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			if kind == kmsg.ConfigResourceTypeTopic {
				conflicts := ownership.FindConfigConflicts(cmd.Context(), cl.Admin, []string{name}, changes)
				if err := c.CheckConflicts(conflicts, command.Breaking{}); err != nil {
					return err
				}
			}
			find := func() []string {
				risks := cl.Admin.FindDataLoss(cmd.Context(), kind, []string{name}, changes)
				return append(risks, cl.Admin.FindLockout(changes)...)
			}
			if err := c.AskAboutRisks(cmd.Context(), yes, "change the configuration", find); err != nil {
				return err
			}
			notes := cl.Admin.FindIneffective(cmd.Context(), kind, name, changes)
			if err := cl.Admin.AlterConfigs(cmd.Context(), kind, []string{name}, changes); err != nil {
				return err
			}
			for _, note := range notes {
				fmt.Fprintln(c.Stderr, "warning:", note)
			}
			return c.Print(map[string]any{"type": args[0], "name": name, "changed": len(changes)}, func(w io.Writer) {
				report := func(count int, verb string) {
					if count > 0 {
						fmt.Fprintf(w, "%s %s for %s\n",
							humanize.Plural(int64(count), "configuration"), verb,
							strings.Join(args[:resourceArgs], " "))
					}
				}
				report(len(changes)-len(deletes), "set")
				report(len(deletes), "reset")
			})
		},
	}
	yes.AddFlag(cmd)
	cmd.Flags().StringArrayVar(&deletes, "delete-config", nil, "config key to reset to its default (repeatable)")
	return cmd
}

// WriteConfigs writes a table of configs, without the values of sensitive ones.
func WriteConfigs(w io.Writer, configs []admin.ConfigEntry) {
	var rows [][]string
	for _, c := range configs {
		value := ""
		switch {
		case c.Sensitive:
			value = "(hidden)"
		case c.Value != nil:
			value = *c.Value
		}
		rows = append(rows, []string{c.Key, value, c.Source})
	}
	command.WriteTable(w, []string{"CONFIG", "VALUE", "SOURCE"}, rows)
}
