package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// resetOptions are the flags of `streams reset`.
type resetOptions struct {
	to     string
	inputs []string
	keep   []string
	dryRun bool
	force  bool
}

// resetResult is the output of `streams reset`.
type resetResult struct {
	Members []string       `json:"removedMembers,omitempty"`
	Offsets []offsetChange `json:"offsets"` // input topics only
	Topics  []string       `json:"deletedTopics"`
}

func newStreamsReset(c *cli) *cobra.Command {
	var o resetOptions
	cmd := &cobra.Command{
		Use:   "reset APPLICATION",
		Short: "Reset an application to reprocess its input with empty state",
		Long: `Reset an application: set the offsets of its input topics to --to and delete its
internal topics, including all state store changelogs. Output topics are not changed.
The application must be stopped.

--to selects a position in each partition: start, end, an offset (42), a distance
from the end (-10) or from the start (+10), or the first record at or after a time
(@2026-01-01T15:04:05Z, @-1h).

A killed instance remains a group member until its session times out. --force removes
such members. If a member rejoins within a few seconds, the application is still
running and nothing is reset.

Moldau streams instances detect that their local state is stale and discard it, except
for stores without a changelog. Kafka Streams instances do not: call
KafkaStreams.cleanUp() or delete state.dir.`,
		Example: `  moldau streams reset wordcount --dry-run
  moldau streams reset wordcount --to @-7d
  moldau streams reset wordcount --force`,
		Args:              argsBetween(1, 1),
		ValidArgsFunction: c.completeGroups,
		RunE: func(cmd *cobra.Command, args []string) error {
			to, err := parsePosition(o.to, c.now())
			if err != nil {
				return usagef("--to: %v", err)
			}
			cl, err := c.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer cl.Close()
			a, err := cl.loadApplication(cmd.Context(), args[0], c.now())
			if err != nil {
				return err
			}
			result, err := cl.resetApplicationState(cmd.Context(), a, to, o)
			if err != nil {
				return err
			}
			return c.print(result, func(w io.Writer) { result.write(w, o.dryRun) })
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.to, "to", "start", "position to reset the input topics to")
	f.StringSliceVar(&o.inputs, "input", nil, "input topics to reset (default: all input topics with committed offsets)")
	f.StringSliceVar(&o.keep, "keep", nil, "topics to keep even though their names match the application's internal topics")
	f.BoolVar(&o.force, "force", false, "remove group members instead of waiting for their sessions to time out")
	f.BoolVar(&o.dryRun, "dry-run", false, "show what would be reset without changing anything")
	return cmd
}

// resetApplicationState commits the new input offsets and then deletes the internal topics. With
// this order, a retry after an interruption finds the same input topics.
func (cl *client) resetApplicationState(ctx context.Context, a *application, to position, o resetOptions) (resetResult, error) {
	name := a.group.Name
	result := resetResult{Offsets: []offsetChange{}, Topics: append([]string{}, sortedKeys(a.topics)...)}
	result.Topics = slices.DeleteFunc(result.Topics, func(t string) bool { return slices.Contains(o.keep, t) })
	for _, m := range a.group.Members {
		result.Members = append(result.Members, m.ID)
	}
	if n := len(a.group.Members); n > 0 && !o.force {
		return result, &userError{
			message: fmt.Sprintf("cannot reset: application %s is running (%s)", name, plural(int64(n), "member")),
			hint: "stop all instances, and use --force to remove killed ones before their sessions time out; " +
				"list members with: moldau streams describe " + name,
		}
	} else if n > 0 && !o.dryRun {
		if err := cl.removeMembers(ctx, a.group); err != nil {
			return result, err
		}
	}
	before, inputs := make(offsets), o.inputs
	for _, p := range a.group.Partitions {
		if p.Offset == nil || topicKind(name, p.Topic) != "input" {
			continue
		}
		if before[p.Topic] == nil && len(o.inputs) == 0 {
			inputs = append(inputs, p.Topic)
		}
		before.set(p.Topic, p.Partition, *p.Offset)
	}
	if len(inputs) > 0 {
		after, err := cl.resolveSeekOffsets(ctx, to, inputs, before)
		if err != nil {
			return result, err
		}
		for _, at := range after.toSortedList(name) {
			result.Offsets = append(result.Offsets, offsetChange{at.Topic, at.Partition, before.lookup(at.Topic, at.Partition), at.Offset})
		}
		if !o.dryRun {
			if err := cl.commitOffsets(ctx, name, after); err != nil {
				return result, err
			}
		}
	}
	if o.dryRun || len(result.Topics) == 0 {
		return result, nil
	}
	responses, err := cl.admin.DeleteTopics(ctx, result.Topics...)
	if err != nil {
		return result, translateError(err, "", "")
	}
	for _, r := range responses.Sorted() {
		if r.Err != nil {
			return result, translateError(r.Err, r.Topic, r.ErrMessage)
		}
	}
	return result, nil
}

// rejoinWait is how long a live member may take to notice its removal and rejoin. It is slightly
// longer than the heartbeat interval of Kafka clients.
const rejoinWait = 4 * time.Second

// removeMembers removes all members from a group. It fails if one rejoins within rejoinWait.
func (cl *client) removeMembers(ctx context.Context, g describedGroup) error {
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Group = g.Name
	for _, m := range g.Members {
		member := kmsg.NewLeaveGroupRequestMember()
		if member.MemberID = m.ID; m.Instance != "" { // a static member is identified by its instance ID alone (KIP-345)
			member.MemberID, member.InstanceID = "", &m.Instance
		}
		member.Reason = kmsg.StringPtr("moldau streams reset --force")
		req.Members = append(req.Members, member)
	}
	resp, err := req.RequestWith(ctx, cl.Client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return groupError(g.Name, err)
	}
	for _, m := range resp.Members {
		if err := kerr.ErrorForCode(m.ErrorCode); err != nil && !errors.Is(err, kerr.UnknownMemberID) { // the member has already left
			return groupError(g.Name, err)
		}
	}
	for begun := time.Now(); time.Since(begun) < rejoinWait; {
		current, err := cl.describeGroup(ctx, g.Name, begun)
		if err != nil && !errors.Is(err, kerr.GroupIDNotFound) { // an empty group without offsets may be deleted
			return err
		}
		if n := len(current.Members); n > 0 {
			return &userError{
				message: fmt.Sprintf("cannot reset: %s of application %s rejoined, so it is still running", plural(int64(n), "member"), g.Name),
				hint:    "stop all instances first",
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(rejoinWait / 20):
		}
	}
	return nil
}

func (r resetResult) write(w io.Writer, dryRun bool) {
	if len(r.Offsets) > 0 {
		var rows [][]string
		for _, s := range r.Offsets {
			rows = append(rows, []string{s.Topic, strconv.Itoa(int(s.Partition)), formatOptional(s.Before), strconv.FormatInt(s.After, 10)})
		}
		writeTable(w, []string{"INPUT", "PARTITION", "BEFORE", "AFTER"}, rows)
		fmt.Fprintln(w)
	}
	would := ""
	if dryRun {
		would = "would be "
	}
	for _, m := range r.Members {
		fmt.Fprintf(w, "member %s %sremoved\n", m, would)
	}
	for _, t := range r.Topics {
		fmt.Fprintf(w, "%s %sdeleted\n", t, would)
	}
	if dryRun {
		fmt.Fprintln(w, "\ndry run: nothing was changed")
	}
}
