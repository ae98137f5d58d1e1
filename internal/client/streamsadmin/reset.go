package streamsadmin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
)

// ResetOptions configures Reset, which makes a streams application process its input
// again.
type ResetOptions struct {
	To     admin.Position // the new position in the input topics, except those of tables
	Inputs []string       // if empty, all input topics with committed offsets
	Keep   []string       // topics to keep although their names match the internal topics
	Delete []string       // topics to delete although nothing proves that they are the application's
	DryRun bool           // compute the result without changing anything
	Force  bool           // remove the group's members instead of failing if it has any
	// AllowMissing deletes stores although their input has lost its start; see StateLoss.
	AllowMissing bool
}

// ResetResult lists what a reset changed, or would change in a dry run.
type ResetResult struct {
	Members []string             `json:"removedMembers,omitempty"`
	Offsets []admin.OffsetChange `json:"offsets"` // input topics only
	Topics  []string             `json:"deletedTopics"`
	Kept    []KeptTopic          `json:"keptTopics,omitempty"`
	Loss    *StateLoss           `json:"stateLoss,omitempty"`
	// Changelogs has the inputs that are changelogs of other applications. If state was carried over from
	// them, it already includes the start of the other inputs.
	Changelogs []string `json:"changelogInputs,omitempty"`
}

// KeptTopic is a topic that a reset has left alone because another group owns it.
type KeptTopic struct {
	Topic string `json:"topic"`
	Group string `json:"group"`
}

// Reset commits the new input offsets and then deletes the internal topics. With
// this order, a retry after an interruption finds the same input topics.
func Reset(ctx context.Context, cl *admin.Client, a *Application, o ResetOptions) (ResetResult, error) {
	name := a.Group.Name
	result := ResetResult{Offsets: []admin.OffsetChange{}}
	for _, m := range a.Group.Members {
		result.Members = append(result.Members, m.ID)
	}
	if n := len(a.Group.Members); n > 0 && !o.Force {
		return result, &admin.Error{
			Message: fmt.Sprintf("cannot reset: application %s is running (%s)",
				name, humanize.Plural(int64(n), "member")),
			Hint: "stop all instances, and use --force to remove killed ones before their sessions time out; " +
				"list members with: moldau streams describe " + humanize.ShellWord(name),
		}
	}
	var err error
	result.Topics, result.Kept, err = a.selectTopics(o)
	if err != nil {
		return result, err
	}
	if err := cl.CheckUnprotected(ctx, result.Topics...); err != nil {
		return result, err
	}
	if err := checkNotMirrored(ctx, cl, result.Topics); err != nil {
		return result, err
	}
	inputs, before := a.selectInputs(o, result.Topics)
	result.Changelogs = slices.DeleteFunc(slices.Clone(inputs), func(t string) bool { return !hasChangelogName(t) })
	result.Loss, err = findStateLoss(ctx, cl, a, inputs, result.Topics)
	if err != nil {
		return result, err
	}
	if result.Loss != nil && !o.AllowMissing && !o.DryRun {
		return result, result.Loss.refusal()
	}
	if len(a.Group.Members) > 0 && !o.DryRun {
		if err := removeMembers(ctx, cl, a.Group); err != nil {
			return result, err
		}
	}
	after, err := a.resolveResetOffsets(ctx, cl, inputs, o.To)
	if err != nil {
		return result, err
	}
	for _, at := range after.Sorted() {
		result.Offsets = append(result.Offsets, admin.OffsetChange{
			Topic:     at.Topic,
			Partition: at.Partition,
			Before:    before.Lookup(at.Topic, at.Partition),
			After:     at.At,
		})
	}
	if len(after) > 0 && !o.DryRun {
		if err := cl.CommitOffsets(ctx, name, after); err != nil {
			return result, err
		}
	}
	if o.DryRun || len(result.Topics) == 0 {
		return result, nil
	}
	if _, err := cl.DeleteTopics(ctx, result.Topics, admin.DeleteTopicOptions{IfExists: true}); err != nil {
		// The new offsets have replaced the checkpoints that proved whose the changelogs are.
		return result, &admin.Error{
			Message: fmt.Sprintf("the offsets of %s are reset, but its internal topics are not all deleted: %v",
				name, err),
			Hint: "do not start the application; repeat the command with: --delete " + strings.Join(result.Topics, ","),
			Err:  err,
		}
	}
	return result, nil
}

// resolveResetOffsets returns the offsets to commit. They lose their metadata, because the state that it
// describes is deleted. A table goes back to its start, because new records also look up its old rows.
func (a *Application) resolveResetOffsets(
	ctx context.Context, cl *admin.Client, inputs []string, to admin.Position,
) (kadm.Offsets, error) {
	var all kadm.Offsets
	for _, topic := range inputs {
		seek := admin.SeekOptions{To: to, Topics: []string{topic}}
		metadata := ""
		if a.isTable(topic) {
			seek.To = admin.Position{Kind: admin.PositionStart}
			metadata = offsetmeta.ResetTable
		}
		resolved, err := cl.ResolveSeekOffsets(ctx, seek, nil /* before */)
		if err != nil {
			return nil, err
		}
		for _, offset := range resolved.ToCommitOffsets()[topic] {
			offset.Metadata = metadata
			all.Add(offset)
		}
	}
	return all, nil
}

// isTable reports whether an input topic has the rows of a table.
func (a *Application) isTable(topic string) bool {
	for _, o := range a.offsets[topic] {
		if offsetmeta.IsTable(o.Metadata) {
			return true
		}
	}
	return hasChangelogName(topic)
}

func hasChangelogName(topic string) bool {
	return HasInternalName(topic) && strings.HasSuffix(topic, "-changelog")
}

// selectInputs returns the topics whose offsets a reset sets, and the committed offsets of all inputs.
func (a *Application) selectInputs(o ResetOptions, deleted []string) ([]string, admin.Offsets) {
	before := make(admin.Offsets)
	inputs := o.Inputs
	for _, p := range a.Group.Partitions {
		// A topic in Keep may be a real repartition topic, so its offsets change only if Inputs
		// names it. Another group's topic is an input, and so is a changelog with committed offsets.
		mayBeRepartition := topicKind(a.Group.Name, p.Topic) == "repartition" && a.claims[p.Topic].otherGroup == ""
		isInternal := mayBeRepartition || slices.Contains(deleted, p.Topic)
		if p.Offset == nil || isInternal {
			continue
		}
		if before[p.Topic] == nil && len(o.Inputs) == 0 {
			inputs = append(inputs, p.Topic)
		}
		before.Set(p.Topic, p.Partition, *p.Offset)
	}
	return inputs, before
}

// rejoinWait is how long a live member may take to notice its removal and rejoin. It is slightly
// longer than the heartbeat interval of Kafka clients.
const rejoinWait = 4 * time.Second

// removeMembers removes all members from a group. It fails if one rejoins within rejoinWait.
func removeMembers(ctx context.Context, cl *admin.Client, g admin.GroupDescription) error {
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Group = g.Name
	for _, m := range g.Members {
		member := kmsg.NewLeaveGroupRequestMember()
		member.MemberID = m.ID
		if m.Instance != "" { // a static member is identified by its instance ID alone (KIP-345)
			member.MemberID, member.InstanceID = "", &m.Instance
		}
		member.Reason = kmsg.StringPtr("moldau streams reset --force")
		req.Members = append(req.Members, member)
	}
	resp, err := req.RequestWith(ctx, cl.Kafka)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return admin.GroupError(g.Name, err)
	}
	for _, m := range resp.Members {
		err := kerr.ErrorForCode(m.ErrorCode)
		if err != nil && !errors.Is(err, kerr.UnknownMemberID) { // the member has already left
			return admin.GroupError(g.Name, err)
		}
	}
	for begun := time.Now(); time.Since(begun) < rejoinWait; {
		current, _, err := cl.DescribeMembers(ctx, g.Name)
		if err != nil && !errors.Is(err, kerr.GroupIDNotFound) { // an empty group without offsets may be deleted
			return err
		}
		if n := len(current.Members); n > 0 {
			return &admin.Error{
				Message: fmt.Sprintf("cannot reset: %s of application %s rejoined, so it is still running",
					humanize.Plural(int64(n), "member"), g.Name),
				Hint: "stop all instances first",
			}
		}
		if err := env.Sleep(ctx, env.RealClock{}, rejoinWait/20); err != nil {
			return err
		}
	}
	return nil
}

// checkNotMirrored refuses to reset the copy of an application on a standby, which a failover needs.
func checkNotMirrored(ctx context.Context, cl *admin.Client, topics []string) error {
	mirrors, _ := cl.MirroredTopics(ctx) // after an error, the mirror copies the topics again
	for _, topic := range topics {
		if mirror := mirrors[topic]; mirror != "" {
			return &admin.Error{
				Message: fmt.Sprintf("cannot reset: %s is a read-only copy of mirror %s", topic, mirror),
				Hint:    "reset the application in the source cluster",
			}
		}
	}
	return nil
}
