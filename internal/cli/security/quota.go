package security

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
)

// NewQuota returns the command `moldau quota`.
func NewQuota(c *command.CLI) *cobra.Command {
	return command.NewParent("quota", "Set, list and delete client quotas", `  moldau quota set --user alice producer_byte_rate=10MiB
  moldau quota list
  moldau quota delete --user alice`,
		newQuotaSet(c), newQuotaList(c), newQuotaDelete(c))
}

// withEntityFlags adds the flags that select a quota entity, and runs the command with that entity.
// An entity maps user, client-id or ip to a name, or to nil for the default. With required, it must
// not be empty.
func withEntityFlags(
	required bool, cmd *cobra.Command, run func(context.Context, admin.QuotaEntity, []string) error,
) *cobra.Command {
	kinds := []struct{ flag, noun string }{{"user", "user"}, {"client-id", "client ID"}, {"ip", "IP address"}}
	for _, k := range kinds {
		cmd.Flags().String(k.flag, "", "select this "+k.noun)
		cmd.Flags().Bool("default-"+k.flag, false,
			"select the default for each "+k.noun+" that has no quota of its own")
		cmd.MarkFlagsMutuallyExclusive(k.flag, "default-"+k.flag)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		entity := admin.QuotaEntity{}
		for _, k := range kinds {
			name := cmd.Flag(k.flag).Value.String()
			switch {
			case name != "":
				entity[k.flag] = &name
			case cmd.Flag(k.flag).Changed:
				return command.Usagef("--%s is empty; select the default entity with --default-%[1]s", k.flag)
			case cmd.Flag("default-"+k.flag).Value.String() == "true":
				entity[k.flag] = nil
			}
		}
		if _, hasIP := entity["ip"]; hasIP && len(entity) > 1 {
			return command.Usagef("an IP address cannot be combined with a user or a client ID")
		}
		if required && len(entity) == 0 {
			return command.Usagef("select clients with --user, --client-id or --ip, or with --default-user, " +
				"--default-client-id or --default-ip")
		}
		return run(cmd.Context(), entity, args)
	}
	return cmd
}

func newQuotaSet(c *command.CLI) *cobra.Command {
	return withEntityFlags(true /* required */, &cobra.Command{
		Use:   "set KEY=VALUE...",
		Short: "Set quotas of a user, a client ID or an IP address",
		Long: `Set quotas. Each broker enforces them separately. Other quotas of the entity are kept.

For a user, a client ID or both:
  producer_byte_rate        bytes per second; the units KiB, MiB, GiB, kB, MB and GB are accepted
  consumer_byte_rate        bytes per second
  request_percentage        request processing time; 100 is one processor
  controller_mutation_rate  partitions created or deleted per second
For an IP address:
  connection_creation_rate  new connections per second`,
		Example: `  moldau quota set --user alice producer_byte_rate=10MiB consumer_byte_rate=20MiB
  moldau quota set --default-user --client-id backfill request_percentage=50
  moldau quota set --default-ip connection_creation_rate=100`,
		Args: command.ArgsBetween(1, command.UnlimitedArgs),
	}, func(ctx context.Context, entity admin.QuotaEntity, args []string) error {
		if err := entity.Check(); err != nil {
			return command.AsUsageError(err)
		}
		values := map[string]float64{}
		for _, arg := range args {
			key, value, err := parseQuota(arg)
			if err != nil {
				return err
			}
			values[key] = value
		}
		defer c.ShowWaiting()()
		cl, err := c.Connect(ctx)
		if err != nil {
			return err
		}
		defer cl.Close()
		if err := cl.Admin.SetQuotas(ctx, entity, values); err != nil {
			return err
		}
		return c.Print(admin.Quotas{Entity: entity, Values: values}, func(w io.Writer) {
			fmt.Fprintf(w, "set %s for %s\n", strings.Join(args, ", "), entity)
		})
	})
}

// parseQuota parses KEY=VALUE. The broker validates the key and the range of the value.
func parseQuota(arg string) (key string, value float64, err error) {
	key, text, _ := strings.Cut(arg, "=")
	if value, err = admin.ParseQuotaValue(key, text); err != nil {
		return "", 0, command.Usagef("invalid quota %q; expected KEY=NUMBER, such as producer_byte_rate=10MiB", arg)
	}
	return key, value, nil
}

func newQuotaList(c *command.CLI) *cobra.Command {
	return withEntityFlags(false /* required */, &cobra.Command{
		Use:   "list",
		Short: "List quotas",
		Example: `  moldau quota list
  moldau quota list --user alice -o json`,
		Args: command.ArgsBetween(0, 0),
	}, func(ctx context.Context, filter admin.QuotaEntity, _ []string) error {
		defer c.ShowWaiting()()
		cl, err := c.Connect(ctx)
		if err != nil {
			return err
		}
		defer cl.Close()
		// Without exact, entities that have further components match too.
		all, err := cl.Admin.ListQuotas(ctx, filter, false /* exact */)
		if err != nil {
			return err
		}
		return c.Print(all, func(w io.Writer) {
			if len(all) == 0 {
				fmt.Fprintln(w, "no quotas")
				return
			}
			var rows [][]string
			for _, q := range all {
				for _, key := range slices.Sorted(maps.Keys(q.Values)) {
					value := strconv.FormatFloat(q.Values[key], 'f', -1, 64)
					if strings.HasSuffix(key, "_byte_rate") {
						value += " (" + command.FormatBytes(q.Values[key]) + "/s)"
					}
					rows = append(rows, []string{q.Entity.String(), key, value})
				}
			}
			command.WriteTable(w, []string{"ENTITY", "QUOTA", "VALUE"}, rows)
		})
	})
}

func newQuotaDelete(c *command.CLI) *cobra.Command {
	return withEntityFlags(true /* required */, &cobra.Command{
		Use:   "delete [KEY...]",
		Short: "Delete some or all quotas of a user, a client ID or an IP address",
		Example: `  moldau quota delete --user alice
  moldau quota delete --default-client-id consumer_byte_rate`,
		Args: command.ArgsBetween(0, command.UnlimitedArgs),
	}, func(ctx context.Context, entity admin.QuotaEntity, keys []string) error {
		defer c.ShowWaiting()()
		cl, err := c.Connect(ctx)
		if err != nil {
			return err
		}
		defer cl.Close()
		deleted, err := cl.Admin.DeleteQuotas(ctx, entity, keys)
		if err != nil {
			return err
		}
		return c.Print(deleted, func(w io.Writer) {
			fmt.Fprintf(w, "deleted %s for %s\n", strings.Join(slices.Sorted(maps.Keys(deleted.Values)), ", "), entity)
		})
	})
}
