package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/admin"
)

func newConsumerGroup(c *cli) *cobra.Command {
	return newParentCommand("group", "Manage consumer groups and share groups, and their offsets", `  moldau group list
  moldau group describe billing
  moldau group seek billing --to @-1h --topic orders --dry-run`,
		newGroupList(c), newGroupDescribe(c), newGroupJournal(c), newGroupOffsets(c), newGroupSeek(c),
		newGroupDelete(c))
}

func newGroupList(c *cli) *cobra.Command {
	var states, types []string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List consumer groups and share groups",
		Example: `  moldau group list
  moldau group list --type consumer
  moldau group list --state Empty -o json`,
		Args: argsBetween(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			cl, err := c.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			groups, err := cl.admin.ListGroups(cmd.Context(), states, types)
			if err != nil {
				return admin.Translate(err)
			}
			return c.print(groups, func(w io.Writer) {
				if len(groups) == 0 {
					fmt.Fprintln(w, "no groups")
					return
				}
				var rows [][]string
				for _, g := range groups {
					rows = append(rows, []string{
						g.Name, g.State, orDash(g.Type), orDash(g.ProtocolType), strconv.Itoa(int(g.Coordinator)),
					})
				}
				writeTable(w, []string{"GROUP", "STATE", "TYPE", "PROTOCOL", "COORDINATOR"}, rows)
			})
		},
	}
	cmd.Flags().Var(newEnumListFlag(&states, "Empty", "Stable", "PreparingRebalance",
		"CompletingRebalance", "Assigning", "Reconciling", "Dead"), "state",
		"filter by state: Empty, Stable, PreparingRebalance, CompletingRebalance (classic groups), "+
			"Assigning, Reconciling (consumer groups)")
	cmd.Flags().Var(newEnumListFlag(&types, "classic", "consumer", "share", "streams"), "type",
		"filter by group type: classic, consumer, share")
	return cmd
}

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

func newGroupDelete(c *cli) *cobra.Command {
	var topics []string
	cmd := &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete empty groups, or their committed offsets for specific topics",
		Example: `  moldau group delete billing
  moldau group delete billing --topic orders`,
		Args:              argsBetween(1, unlimitedArgs),
		ValidArgsFunction: c.completeGroups,
		RunE: func(cmd *cobra.Command, args []string) error {
			cl, err := c.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			if len(topics) > 0 {
				return c.deleteOffsets(cmd.Context(), cl, args, topics)
			}
			responses, err := cl.kadm.DeleteGroups(cmd.Context(), args...)
			if err != nil {
				return admin.Translate(err)
			}
			deleted := []string{}
			var errs []error
			for _, r := range responses.Sorted() {
				if r.Err != nil {
					errs = append(errs, admin.GroupError(r.Group, r.Err))
					continue
				}
				deleted = append(deleted, r.Group)
			}
			err = c.print(deleted, func(w io.Writer) {
				for _, name := range deleted {
					fmt.Fprintln(w, name, "deleted")
				}
			})
			return errors.Join(append(errs, err)...)
		},
	}
	cmd.Flags().StringSliceVar(&topics, "topic", nil,
		"delete only the committed offsets for these topics and keep the group")
	return cmd
}

// deleteOffsets deletes the groups' committed offsets for the given topics.
func (c *cli) deleteOffsets(ctx context.Context, cl *client, groups, topics []string) error {
	var errs []error
	deleted := []admin.GroupOffset{}
	for _, name := range groups {
		if cl.admin.IsShareGroup(ctx, name) {
			offsets, err := cl.admin.DeleteShareOffsets(ctx, name, topics)
			deleted = append(deleted, offsets...)
			errs = append(errs, err)
			continue
		}
		committed, err := cl.admin.FetchCommittedOffsets(ctx, name)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		var partitions kadm.TopicsSet
		for _, topic := range topics {
			if len(committed[topic]) == 0 {
				errs = append(errs, admin.NoOffsetsForTopic(name, topic))
			}
			for p := range committed[topic] {
				partitions.Add(topic, p)
			}
		}
		responses, err := cl.kadm.DeleteOffsets(ctx, name, partitions)
		if err != nil {
			errs = append(errs, admin.GroupError(name, err))
			continue
		}
		for _, topic := range slices.Sorted(maps.Keys(partitions)) {
			for _, p := range slices.Sorted(maps.Keys(partitions[topic])) {
				if err := responses[topic][p]; err != nil {
					errs = append(errs, admin.GroupError(name, admin.TranslateFor(err, topic)))
					continue
				}
				deleted = append(deleted, admin.GroupOffset{
					Group:     name,
					Topic:     topic,
					Partition: p,
					Offset:    committed[topic][p],
				})
			}
		}
	}
	err := c.print(deleted, func(w io.Writer) {
		for _, o := range deleted {
			fmt.Fprintf(w, "%s: deleted offset %d of %s-%d\n", o.Group, o.Offset, o.Topic, o.Partition)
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
