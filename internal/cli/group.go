package cli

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
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func newConsumerGroup(c *cli) *cobra.Command {
	return newParentCommand("group", "Manage consumer groups and their offsets", `  moldau group list
  moldau group describe billing
  moldau group seek billing --to @-1h --topic orders --dry-run`,
		newGroupList(c), newGroupDescribe(c), newGroupJournal(c), newGroupOffsets(c), newGroupSeek(c), newGroupDelete(c))
}

// listedGroup is one row of `group list`.
type listedGroup struct {
	Name         string `json:"name"`
	State        string `json:"state"`
	Type         string `json:"type"` // "classic" or "consumer" (KIP-848)
	ProtocolType string `json:"protocolType"`
	Coordinator  int32  `json:"coordinator"`
}

func newGroupList(c *cli) *cobra.Command {
	var states, types []string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List consumer groups",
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
			groups, err := cl.listGroups(cmd.Context(), states, types)
			if err != nil {
				return translateError(err, "", "")
			}
			return c.print(groups, func(w io.Writer) {
				if len(groups) == 0 {
					fmt.Fprintln(w, "no groups")
					return
				}
				var rows [][]string
				for _, g := range groups {
					rows = append(rows, []string{g.Name, g.State, orDash(g.Type), orDash(g.ProtocolType), strconv.Itoa(int(g.Coordinator))})
				}
				writeTable(w, []string{"GROUP", "STATE", "TYPE", "PROTOCOL", "COORDINATOR"}, rows)
			})
		},
	}
	cmd.Flags().Var(newEnumListFlag(&states, "Empty", "Stable", "PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling", "Dead"), "state",
		"filter by state: Empty, Stable, PreparingRebalance, CompletingRebalance (classic groups), "+
			"Assigning, Reconciling (consumer groups)")
	cmd.Flags().Var(newEnumListFlag(&types, "classic", "consumer", "share", "streams"), "type", "filter by group type: classic, consumer")
	return cmd
}

// listGroups returns the groups of all coordinators, sorted by name. It sends ListGroups directly
// because kadm does not expose the group type.
func (cl *client) listGroups(ctx context.Context, states, types []string) ([]listedGroup, error) {
	req := kmsg.NewPtrListGroupsRequest()
	req.StatesFilter, req.TypesFilter = states, types
	groups := []listedGroup{}
	for _, shard := range cl.RequestSharded(ctx, req) {
		if shard.Err != nil {
			return nil, shard.Err
		}
		resp := shard.Resp.(*kmsg.ListGroupsResponse)
		if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
			return nil, err
		}
		for _, g := range resp.Groups {
			groups = append(groups, listedGroup{g.Group, g.GroupState, strings.ToLower(g.GroupType), g.ProtocolType, shard.Meta.NodeID})
		}
	}
	slices.SortFunc(groups, func(a, b listedGroup) int { return cmp.Compare(a.Name, b.Name) })
	return groups, nil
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
			responses, err := cl.admin.DeleteGroups(cmd.Context(), args...)
			if err != nil {
				return translateError(err, "", "")
			}
			deleted := []string{}
			var errs []error
			for _, r := range responses.Sorted() {
				if r.Err != nil {
					errs = append(errs, groupError(r.Group, r.Err))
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
	cmd.Flags().StringSliceVar(&topics, "topic", nil, "delete only the committed offsets for these topics and keep the group")
	return cmd
}

// deleteOffsets deletes the groups' committed offsets for the given topics.
func (c *cli) deleteOffsets(ctx context.Context, cl *client, groups, topics []string) error {
	var errs []error
	deleted := []groupOffset{}
	for _, name := range groups {
		committed, err := cl.fetchCommittedOffsets(ctx, name)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		var partitions kadm.TopicsSet
		for _, topic := range topics {
			if len(committed[topic]) == 0 {
				errs = append(errs, &userError{message: fmt.Sprintf("group %s has no offsets for topic %s", name, topic), hint: "list its offsets with: moldau group offsets " + name})
			}
			for p := range committed[topic] {
				partitions.Add(topic, p)
			}
		}
		responses, err := cl.admin.DeleteOffsets(ctx, name, partitions)
		if err != nil {
			errs = append(errs, groupError(name, err))
			continue
		}
		for _, topic := range sortedKeys(partitions) {
			for _, p := range sortedKeys(partitions[topic]) {
				if err := responses[topic][p]; err != nil {
					errs = append(errs, groupError(name, translateError(err, topic, "")))
					continue
				}
				deleted = append(deleted, groupOffset{Group: name, Topic: topic, Partition: p, Offset: committed[topic][p]})
			}
		}
	}
	err := c.print(deleted, func(w io.Writer) {
		for _, f := range deleted {
			fmt.Fprintf(w, "%s: deleted offset %d of %s-%d\n", f.Group, f.Offset, f.Topic, f.Partition)
		}
	})
	return errors.Join(append(errs, err)...)
}

// groupError translates err and prefixes it with the group name, preserving the hint.
func groupError(name string, err error) error {
	err = translateError(err, "", "")
	f := &userError{message: fmt.Sprintf("group %s: %v", name, err), err: err}
	var inner *userError
	if errors.As(err, &inner) {
		f.hint = inner.hint
	}
	return f
}

// fetchCommittedOffsets returns a group's committed offsets. It returns an error if there are none.
func (cl *client) fetchCommittedOffsets(ctx context.Context, name string) (offsets, error) {
	responses, err := cl.admin.FetchOffsets(ctx, name)
	if err != nil {
		return nil, groupError(name, err)
	}
	found := make(offsets)
	for topic, partitions := range responses {
		for p, r := range partitions {
			if r.Err != nil {
				return nil, groupError(name, translateError(r.Err, topic, ""))
			}
			found.set(topic, p, r.At)
		}
	}
	if len(found) == 0 {
		return nil, &userError{message: fmt.Sprintf("group %s has committed no offsets", name), hint: "list groups with: moldau group list"}
	}
	return found, nil
}

// completeGroups provides shell completion for group names.
func (c *cli) completeGroups(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
	cl, err := c.connect(cmd.Context())
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	defer cl.Close()
	listed, err := cl.admin.ListGroups(cmd.Context())
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return listed.Groups(), cobra.ShellCompDirectiveNoFileComp
}
