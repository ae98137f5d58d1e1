package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// resourceTypes maps the TYPE argument to a config resource type.
var resourceTypes = map[string]kmsg.ConfigResourceType{
	"topic":          kmsg.ConfigResourceTypeTopic,
	"broker":         kmsg.ConfigResourceTypeBroker,
	"broker-logger":  kmsg.ConfigResourceTypeBrokerLogger,
	"client-metrics": kmsg.ConfigResourceTypeClientMetrics,
	"group":          kmsg.ConfigResourceTypeGroupConfig,
}

const resourceTopic = kmsg.ConfigResourceTypeTopic

// parseConfigChange parses key=value, key+=value (append to a list) or key-=value (remove from a
// list).
func parseConfigChange(s string) (admin.ConfigChange, error) {
	key, value, ok := strings.Cut(s, "=")
	change := admin.ConfigChange{Key: key, Value: value}
	if k, found := strings.CutSuffix(key, "+"); found {
		change.Key = k
		change.Op = admin.ConfigAppend
	} else if k, found := strings.CutSuffix(key, "-"); found {
		change.Key = k
		change.Op = admin.ConfigSubtract
	}
	if !ok || change.Key == "" {
		return admin.ConfigChange{}, usagef("%q is not of the form key=value, key+=value or key-=value", s)
	}
	var err error
	if change.Value, err = admin.ParseConfigValue(change.Key, value); err != nil {
		return change, &usageError{err}
	}
	return change, nil
}

func parseConfigChanges(sets, deletes []string) ([]admin.ConfigChange, error) {
	var changes []admin.ConfigChange
	for _, s := range sets {
		change, err := parseConfigChange(s)
		if err != nil {
			return nil, err
		}
		changes = append(changes, change)
	}
	for _, key := range deletes {
		changes = append(changes, admin.ConfigChange{Key: key, Op: admin.ConfigDelete})
	}
	return changes, nil
}

func newConfig(c *cli) *cobra.Command {
	return newParentCommand("config", "Describe, set, validate and document configuration", `  moldau config describe broker 1
  moldau config set topic orders retention.ms=1h
  moldau config check --config server.properties
  moldau config docs retention.ms`,
		// withoutClientFlags marks the commands that connect to no broker.
		newConfigDescribe(c), newConfigSet(c), withoutClientFlags(newConfigCheck(c)),
		withoutClientFlags(newConfigDocs(c)))
}

// parseResource parses the arguments TYPE [NAME].
func parseResource(args []string) (kmsg.ConfigResourceType, string, error) {
	kind, ok := resourceTypes[args[0]]
	if !ok {
		return 0, "", usagef("unknown resource type %q; must be one of %s",
			args[0], strings.Join(resourceTypeNames(), ", "))
	}
	if len(args) > 1 && args[1] == "" { // as from an unset variable; it would select all brokers
		return 0, "", usagef("the %s name is empty", args[0])
	}
	if len(args) > 1 {
		return kind, args[1], nil
	}
	if kind != kmsg.ConfigResourceTypeBroker {
		return 0, "", usagef("missing %s name", args[0])
	}
	return kind, "", nil
}

func resourceTypeNames() []string {
	words := make([]string, 0, len(resourceTypes))
	for word := range resourceTypes {
		words = append(words, word)
	}
	slices.Sort(words)
	return words
}

func newConfigDescribe(c *cli) *cobra.Command {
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
		Args:              argsBetween(1, 2),
		ValidArgsFunction: c.completeResource,
		RunE: func(cmd *cobra.Command, args []string) error {
			kind, name, err := parseResource(args)
			if err != nil {
				return err
			}
			cl, err := c.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			configs, err := cl.admin.DescribeConfigs(cmd.Context(), kind, name, keys, all || len(keys) > 0)
			if err != nil {
				return err
			}
			return c.print(configs, func(w io.Writer) {
				if len(configs) == 0 {
					fmt.Fprintln(w, "no configs are set; use --all to show defaults")
					return
				}
				writeConfigs(w, configs)
			})
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "include configs that have their default value")
	cmd.Flags().StringArrayVar(&keys, "key", nil, "show only this key (repeatable)")
	return cmd
}

func newConfigSet(c *cli) *cobra.Command {
	var deletes []string
	var yes confirmation
	cmd := &cobra.Command{
		Use:   "set TYPE [NAME] key=value...",
		Short: "Change the configuration of a topic, broker or other resource",
		Long: `Change the configuration of a resource. Use key+=value to append to a list and
key-=value to remove from one. Use --delete to reset a key to its default.

TYPE is topic, broker, broker-logger, client-metrics or group. For a broker, NAME
is its ID; omit it to change all brokers.`,
		Example: `  moldau config set topic orders retention.ms=1h cleanup.policy+=compact
  moldau config set topic orders --delete retention.ms
  moldau config set broker log.cleaner.threads=2`,
		Args:              argsBetween(1, unlimitedArgs),
		ValidArgsFunction: c.completeSet,
		RunE: func(cmd *cobra.Command, args []string) error {
			resourceArgs := 1 // the number of arguments that name the resource: TYPE, or TYPE and NAME
			if len(args) > 1 && !strings.Contains(args[1], "=") {
				resourceArgs = 2
			}
			kind, name, err := parseResource(args[:resourceArgs])
			if err != nil {
				return err
			}
			changes, err := parseConfigChanges(args[resourceArgs:], deletes)
			if err != nil {
				return err
			}
			if len(changes) == 0 {
				return usagef("nothing to set: specify key=value or --delete key")
			}
			cl, err := c.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			if err := c.confirmConfigChanges(cmd.Context(), cl, yes, kind, []string{name}, changes); err != nil {
				return err
			}
			if err := cl.admin.AlterConfigs(cmd.Context(), kind, []string{name}, changes); err != nil {
				return err
			}
			return c.print(map[string]any{"type": args[0], "name": name, "changed": len(changes)}, func(w io.Writer) {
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
	yes.addFlag(cmd)
	cmd.Flags().StringArrayVar(&deletes, "delete", nil, "config key to reset to its default (repeatable)")
	return cmd
}

func writeConfigs(w io.Writer, configs []admin.ConfigEntry) {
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
	writeTable(w, []string{"CONFIG", "VALUE", "SOURCE"}, rows)
}
