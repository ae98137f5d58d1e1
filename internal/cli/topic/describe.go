package topic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/cli/cluster"
	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/ownership"
	"github.com/moldau/moldau/internal/kit/units"
)

func newTopicDescribe(c *command.CLI) *cobra.Command {
	var all bool
	var selected command.Selection // the arguments: names or, with --regex, patterns
	cmd := &cobra.Command{
		Use:   "describe NAME...",
		Short: "Show the partitions and configuration of topics",
		Long: `Show the partitions and configuration of topics.

START is the log start offset, and END is the offset after the last record that
consumers can read. SIZE is the size of the leader's log on disk and, for a
tiered topic, in remote storage. The configs are the retention, the cleanup
policy and those that differ from the defaults.

` + command.PatternHelp,
		Example: `  moldau topic describe orders
  moldau topic describe orders --all-configs -o json
  moldau topic describe --regex 'orders-.*'`,
		Args:              command.ArgsBetween(1, command.UnlimitedArgs),
		ValidArgsFunction: c.CompleteTopics,
		PreRunE:           func(_ *cobra.Command, args []string) error { return selected.ParseTopics(args) },
		RunE: c.WithClient(func(ctx context.Context, cl *command.Client, _ []string) error {
			names, err := c.SelectTopics(ctx, cl, &selected, command.ToRead)
			if err != nil {
				return err
			}
			details, errs := cl.Admin.TopicDetails(ctx, names...)
			// usage holds the start and end offsets and the sizes that the leaders report.
			usage := cl.Admin.ReadUsage(ctx, details)
			owners := ownership.Find(ctx, cl.Admin, ownership.Query{Topics: names})
			existing := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
				d, ok := details[name]
				return !ok || d.Err != nil
			})
			topics := make([]describedTopic, len(existing))
			isDenied := make([]bool, len(existing))
			err = admin.ReadConcurrently(len(existing), func(i int) error {
				t, err := cl.Admin.DescribeTopic(ctx, details[existing[i]], usage, all)
				topics[i] = describedTopic{t, owners.Topics[existing[i]].Label()}
				isDenied[i] = errors.Is(err, kerr.TopicAuthorizationFailed)
				if isDenied[i] {
					return nil
				}
				return err
			})
			if err != nil {
				return err
			}
			for i, name := range existing {
				if isDenied[i] {
					fmt.Fprintf(c.Stderr,
						"the configs of %s are not shown, because they need the DescribeConfigs permission\n", name)
				}
			}
			err = c.Print(topics, command.WriteEach(topics, writeTopic))
			return errors.Join(errs, err)
		}),
	}
	cmd.Flags().BoolVar(&all, "all-configs", false, "include configs that have their default value")
	selected.AddFlag(cmd)
	return cmd
}

// describedTopic is one result of `topic describe`.
type describedTopic struct {
	admin.TopicDescription
	ownership.Label
}

func writeTopic(w io.Writer, t describedTopic) {
	fields := []string{
		"topic", t.Name,
		"id", t.ID,
		"partitions", strconv.Itoa(len(t.Partitions)),
		"replication", t.Replication.Range(), // "3", or "1-3" if the partitions differ
		"retention", formatRetention(t.Configs),
	}
	if t.Unsynced {
		fields = append(fields, "durability", "not synced: a power loss can take acknowledged records")
	}
	switch {
	case t.ReadOnly:
		fields = append(fields, "owner", t.Owner.String()+" (read-only)")
	case t.Internal:
		fields = append(fields, "owner", t.Owner.String()+" (internal)")
	}
	command.WriteFields(w, fields...)
	fmt.Fprintln(w)
	var rows [][]string
	for _, p := range t.Partitions {
		leader := "none"
		if p.Leader >= 0 {
			leader = strconv.Itoa(int(p.Leader))
		}
		rows = append(rows, []string{
			strconv.Itoa(int(p.Partition)), leader, strconv.Itoa(int(p.LeaderEpoch)),
			command.FormatInts(p.Replicas), command.FormatInts(p.ISR),
			command.FormatOptional(p.Start), command.FormatOptional(p.End), formatSize(p.Bytes, p.RemoteBytes),
		})
	}
	command.WriteTable(w, []string{"PARTITION", "LEADER", "EPOCH", "REPLICAS", "ISR", "START", "END", "SIZE"}, rows)
	if len(t.Configs) > 0 {
		fmt.Fprintln(w)
		cluster.WriteConfigs(w, t.Configs)
	}
}

// formatRetention says which records a topic with these configs retains, as in "7d, up to 1GiB per partition".
func formatRetention(configs []admin.ConfigEntry) string {
	values := map[string]string{}
	for _, c := range configs {
		if c.Value != nil && !strings.HasPrefix(*c.Value, "-") { // a negative limit is none
			values[c.Key] = units.FormatValue(c.Key, *c.Value)
		}
	}
	policy, isKnown := values["cleanup.policy"]
	if !isKnown {
		return "-"
	}
	text := "forever"
	if strings.Contains(policy, "delete") {
		text = cmp.Or(values["retention.ms"], text)
		if size := values["retention.bytes"]; size != "" {
			text += ", up to " + size + " per partition"
		}
	}
	if strings.Contains(policy, "compact") {
		text += ", compacted"
	}
	return text
}
