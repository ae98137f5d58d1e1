package main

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

// resetResult is what `streams reset` does.
type resetResult struct {
	Members []string       `json:"removedMembers,omitempty"`
	Offsets []offsetChange `json:"offsets"` // of the inputs
	Topics  []string       `json:"deletedTopics"`
}

func newStreamsReset(c *cli) *cobra.Command {
	var o resetOptions
	cmd := &cobra.Command{
		Use:   "reset APPLICATION",
		Short: "Have an application start anew: its inputs read again, its stores empty",
		Long: `Have an application start anew: its inputs are read again from --to on, and its internal topics are deleted,
with all that its stores had. What it has written to other topics stays. Nobody may run it meanwhile.

--to is a place in each partition: start, end, an offset (42), the last few (-10), after the first few (+10), the
first record of a time or later (@2026-01-01T15:04:05Z) or of a while ago (@-1h).

A process that was killed is a member of the group until its session is over. --force removes it from there; where it
comes back within a few seconds it is running, and nothing is reset.

Processes of the library streams notice by themselves that the stores on their disks are out of date, but for
stores without a changelog. Those of Kafka Streams do not: call KafkaStreams.cleanUp(), or remove state.dir.`,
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
	f.StringVar(&o.to, "to", "start", "where to go on reading the inputs")
	f.StringSliceVar(&o.inputs, "input", nil, "topics that it reads, instead of those in which it has committed offsets")
	f.StringSliceVar(&o.keep, "keep", nil, "topics that are not the application's, though they bear its name and end in -changelog or -repartition")
	f.BoolVar(&o.force, "force", false, "do not wait for the end of the sessions of processes that were killed")
	f.BoolVar(&o.dryRun, "dry-run", false, "show what would be set and deleted, and do nothing")
	return cmd
}

// resetApplicationState moves the group first: whoever is interrupted there, and tries again, finds the same inputs.
func (cl *client) resetApplicationState(ctx context.Context, a *application, to position, o resetOptions) (resetResult, error) {
	name := a.group.Name
	result := resetResult{Offsets: []offsetChange{}, Topics: append([]string{}, sortedKeys(a.topics)...)}
	result.Topics = slices.DeleteFunc(result.Topics, func(t string) bool { return slices.Contains(o.keep, t) })
	for _, m := range a.group.Members {
		result.Members = append(result.Members, m.ID)
	}
	if n := len(a.group.Members); n > 0 && !o.force {
		return result, &userError{
			message: fmt.Sprintf("nothing is reset: application %s is running (%s)", name, plural(int64(n), "member")),
			hint:    "stop its processes; one that was killed counts until its session is over, or --force removes it: moldau streams describe " + name,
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

// rejoinWait is how long a member that is alive takes to notice that it was removed, and to come back: somewhat more than the time between the
// heartbeats of Kafka's clients.
const rejoinWait = 4 * time.Second

// removeMembers ends the sessions of a group's members, and fails where one of them is alive.
func (cl *client) removeMembers(ctx context.Context, g describedGroup) error {
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Group = g.Name
	for _, m := range g.Members {
		member := kmsg.NewLeaveGroupRequestMember()
		if member.MemberID = m.ID; m.Instance != "" { // this alone names it (KIP-345)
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
		if err := kerr.ErrorForCode(m.ErrorCode); err != nil && !errors.Is(err, kerr.UnknownMemberID) { // that one has just left
			return groupError(g.Name, err)
		}
	}
	for begun := time.Now(); time.Since(begun) < rejoinWait; {
		current, err := cl.describeGroup(ctx, g.Name, begun)
		if err != nil && !errors.Is(err, kerr.GroupIDNotFound) { // nothing is left of one that had committed nothing
			return err
		}
		if n := len(current.Members); n > 0 {
			return &userError{
				message: fmt.Sprintf("nothing is reset: %s of application %s joined again, and so is running", plural(int64(n), "member"), g.Name),
				hint:    "stop its processes first",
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
		fmt.Fprintln(w, "\nnothing was done; leave out --dry-run to do it")
	}
}
